# Replicated state: CONTRIBUTING.md says how to change it.
"""Schedule expressions, time zones and daylight saving time (DST) handling.

`next_times` answers a one-off query. `compile_schedule` and `compile_all` return a reusable
Schedule. `croncord.schedule.rules` describes the clock-change policies.
"""

from croncord.schedule.changes import ClockChange, clock_changes
from croncord.schedule.check import check_schedule
from croncord.schedule.compile import (
    ALIASES,
    as_typed,
    compile_all,
    compile_schedule,
    next_times,
    normalise,
)
from croncord.schedule.instants import instant_in
from croncord.schedule.kinds import Schedule
from croncord.schedule.notes import clock_change_notes, reading_notes
from croncord.schedule.rules import POLICIES
from croncord.schedule.zones import tzdata_version, zone_info, zone_names

__all__ = [
    "ALIASES",
    "POLICIES",
    "ClockChange",
    "Schedule",
    "as_typed",
    "check_schedule",
    "clock_change_notes",
    "clock_changes",
    "compile_all",
    "compile_schedule",
    "instant_in",
    "next_times",
    "normalise",
    "reading_notes",
    "tzdata_version",
    "zone_info",
    "zone_names",
]
