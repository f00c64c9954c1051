"""The admission rules that hold a run back at launch: calendars, and the nodes of a rollout. Pure."""

from collections.abc import Iterator
from datetime import datetime, timedelta
from typing import Final, NamedTuple

from croncord.domain.calendars import DAYS_AHEAD
from croncord.domain.jobs.timetable import Timetable
from croncord.domain.model import join_names
from croncord.domain.runs.gates import gates_of
from croncord.domain.runs.lifecycle import Reason
from croncord.domain.runs.record import Run
from croncord.errors import ScheduleError
from croncord.scheduler.planner_input import PlannerInput
from croncord.state.groups.group import changed_nodes
from croncord.state.runs.holds import Hold
from croncord.state.state import ClusterState

CHECKED_AHEAD: Final = timedelta(seconds=4)
"""An assigned run is checked this long before it is due, because its node claims it early."""


class Cause(NamedTuple):
    reason: Reason
    detail: str


class Holds:
    """Finds the causes that hold runs, for one plan."""

    def __init__(
        self, state: ClusterState, facts: PlannerInput, unreachable: frozenset[str]
    ) -> None:
        self._state = state
        self._now = facts.now
        self._unreachable = unreachable
        self._silent = (unreachable | facts.quiet) - {facts.leader}
        self._silent_of_group: dict[str, list[str]] = {}
        self._allowed_from: dict[tuple[str, datetime], datetime | None] = {}

    def cause_of(self, run: Run) -> Cause | None:
        """Return why a run may not start when it is due, or now if that is later."""
        if calendar := self._closed_by(run):
            return Cause(Reason.CALENDAR, calendar)
        nodes = self._state.nodes
        down = [it for it in self._silent_nodes(run) if it in self._unreachable or not nodes[it].up]
        if not down:
            return None
        return Cause(Reason.ROLLOUT_HELD, f"{join_names(down)} {'are' if down[1:] else 'is'} down")

    def is_in_doubt(self, run: Run) -> bool:
        """Whether a node that the run's rollout has changed is late with its status report."""
        return bool(self._silent_nodes(run))

    def is_endless(self, run: Run) -> bool:
        """Whether the job's calendars allow no start within a year and before its end date.

        Such a run is missed instead of held.
        """
        allowed = self.allowed_from(run, self._now)
        return allowed is None or (allowed - self._now).days >= DAYS_AHEAD

    def allowed_from(self, run: Run, at: datetime) -> datetime | None:
        """Return the first time from `at` on that the job's calendars and dates allow."""
        key = (run.job_id, at)
        job = self._state.jobs.get(run.job_id)
        if key not in self._allowed_from:
            try:
                found = Timetable(job, self._state.calendars).first_allowed(at) if job else None
            except ScheduleError:  # a time zone that only other nodes know
                found = None
            self._allowed_from[key] = found
        return self._allowed_from[key]

    def changes(self) -> Iterator[Hold]:
        """Release the held runs whose cause has ended, and update the others'."""
        for runs in self._state.held_by_leader.values():
            first = next(iter(runs.values()))  # they have the same job and group
            cause = self.cause_of(first)
            if cause is None:
                yield from (Hold(run_id=it) for it in runs)
            elif cause != (first.reason, first.detail):
                yield from (
                    Hold(run_id=it, reason=cause.reason, detail=cause.detail) for it in runs
                )

    def _closed_by(self, run: Run) -> str:
        job = self._state.jobs.get(run.job_id)
        if job is None or not job.spec.calendars:
            return ""
        if gates_of(run).calendar == "ignored":
            return ""
        try:
            name = Timetable(job, self._state.calendars).blocked_by(max(self._now, run.due_at))
        except ScheduleError as error:
            return error.message
        return name and f"the calendar {name}"

    def _silent_nodes(self, run: Run) -> list[str]:
        if not self._silent or not run.is_node_of_group:
            return []
        if run.group not in self._silent_of_group:
            silent = self._silent.intersection(changed_nodes(self._state, run), self._state.nodes)
            self._silent_of_group[run.group] = sorted(silent)
        return self._silent_of_group[run.group]
