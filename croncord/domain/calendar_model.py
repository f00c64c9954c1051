# Replicated state: CONTRIBUTING.md says how to change it.
"""Immutable values of the replicated state for calendars; `calendars` evaluates them."""

from datetime import datetime
from typing import Annotated, Literal

import msgspec

from croncord.domain.model import Name, Text, Value

PERIODS_MAX = 5000
DATE_PATTERN = r"^(\d{4}-)?\d\d-\d\d(/\d{4}-\d\d-\d\d)?$"
TIMES_PATTERN = r"^(([01]\d|2[0-3]):[0-5]\d)-(([01]\d|2[0-3]):[0-5]\d|24:00)$"
DateText = Annotated[str, msgspec.Meta(max_length=21, pattern=DATE_PATTERN)]
"""`2026-12-25`, a yearly `12-25`, or an inclusive range `2026-12-24/2026-12-26`."""
TimesText = Annotated[str, msgspec.Meta(max_length=11, pattern=TIMES_PATTERN)]
"""`09:00-17:00`, excluding the end; `22:00-02:00` continues into the next day."""


class Period(Value, frozen=True, kw_only=True):
    """A time range with a start and an end."""

    start: datetime
    end: datetime


class CalendarSpec(Value, frozen=True, kw_only=True, cache_hash=True):
    """A calendar: a named set of dates and times that allows or blocks scheduled runs."""

    name: Name
    kind: Literal["blackout", "allowed"] = "blackout"
    description: Text = ""
    timezone: Annotated[str, msgspec.Meta(max_length=64)] = "UTC"
    dates: Annotated[tuple[DateText, ...], msgspec.Meta(max_length=2000)] = ()
    weekdays: tuple[Literal["mon", "tue", "wed", "thu", "fri", "sat", "sun"], ...] = ()
    times: Annotated[tuple[TimesText, ...], msgspec.Meta(max_length=50)] = ()
    periods: Annotated[tuple[Period, ...], msgspec.Meta(max_length=PERIODS_MAX)] = ()


class CalendarSource(Value, frozen=True, kw_only=True):
    """The URL from which a calendar's periods are fetched every hour."""

    shown: str
    """The part shown to users: the host without the path, which may be a secret."""
    sealed: bytes
    key_id: str
    read_at: datetime
    """Time of the last successful fetch."""
    next_at: datetime
    """Time of the next fetch."""
    failures: int = 0
    """Consecutive failed fetches."""
    error: str = ""
    """Error of the last failed fetch."""


class MovedRun(Value, frozen=True, kw_only=True):
    """A job's next scheduled time before and after a change of a business calendar."""

    job_id: str
    before: datetime | None
    after: datetime | None
    is_misfire: bool = False


class Calendar(Value, frozen=True, kw_only=True):
    """A stored calendar."""

    spec: CalendarSpec
    updated_at: datetime
    updated_by: str
    source: CalendarSource | None = None
    revision: int = 0
    """The number of changes; see `croncord.state.business_days`."""
    moved: tuple[MovedRun, ...] = ()
    """The effect of the last change."""
