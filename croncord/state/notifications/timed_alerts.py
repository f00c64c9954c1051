# Replicated state: CONTRIBUTING.md says how to change it.
"""Time-based alerts, which the leader raises."""

from collections.abc import Iterable
from datetime import datetime
from typing import Annotated

import msgspec

from croncord.domain.feature_level import since
from croncord.domain.model import Instant
from croncord.domain.notifications.model import Watch
from croncord.domain.notifications.routing import (
    is_overdue,
    needs_deadline_alert,
    takes_too_long,
    with_long_run,
    with_too_long_alert,
)
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import Run
from croncord.state.command import LeaderCommand
from croncord.state.delegations.alerts import release
from croncord.state.notifications.alerts import (
    Deadline,
    MissedDeadline,
    UnusualRun,
    notify_overdue,
    notify_unusual_run,
    settle_deadline,
    store_watch,
)
from croncord.state.notifications.delay_alert import end_delay_alert
from croncord.state.notifications.deliveries import ERROR_CHARACTERS
from croncord.state.state import ClusterState, Outcome

_UNUSUAL_STATES = frozenset({RunState.RUNNING, RunState.SUCCEEDED})


class RaiseAlarms(LeaderCommand[tuple[str, ...]], frozen=True, kw_only=True, tag="RaiseAlarms"):
    """Raise time-based alerts. Entries whose condition no longer holds are ignored."""

    late: tuple[str, ...] = ()
    """IDs of jobs that have not succeeded within their expected interval."""
    too_long: tuple[str, ...] = ()
    """IDs of runs that exceed their job's duration threshold."""
    deadlines: Annotated[tuple[Deadline, ...], since(2)] = ()
    """Deadlines that active runs have missed or will probably miss."""
    unusual: Annotated[tuple[UnusualRun, ...], since(2)] = ()
    missed_deadlines: Annotated[tuple[MissedDeadline, ...], since(4)] = ()
    ends_delay_alert: Annotated[bool, since(4)] = False
    reported: Annotated[tuple[tuple[str, Instant | None], ...], since(6)] = ()
    """The jobs whose late reports have arrived, each with the last deadline that it missed."""

    def apply(self, state: ClusterState) -> Outcome[tuple[str, ...]]:
        """Raise the alerts that are new and still apply; the value is their job and run IDs."""
        if self.ends_delay_alert:
            end_delay_alert(state, self.at)
        for job_id, late_report_deadline in self.reported:
            release(state, job_id, late_report_deadline, self.at)
        alerted = [it for it in self.late if self._mark_late(state, it)]
        alerted += [it for it in self.too_long if self._mark_too_long(state, it)]
        alerted += [it.run_id for it in self.deadlines if self._mark_deadline(state, it)]
        alerted += [
            it.job_id for it in self.missed_deadlines if settle_deadline(state, it, self.at)
        ]
        unusual = self._mark_unusual_runs(state)
        alerted += [run.id for run in unusual]
        return Outcome(tuple(alerted), rows=tuple(run for run in unusual if not run.is_open))

    def _mark_late(self, state: ClusterState, job_id: str) -> bool:
        job, watch = state.jobs.get(job_id), state.watches.get(job_id)
        if job is None or watch is None or not is_overdue(job, watch, self.at):
            return False
        if resumed := _resumed_timer(watch, self.at):
            store_watch(state, job_id, watch, resumed)
            return False
        notify_overdue(state, job, self.at, None)
        store_watch(state, job_id, watch, msgspec.structs.replace(watch, is_late=True))
        return True

    def _mark_too_long(self, state: ClusterState, run_id: str) -> bool:
        run = state.open_runs.get(run_id)
        if run is None or (job := state.jobs.get(run.job_id)) is None:
            return False
        watch = state.watches.get(job.id, Watch())
        if not takes_too_long(job, run, watch, self.at):
            return False
        notify_overdue(state, job, self.at, run)
        store_watch(state, job.id, watch, with_long_run(job, run, watch))
        return True

    def _mark_deadline(self, state: ClusterState, deadline: Deadline) -> bool:
        run = state.open_runs.get(deadline.run_id)
        if run is None or (job := state.jobs.get(run.job_id)) is None:
            return False
        watch = state.watches.get(job.id, Watch())
        if not needs_deadline_alert(run.id, deadline.at, watch, self.at):
            return False
        notify_overdue(state, job, self.at, run, deadline)
        has_passed = self.at >= deadline.at
        marked = msgspec.structs.replace(watch, deadlines=watch.deadlines | {run.id: has_passed})
        store_watch(state, job.id, watch, with_too_long_alert(job, run, marked))
        return True

    def _mark_unusual_runs(self, state: ClusterState) -> list[Run]:
        marked = (_mark_unusual(state, found, self) for found in self.unusual)
        return [run for run in marked if run is not None]

    def affected_run_ids(self) -> Iterable[str]:
        return (found.run_id for found in self.unusual)


def _resumed_timer(watch: Watch, at: datetime) -> Watch | None:
    """Correct a timer that counts from a clock in the past, if the clock has returned since."""
    if watch.set_back is None or watch.since is None:
        return None
    before, after = watch.set_back
    if not watch.since < before <= at:
        return None
    # The true time of a success by the wrong clock is unknown.
    return msgspec.structs.replace(
        watch, since=before if watch.since == after else at, set_back=None
    )


def _mark_unusual(state: ClusterState, found: UnusualRun, command: RaiseAlarms) -> Run | None:
    """Record an anomaly on a run and send a notification, once per run."""
    run = state.run(found.run_id)
    job = state.jobs.get(run.job_id) if run is not None else None
    if run is None or job is None or run.unusual or run.state not in _UNUSUAL_STATES:
        return None
    marked = msgspec.structs.replace(run, unusual=found.text[:ERROR_CHARACTERS])
    if marked.is_open:
        state.put_run(marked)
    else:
        state.close_run(marked)
    notify_unusual_run(state, job, marked, command.at)
    return marked
