"""The earliest start for a scheduled time, and the usual interval of a schedule."""

import re
from datetime import UTC, datetime
from functools import lru_cache
from itertools import islice

from croncord.domain.model import Job
from croncord.domain.runs.delays import with_jitter
from croncord.schedule import compile_all

_MONDAY = datetime(2026, 1, 5, tzinfo=UTC)
_OMISSION = re.compile(
    r"runs missed between ([-\d]{10} [:\d]{8}) UTC and this run were not recorded$"
)


def with_omission(detail: str, first: datetime) -> str:
    """Add to a record's detail that the scheduled times from `first` up to its own have no records."""
    note = f"runs missed between {first:%Y-%m-%d %H:%M:%S} UTC and this run were not recorded"
    return "; ".join(filter(None, (detail, note)))


def omitted_since(detail: str) -> datetime | None:
    """Return the time in that note. Stored records of all releases have it only as this text."""
    found = _OMISSION.search(detail)
    try:
        return datetime.fromisoformat(f"{found[1]}Z") if found else None
    except ValueError:  # a user's text, such as the reason for rejecting a run
        return None


def due_at(job: Job, nominal_time: datetime) -> datetime:
    """Return the earliest start: the scheduled time plus the job's deterministic jitter."""
    return with_jitter(job, nominal_time)


@lru_cache(maxsize=20_000)
def pace(schedule: tuple[str, ...], timezone: str) -> int | None:
    """Return the seconds between two consecutive scheduled times; None for fewer than two.

    It uses the first two after midnight on a Monday, so `*/5 8-17 * * *` gives 300.
    """
    ticks = compile_all(schedule, timezone, anchor=_MONDAY).iterate(_MONDAY)
    first, second = (*islice(ticks, 2), None, None)[:2]
    return round((second - first).total_seconds()) if first and second else None
