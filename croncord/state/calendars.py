# Replicated state: CONTRIBUTING.md says how to change it.
"""Calendars, and the results of fetching their URLs."""

from collections.abc import Iterable
from datetime import timedelta
from typing import Annotated, Final

import msgspec

from croncord.domain.calendar_model import (
    PERIODS_MAX,
    Calendar,
    CalendarSource,
    CalendarSpec,
    Period,
)
from croncord.domain.model import Name, join_names
from croncord.domain.notifications.model import Notification
from croncord.state.business_days import OUTDATED, JobMove, are_current, move_jobs
from croncord.state.command import AuditText, Command, Event, LeaderCommand
from croncord.state.notifications.outbox import notify_cluster
from croncord.state.runs.after_end import update_all_next_due
from croncord.state.state import ClusterState, Outcome, refuse

CALENDARS_MAX = 1000
READ_AGAIN: Final = timedelta(hours=1)
_RETRY_DELAY = timedelta(minutes=5)
ALERT_AFTER_FAILURES: Final = 2
_ERROR_CHARACTERS = 300


class PutCalendar(Command[Calendar], frozen=True, kw_only=True, tag="PutCalendar"):
    """Create or replace a calendar. Runs that are already scheduled are not affected."""

    calendar: CalendarSpec
    source: CalendarSource | None = None
    moves: tuple[JobMove, ...] = ()

    def apply(self, state: ClusterState) -> Outcome[Calendar]:
        name = self.calendar.name
        if name not in state.calendars and len(state.calendars) >= CALENDARS_MAX:
            return refuse(
                "conflict", f"the limit of {CALENDARS_MAX} calendars is reached; delete one first"
            )
        if not are_current(state, name, self.moves):
            return OUTDATED
        calendar = Calendar(
            spec=self.calendar,
            updated_at=self.at,
            updated_by=self.by,
            source=self.source,
            revision=_next_revision(state, name),
            moved=move_jobs(state, self.moves),
        )
        state.calendars[name] = calendar
        update_all_next_due(state, self.at, name)
        return Outcome(calendar)

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        return AuditText("calendar.put", f"calendar:{self.calendar.name}")

    def events(self, outcome: Outcome) -> Iterable[Event]:
        return [{"kind": "calendar", "name": self.calendar.name, "change": "saved"}]


class DeleteCalendar(Command[Calendar], frozen=True, kw_only=True, tag="DeleteCalendar"):
    """Delete a calendar. Rejected while a job uses it."""

    name: Name

    def apply(self, state: ClusterState) -> Outcome[Calendar]:
        calendar = state.calendars.get(self.name)
        if calendar is None:
            return refuse("not_found", f"no calendar is named {self.name!r}")
        users = [job.name for job in state.jobs.values() if self.name in job.spec.calendar_names]
        if users:
            return refuse("conflict", f"the calendar is used by {join_names(users)}")
        del state.calendars[self.name]
        return Outcome(calendar)

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        return AuditText("calendar.delete", f"calendar:{self.name}")

    def events(self, outcome: Outcome) -> Iterable[Event]:
        return [{"kind": "calendar", "name": self.name, "change": "deleted"}]


class RecordCalendar(LeaderCommand[Calendar], frozen=True, kw_only=True, tag="RecordCalendar"):
    """Record the result of fetching a calendar's URL."""

    name: Name
    sealed: bytes
    """The encrypted URL that was fetched. The calendar's URL may have changed since."""
    periods: Annotated[tuple[Period, ...], msgspec.Meta(max_length=PERIODS_MAX)] | None = None
    """None keeps the current periods."""
    error: str = ""
    moves: tuple[JobMove, ...] = ()

    def apply(self, state: ClusterState) -> Outcome[Calendar]:
        """Store the periods fetched from a calendar's URL.

        On failure the old periods stay, and the second consecutive failure raises an alert.
        """
        calendar = state.calendars.get(self.name)
        source = None if calendar is None else calendar.source
        if calendar is None or source is None or source.sealed != self.sealed:
            return refuse("conflict", "the calendar's URL has changed")
        failures = source.failures + 1 if self.error else 0
        tried = msgspec.structs.replace(
            source,
            read_at=source.read_at if self.error else self.at,
            next_at=self.at + (_RETRY_DELAY if failures == 1 else READ_AGAIN),
            failures=failures,
            error=self.error[:_ERROR_CHARACTERS],
        )
        spec = calendar.spec
        if self.periods is not None:
            if not are_current(state, self.name, self.moves):
                return OUTDATED
            spec = msgspec.structs.replace(spec, periods=self.periods)
            calendar = msgspec.structs.replace(
                calendar,
                revision=_next_revision(state, self.name),
                moved=move_jobs(state, self.moves),
            )
        state.calendars[self.name] = msgspec.structs.replace(calendar, spec=spec, source=tried)
        if spec != calendar.spec:
            update_all_next_due(state, self.at, self.name)
        if failures == ALERT_AFTER_FAILURES or (
            not failures and source.failures >= ALERT_AFTER_FAILURES
        ):
            notification = Notification(
                kind="calendar", at=self.at, calendar=self.name, detail=tried.error
            )
            notify_cluster(state, notification, f"calendar:{self.name}", self.at)
        return Outcome(state.calendars[self.name])

    def events(self, outcome: Outcome) -> Iterable[Event]:
        return [{"kind": "calendar", "name": self.name, "change": "saved"}]


def _next_revision(state: ClusterState, name: str) -> int:
    old = state.calendars.get(name)
    return old.revision + 1 if old is not None else 0
