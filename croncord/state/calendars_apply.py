# Replicated state: CONTRIBUTING.md says how to change it.
"""Command handlers for calendars."""

from datetime import timedelta
from typing import Final

import msgspec

from croncord.domain.model import Calendar, join_names
from croncord.domain.notifications.model import Notice
from croncord.state.alerts import notify_cluster
from croncord.state.commands import DeleteCalendar, PutCalendar, RecordCalendar
from croncord.state.runs_apply import refuse_stale_term
from croncord.state.state import ClusterState, Outcome, refuse

CALENDARS_MAX = 1000
READ_AGAIN: Final = timedelta(hours=1)
_RETRY_DELAY = timedelta(minutes=5)
ALERT_AFTER_FAILURES: Final = 2
_ERROR_CHARACTERS = 300


def put_calendar(state: ClusterState, command: PutCalendar) -> Outcome:
    name = command.calendar.name
    if name not in state.calendars and len(state.calendars) >= CALENDARS_MAX:
        return refuse(
            "conflict",
            f"the limit of {CALENDARS_MAX} calendars is reached; delete one first",
            before=f"there are {CALENDARS_MAX} calendars already",
        )
    calendar = Calendar(
        spec=command.calendar,
        updated_at=command.at,
        updated_by=command.by,
        source=command.source,
    )
    state.calendars[name] = calendar
    return Outcome(calendar)


def delete_calendar(state: ClusterState, command: DeleteCalendar) -> Outcome:
    calendar = state.calendars.get(command.name)
    if calendar is None:
        return refuse("not_found", f"no calendar is named {command.name!r}")
    users = [job.name for job in state.jobs.values() if command.name in job.spec.calendars]
    if users:
        return refuse("conflict", f"the calendar is used by {join_names(users)}")
    del state.calendars[command.name]
    return Outcome(calendar)


def record_calendar(state: ClusterState, command: RecordCalendar) -> Outcome:
    """Store the periods fetched from a calendar's URL.

    On failure the old periods stay, and the second consecutive failure raises an alert.
    """
    if refusal := refuse_stale_term(state, command):
        return refusal
    calendar = state.calendars.get(command.name)
    source = None if calendar is None else calendar.source
    if calendar is None or source is None or source.sealed != command.sealed:
        return refuse(
            "conflict",
            "the calendar's URL has changed",
            before="the calendar is not read from that address any more",
        )
    failures = source.failures + 1 if command.error else 0
    tried = msgspec.structs.replace(
        source,
        read_at=source.read_at if command.error else command.at,
        next_at=command.at + (_RETRY_DELAY if failures == 1 else READ_AGAIN),
        failures=failures,
        error=command.error[:_ERROR_CHARACTERS],
    )
    spec = calendar.spec
    if command.periods is not None:
        spec = msgspec.structs.replace(spec, periods=command.periods)
    state.calendars[command.name] = msgspec.structs.replace(calendar, spec=spec, source=tried)
    if failures == ALERT_AFTER_FAILURES or (
        not failures and source.failures >= ALERT_AFTER_FAILURES
    ):
        notice = Notice(kind="calendar", at=command.at, calendar=command.name, detail=tried.error)
        notify_cluster(state, notice, f"calendar:{command.name}", command.at)
    return Outcome(state.calendars[command.name])
