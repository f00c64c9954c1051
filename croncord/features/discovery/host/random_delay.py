"""When a line below cronie's `RANDOM_DELAY` can change its owner.

cronie keeps no queue: it matches the line against a clock that is some whole minutes behind, fewer
than `RANDOM_DELAY`. Within that delay, disabling the line may lose a run, and restoring it may
repeat one.
"""

from datetime import datetime, timedelta
from typing import Final

from croncord.domain.jobs.timetable import Timetable
from croncord.features.discovery.host.machine import Found
from croncord.features.discovery.messages import Difference

WAIT_MAX: Final = timedelta(seconds=105)
"""Less than a command waits for a move."""
_SEARCHED: Final = timedelta(days=2)
_ALWAYS: Final = Difference(
    kind="delay",
    text="RANDOM_DELAY is longer than the time between the line's runs, so the adoption drops the "
    "runs that cronie is still delaying, and a release may repeat as many",
)


def delayed_until(found: Found, now: datetime) -> datetime | None:
    """Return the first time from `now` on at which no run can be delayed, if there is one."""
    spec = found.spec
    if spec is None or found.entry.kind != "crontab" or not spec.jitter_seconds:
        return now
    longest = timedelta(seconds=spec.jitter_seconds - 60)
    until = now
    for tick in Timetable.if_saved(spec, None, {}, now - longest).after(now - longest):
        if tick > until:
            break
        until = tick + longest
        if until - now > _SEARCHED:
            return None
    return until


def why_delayed(until: datetime) -> str:
    return f"RANDOM_DELAY lets cronie start the line's last run until {until:%Y-%m-%d %H:%M} UTC"


def review_delay(found: Found, now: datetime) -> None:
    """Add what the preview of an adoption has to say."""
    until = delayed_until(found, now)
    if until is None:
        found.differences.append(_ALWAYS)
    elif until - now > WAIT_MAX:
        found.warnings.append(f"{why_delayed(until)}, so an adoption fails until then")
