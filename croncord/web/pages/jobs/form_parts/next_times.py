"""The next scheduled times as one short line, for the job form's preview. No I/O."""

from collections.abc import Sequence
from datetime import datetime

from croncord.schedule import zone_info
from croncord.web.format import letters


def next_times(times: Sequence[str], zone: str, now: datetime) -> list[tuple[str, str]]:
    """Pair each time with a text that repeats no date or zone: `Tue 5 Jan 06:00`, `07:00 CET`."""
    local = [datetime.fromisoformat(it).astimezone(zone_info(zone)) for it in times]
    clock = "%H:%M:%S" if any(it.second for it in local) else "%H:%M"
    texts = []
    for before, at, after in zip([None, *local], local, [*local[1:], None], strict=False):
        words = []
        if before is None or before.date() != at.date():
            year = f" {at.year}" if at.year != now.year else ""
            words.append(f"{at:%a} {at.day} {at:%b}{year}")
        words.append(at.strftime(clock))
        if after is None or letters(after) != letters(at):
            words.append(letters(at))
        texts.append(" ".join(words))
    return list(zip(times, texts, strict=True))
