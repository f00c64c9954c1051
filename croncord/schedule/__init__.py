"""Schedule expressions, time zones and daylight saving time (DST) handling.

`next_times` answers a one-off query. `compile_schedule` and `compile_all` return a reusable
Schedule. `croncord.schedule.rules` describes the clock-change policies.
"""

from croncord.schedule.business import MONDAY_TO_FRIDAY, BusinessCalendar, parse_week
from croncord.schedule.changes import ClockChange, clock_changes
from croncord.schedule.check import check_schedule
from croncord.schedule.compile import (
    as_typed,
    compile_all,
    compile_schedule,
    expression_lines,
    next_times,
    normalise,
    zones_of,
)
from croncord.schedule.day_table import Origin
from croncord.schedule.dialect import ALIASES
from croncord.schedule.instants import instant_in
from croncord.schedule.kinds import Schedule
from croncord.schedule.notes import clock_change_notes, reading_notes
from croncord.schedule.origins import origins_of, processed_origins, time_of
from croncord.schedule.rules import POLICIES
from croncord.schedule.zones import tzdata_version, zone_info, zone_names
from croncord.text.schedule_syntax import after_end_seconds

__all__ = [
    "ALIASES",
    "MONDAY_TO_FRIDAY",
    "POLICIES",
    "BusinessCalendar",
    "ClockChange",
    "Origin",
    "Schedule",
    "after_end_seconds",
    "as_typed",
    "check_schedule",
    "clock_change_notes",
    "clock_changes",
    "compile_all",
    "compile_schedule",
    "expression_lines",
    "instant_in",
    "next_times",
    "normalise",
    "origins_of",
    "parse_week",
    "processed_origins",
    "reading_notes",
    "time_of",
    "tzdata_version",
    "zone_info",
    "zone_names",
    "zones_of",
]
