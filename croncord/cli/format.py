"""Human-readable formatting of API values: times, durations, sizes and table cells."""

import itertools
import unicodedata
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Any

from croncord.text.format import plural as plural  # noqa: PLC0414 - commands use `fmt.plural`
from croncord.text.printable import printable as printable  # noqa: PLC0414  # part of this module's interface

if TYPE_CHECKING:
    from croncord.operations.job_definition import JobDefinition

_STEPS = ((86400, "d"), (3600, "h"), (60, "min"), (1, "s"))
_COARSE = 3


def parse_instant(text: str | None) -> datetime | None:
    return datetime.fromisoformat(text).astimezone(UTC) if text else None


def relative(text: str | None, now: datetime) -> str:
    """Return `3 min ago`, `in 5 h`, `now`, or `-` when there is no time."""
    moment = parse_instant(text)
    if moment is None:
        return "-"
    seconds = (moment - now).total_seconds()
    if abs(seconds) < 1:
        return "now"
    return f"in {span(seconds)}" if seconds > 0 else f"{span(-seconds)} ago"


def when(text: str, now: datetime) -> str:
    """Return a relative time within a day of now, otherwise the date and time on this host."""
    moment = datetime.fromisoformat(text)
    if abs(moment - now) < timedelta(days=1):
        return relative(text, now)
    return f"{moment.astimezone():%Y-%m-%d %H:%M %Z}"


def span(seconds: float) -> str:
    """Format a duration in one unit, or in two if one is too coarse: `1 h 30 min`."""
    whole = round(seconds)
    for (size, unit), (smaller, smaller_unit) in itertools.pairwise(_STEPS):
        if whole >= _COARSE * size:
            count = round(whole / size)
            return f"{count} {unit}"
        if whole >= size:
            count, rest = divmod(round(whole / smaller) * smaller, size)
            return f"{count} {unit}" + (f" {rest // smaller} {smaller_unit}" if rest else "")
    return f"{whole} s"


def took(milliseconds: int | None) -> str:
    """Format an elapsed time: `740 ms`, `3.2 s`, `2 min 5 s`."""
    if milliseconds is None:
        return "-"
    if milliseconds < 1000:
        return f"{milliseconds} ms"
    if milliseconds < 60_000:
        return f"{milliseconds / 1000:.1f} s"
    return span(milliseconds / 1000)


def absolute(text: str | None, now: datetime) -> str:
    """Format a time in UTC to the second, followed by the relative time."""
    moment = parse_instant(text)
    if moment is None:
        return "-"
    return f"{moment:%Y-%m-%d %H:%M:%S} UTC ({relative(text, now)})"


def size(count: int | None) -> str:
    """Format a byte count in decimal units: `312 B`, `4.1 kB`, `16.0 MB`."""
    if count is None:
        return "-"
    amount = float(count)
    for unit in ("B", "kB", "MB", "GB"):
        if amount < 1000:
            return f"{count} B" if unit == "B" else f"{amount:.1f} {unit}"
        amount /= 1000
    return f"{amount:.1f} TB"


def cell(value: Any) -> str:
    """Format any API value as one line, escaping control and bidirectional characters."""
    if value is None or value in ("", [], {}):
        return "-"
    if isinstance(value, bool):
        return "yes" if value else "no"
    if isinstance(value, dict):
        return printable(" ".join(f"{k}={_nested(v)}" for k, v in value.items()))
    if isinstance(value, list):
        return printable(", ".join(str(v) for v in value))
    return printable(str(value))


def _nested(value: Any) -> Any:
    return cell(value) if value is None or isinstance(value, bool) else value


_CONDITIONS = {"success": "succeeds", "failure": "fails", "always": "finishes"}


def upstream(job: "JobDefinition") -> str:
    """Describe a job's dependencies: `extract succeeds or cleanup fails`; empty for none."""
    named = (f"{it.job} {_CONDITIONS[it.on]}" for it in job.after)
    return printable((" and " if job.after_mode == "all" else " or ").join(named))


def width(text: str) -> int:
    """Return the width in terminal columns: two for a wide character, none for a combining one."""
    if text.isascii():
        return len(text)
    return sum(_columns(c) for c in text)


def clip(text: str, columns: int) -> str:
    """Truncate the text to that many terminal columns, ending with `…` if it was cut."""
    if width(text) <= columns:
        return text
    kept = ""
    used = 0
    for c in text:
        if used + _columns(c) > columns - 1:
            break
        kept, used = kept + c, used + _columns(c)
    return kept + "…" if columns > 0 else ""


def _columns(c: str) -> int:
    if unicodedata.combining(c):
        return 0
    return 2 if unicodedata.east_asian_width(c) in "WF" else 1
