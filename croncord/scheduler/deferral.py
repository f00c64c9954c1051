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
    true_cause,
)
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.placement import overlap_scope
from croncord.domain.runs.record import Run
from croncord.domain.runs.start_window import LATE_AFTER_SECONDS
from croncord.scheduler.obstacles import Obstacle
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
        facts = self._facts
        deferred = self._state.deferred
        runs = self._state.in_order(run for runs in deferred.values() for run in runs.values())
        ends = tuple(
            Conclusion(
                run_id=run.id,
                attempt=run.attempt,
                state=skip.state,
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
            skip = self._skip_for(scheduled_at, run, job, self.script_of(run))
            # A run that lacks a node is no overlap, even if it also has locks or was requested.
            if skip and not (run.state is RunState.PENDING and self.obstacle(job, [run])):
                return skip
        return None

    def skip_behind(self, run: Run, job: Job, earlier: Run) -> Skip | None:
        """Treat a run like a deferred one, counting from when it is due to start."""
        if skip := self.known_skip(job, run.due_at, [earlier]):
            return skip
        return self.delayed_by(job, [earlier]) if self._has_waited_too_long(run) else None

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
                skip := self._skip_for(scheduled_at, run, job, script)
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

    def obstacle(self, job: Job, earlier: Sequence[Run]) -> Obstacle | None:
        """Return the obstacle of a scheduled run that is in line behind these runs."""
        first = _first(earlier) if earlier else None
        if (
            first is None or first.due_at > self._facts.now
        ):  # its jitter or retry delay is the cause
            return None
        obstacle = self._placer.obstacle_of(first)
        if obstacle is None or first.node is not None:
            return obstacle
        # The first run may need other nodes: it was requested for one, or the job was edited since.
        return self._placer.obstacle_for(job, overlap_scope(job.spec.target, first.target))

    def delayed_by(self, job: Job, earlier: Sequence[Run]) -> Skip:
        """Return the skip for a run that cannot wait longer, with the cause of the delay."""
        if obstacle := self.obstacle(job, earlier):
            return without_node(obstacle)
        run = _first(earlier)
        if run.job_version != job.version and self._placer.obstacle_of(run):
            return overlap_with(run.id)  # only the job's earlier definition lacks a node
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

    def _skip_for(
        self, scheduled_at: datetime, run: Run, job: Job, script: ScriptTime | None
    ) -> Skip | None:
        return skip_for(scheduled_at, run, job, script, self._facts.now)

    def _has_waited_too_long(self, run: Run) -> bool:
        return self._facts.now - max(run.due_at, run.decided_at) > DEFERRED_FOR

    def _skip_deferred(self, run: Run) -> Skip | None:
        job = self._state.job_version(run.job_id, run.job_version)
        if job is None:
            return None
        earlier = self._state.in_order(
            other
            for other in overlapping_runs(self._state, job, run.id, run.target)
            if other.has_node or (other.is_queued and other.nominal_time < run.nominal_time)
            if not self._placer.is_passed_over(other, job)
        )
        skip = self.known_skip(job, run.nominal_time, earlier)
        if skip is None:  # a result can be committed between the plan and its deferral
            scope = overlap_scope(job.spec.target, run.target)
            skip = self.past_skip(job, run.nominal_time, scope)
        if skip is not None:
            return true_cause(skip, [run])
        if not earlier or not self._has_waited_too_long(run):
            return None
        blocker = self._state.lock_blocker(run.id, run.locks)
        if blocker and not any(other.has_node for other in earlier):
            return Skip(Reason.LOCK_HELD, blocker)
        return true_cause(self.delayed_by(job, earlier), [run])


def without_node(obstacle: Obstacle) -> Skip:
    """Return the end of a run that the concurrency policy drops only because nodes are lacking."""
    return Skip(obstacle.reason, obstacle.text, RunState.MISSED)


def _first(runs: Sequence[Run]) -> Run:
    return min(runs, key=lambda it: (not it.has_node, it.nominal_time, it.id))
