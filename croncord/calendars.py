"""Public import path of calendar evaluation."""

from croncord.domain.calendars import (
    DAYS_AHEAD,
    WEEKDAYS,
    Hours,
    closed_by,
    closed_until,
    named_hours,
    names,
    read_calendar,
)

__all__ = [
    "DAYS_AHEAD",
    "WEEKDAYS",
    "Hours",
    "closed_by",
    "closed_until",
    "named_hours",
    "names",
    "read_calendar",
]
