"""Pause, calendar and date rules of `croncord.domain.runs.gates`, applied to a due run. Pure.

Calendars need time zone data, which can differ between nodes, so the leader evaluates them.
"""

from datetime import datetime

from croncord.domain.calendars import closed_by
from croncord.domain.model import Job
from croncord.domain.runs.gates import Gates, outside_dates, stopping_pause
from croncord.domain.runs.lifecycle import Reason
from croncord.state.state import ClusterState


def skip_cause(
    state: ClusterState, job: Job, gates: Gates, at: datetime
) -> tuple[Reason, str] | None:
    """Return the reason and the detail if a run with these rules may not start at that time."""
    if pause := stopping_pause(gates, job, is_cluster_paused=state.paused):
        return pause, ""
    if gates.calendar == "ignored":
        return None
    # The schedule itself yields no time outside of the dates.
    if gates.calendar == "start_time" and (cause := outside_dates(job, at)):
        return Reason.OUTSIDE_DATES, cause
    if calendar := closed_by(state.calendars_of(job), at):
        return Reason.CALENDAR, f"the calendar {calendar}"
    return None
