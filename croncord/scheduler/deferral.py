"""Deferral of scheduled runs behind the previous run; see `croncord.domain.runs.deferral`. Pure."""

from collections.abc import Iterable, Sequence
from datetime import datetime, timedelta
from typing import Final

from croncord.domain.model import Job
from croncord.domain.runs.deferral import (
    ScriptTime,
    Skip,
    overlap_with,
    ready_at,
    script_time,
    skip_for,
)
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.placement import overlap_scope
from croncord.domain.runs.record import Run
from croncord.domain.runs.start_window import LATE_AFTER_SECONDS
from croncord.scheduler.placement import Placer
from croncord.scheduler.planner_input import PlannerInput
from croncord.state.runs.concurrency import overlapping_runs
from croncord.state.runs.results import ConcludeRuns, Conclusion
from croncord.state.state import ClusterState

DEFERRED_MAX: Final = 10
"""Maximum deferred runs per job, or per node of an every-node job."""
DEFERRED_FOR: Final = timedelta(seconds=LATE_AFTER_SECONDS)
"""The longest time that a deferred run waits for another run."""
RECHECK: Final = timedelta(seconds=0.25)
"""Interval at which the planner rechecks node reports while runs are deferred."""


class Deferrals:
    """Skips or defers scheduled runs based on the script times reported for earlier runs."""

    def __init__(self, state: ClusterState, facts: PlannerInput, placer: Placer) -> None:
        self._state = state
        self._facts = facts
        self._placer = placer

    @property
    def wake_at(self) -> datetime | None:
        """The latest time for the next plan."""
        return self._facts.now + RECHECK if self._state.deferred else None

    def commands(self) -> list[ConcludeRuns]:
        """Skip the deferred runs that are real overlaps or have waited too long."""
        facts, deferred = self._facts, self._state.deferred
        runs = self._state.in_order(run for runs in deferred.values() for run in runs.values())
        ends = tuple(
            Conclusion(
                run_id=run.id,
                attempt=run.attempt,
                state=RunState.SKIPPED,
                reason=skip.reason,
                detail=skip.detail,
            )
            for run in runs
            if (skip := self._skip_deferred(run))
        )
        command = ConcludeRuns(at=facts.now, by=facts.by, term=facts.term, conclusions=ends)
        return [command] if ends else []

    def known_skip(self, job: Job, scheduled_at: datetime, earlier: Iterable[Run]) -> Skip | None:
        """Return the skip that one of these active runs is already known to cause."""
        for run in earlier:
            if run.is_queued and self._has_no_target(job, run):
                return overlap_with(run.id)
            if skip := skip_for(scheduled_at, run, job, self.script_of(run), self._facts.now):
                return skip
        return None

    def past_skip(self, job: Job, scheduled_at: datetime, target: str) -> Skip | None:
        """Return the skip for a time that is decided only after the overlapping run has finished."""
        for run in self._state.recent.get(job.id, ()):
            script = script_time(run)
            if (
                script is None
                or run.backfill
                or overlap_scope(job.spec.target, run.target) != target
            ):
                continue
            if script.started_at + script.duration > scheduled_at and (
                skip := skip_for(scheduled_at, run, job, script, self._facts.now)
            ):
                return skip
        return None

    def script_of(self, run: Run) -> ScriptTime | None:
        """Return the script time last reported by the run's node; None if not running."""
        report = self._facts.scripts.get(run.node or "")
        if report is None or run.claimed_at is None or report.at < run.claimed_at:
            return None
        if (seconds := report.seconds.get(run.id)) is None:
            return None
        return ScriptTime(report.at - timedelta(seconds=seconds), timedelta(seconds=seconds))

    def delayed_by(self, job: Job, earlier: Sequence[Run]) -> Skip:
        """Return the skip for a run that cannot wait longer, with the cause of the delay."""
        run = min(earlier, key=lambda it: (not it.is_active, it.nominal_time, it.id))
        if script := self.script_of(run):
            late = script.started_at - ready_at(run, job, self._facts.now)
            is_current = run.node not in self._facts.quiet
            cause = f"started {max(0.0, late.total_seconds()):.1f} s late" if is_current else ""
        elif run.node is None:
            cause = "had not been assigned to a node yet"
        else:
            cause = "" if run.claimed_at else f"had not been accepted by node {run.node} yet"
        cause = cause or f"had no result from node {run.node} yet"
        return Skip(Reason.CLUSTER_DELAY, f"run {run.id} {cause}")

    def _skip_deferred(self, run: Run) -> Skip | None:
        job = self._state.job_version(run.job_id, run.job_version)
        if job is None:
            return None
        earlier = self._state.in_order(
            other
            for other in overlapping_runs(self._state, job, run.id, run.target)
            if other.is_active or (other.is_queued and other.nominal_time < run.nominal_time)
        )
        skip = self.known_skip(job, run.nominal_time, earlier)
        waited = self._facts.now - max(run.due_at, run.decided_at)
        if skip is not None or not earlier or waited <= DEFERRED_FOR:
            return skip
        blocker = self._state.lock_blocker(run.id, run.locks)
        if blocker and not any(other.is_active for other in earlier):
            return Skip(Reason.LOCK_HELD, blocker)
        return self.delayed_by(job, earlier)

    def _has_no_target(self, job: Job, run: Run) -> bool:
        """Whether a run waits because of the job's own definition, which no node satisfies."""
        version = self._state.job_version(run.job_id, run.job_version) or job
        return run.reason is Reason.LIMIT_UNSUPPORTED or not self._placer.matching(version)
