"""The concurrency policy (`overlap`) and the limit of a backfill, for runs that exist. Pure.

`croncord.scheduler.ticks` applies the policy to a scheduled time before it creates the run.
"""

from enum import Enum, auto

from croncord.domain.model import Job
from croncord.domain.runs.deferral import Skip, is_scheduled, overlap_with
from croncord.domain.runs.gates import gates_of, is_for_boot_or_join, queues
from croncord.domain.runs.lifecycle import WITHOUT_NODE, Reason
from croncord.domain.runs.placement import overlap_scope
from croncord.domain.runs.record import Run
from croncord.domain.runs.superseding import event_order
from croncord.scheduler.deferral import Deferrals, without_node
from croncord.scheduler.misfire import Lateness, is_paced, waits_for_its_turn, was_caught_up
from croncord.scheduler.obstacles import Obstacle
from croncord.scheduler.placement import Placer
from croncord.scheduler.planner_input import PlannerInput
from croncord.state.runs.concurrency import (
    overlapping_runs,
    overlapping_with_node,
    running_beside,
)
from croncord.state.runs.kills import RequestKill
from croncord.state.state import ClusterState
from croncord.state.tables.run_queues import is_in_scope


class Turn(Enum):
    """What the policy says about a queued run that it does not skip."""

    START = auto()
    WAIT = auto()


class BackfillTurns:
    """Counts each backfill's runs that have a node, including those that this plan assigns."""

    def __init__(self, state: ClusterState) -> None:
        self._state = state
        self._assigned: dict[tuple[str, str], set[str]] = {}
        """Keyed by job and backfill, because two jobs can use the same backfill name."""

    def has_turn(self, run: Run) -> bool:
        """Whether one more run of its backfill may start."""
        return len(self._of(run) - {run.id}) < run.max_parallel

    def start(self, run: Run) -> None:
        if run.backfill:
            self._of(run).add(run.id)

    def _of(self, run: Run) -> set[str]:
        key = (run.job_id, run.backfill)
        if key not in self._assigned:
            assigned = self._state.runs_with_node(run.job_id)
            self._assigned[key] = {other.id for other in assigned if other.backfill == run.backfill}
        return self._assigned[key]


class ConcurrencyPolicy:
    """Applies the policy for one plan, counting the runs that the plan assigns."""

    def __init__(
        self, state: ClusterState, facts: PlannerInput, placer: Placer, lateness: Lateness
    ) -> None:
        self._state = state
        self._facts = facts
        self._placer = placer
        self._lateness = lateness
        self._backfills = BackfillTurns(state)
        self._started: dict[str, str] = {}
        """The node of each run that this plan assigns."""
        self._dequeued: dict[tuple[str, str, bool], list[Run]] = {}
        """The queued runs that this plan assigns, by job id, target (empty for all) and whether
        they are in a group."""
        self._newest: dict[tuple[str, int, str], str] = {}
        """The run that replaces the other queued ones, by job id, version and scope."""
        self.kills: list[RequestKill] = []
        """The requests to kill the runs that newer ones replace."""

    def turn_of(self, run: Run, job: Job) -> Turn | Skip:
        """Apply the policy to a queued run, including a manual run. This may add to `kills`."""
        overlap = gates_of(run).overlap
        if overlap == "own_limit":
            return self._turn_in_backfill(run)
        if job.spec.overlap == "allow":
            return Turn.START
        assigned = self._overlapping_assigned(run, job)
        if job.spec.overlap == "replace" and overlap != "always_queue" and not run.group:
            if skip := self._replace(run, job, assigned):
                return skip
        elif assigned and self._is_skipped(run, job, assigned[0]):
            return self._skip_beside(run, job, assigned[0]) or Turn.WAIT
        return Turn.WAIT if assigned else Turn.START

    def skip_of_assigned(self, run: Run) -> Skip | None:
        """Skip a run that was assigned before a lost run of the same job reconnected."""
        job = self._state.job_version(run.job_id, run.job_version)
        other = running_beside(self._state, run)
        if other and job is not None and self._is_skipped(run, job, self._state.open_runs[other]):
            return overlap_with(other)
        return None

    def busy_nodes(self, run: Run, job: Job) -> frozenset[str]:
        """Return the nodes on which the run would overlap with another run of its job."""
        return frozenset(self._in_other_scope(run, job))

    def note_assigned(self, run: Run, node: str) -> None:
        """Count a run that this plan assigns, or moves to another node."""
        self._started[run.id] = node
        self._backfills.start(run)
        if run.node is None:  # the state already counts a run that moves
            for target in {"", run.target}:
                self._dequeued.setdefault((run.job_id, target, bool(run.group)), []).append(run)

    def _turn_in_backfill(self, run: Run) -> Turn:
        """Apply a backfill's own limit, which replaces the policy for its runs."""
        if self._state.earlier_waiting_run(run):
            return Turn.WAIT
        return Turn.START if run.group or self._backfills.has_turn(run) else Turn.WAIT

    def _overlapping_assigned(self, run: Run, job: Job) -> list[Run]:
        """Return the runs that a queued run has to wait for, with those that this plan starts."""
        scope = overlap_scope(job.spec.target, run.target)
        assigned = [*overlapping_with_node(self._state, job, run.id, run.target)]
        assigned += self._started_in(job, scope, in_group=False)
        if not run.group:  # the members of a group do not wait for each other
            assigned += self._started_in(job, scope, in_group=True)
        by_node = self._in_other_scope(run, job)
        if by_node and self._placer.has_only(job, run.required_node, frozenset(by_node)):
            assigned.append(by_node.get(run.required_node) or by_node[min(by_node)])
        return assigned

    def _started_in(self, job: Job, scope: str, *, in_group: bool) -> list[Run]:
        """Return the job's queued runs in that scope that this plan assigns."""
        runs = self._dequeued.get((job.id, scope, in_group), ())
        return [it for it in runs if is_in_scope(it, job, scope)]

    def _in_other_scope(self, run: Run, job: Job) -> dict[str, Run]:
        """Return, by node, the job's assigned runs with which this one must not share a node.

        The scope of a boot or join run is its node, whereas that of a run for any node is the job.
        """
        target = job.spec.target
        if target.every_node or not (target.on_boot or target.on_join):
            return {}
        if job.spec.overlap == "allow" or gates_of(run).overlap == "own_limit":
            return {}
        state = self._state
        # A fleet that boots has a run for each node, so these must not all read each other.
        assigned = state.runs_of_node(run.target) if run.target else state.runs_with_node(job.id)
        return {
            self._started.get(it.id) or it.node or "": it
            for it in (*assigned, *self._dequeued.get((job.id, "", False), ()))
            if it.job_id == job.id
            and bool(it.target) != bool(run.target)
            and is_in_scope(it, job, it.target)
        }

    def _is_skipped(self, run: Run, job: Job, assigned: Run) -> bool:
        """Whether the run is skipped instead of waiting for the job's assigned run."""
        if job.spec.overlap != "skip" or run.attempt > 1 or queues(run):
            return False
        if is_paced(run, self._lateness):
            return False  # the other run may end before this one is due
        if is_for_boot_or_join(run):
            if assigned.claimed_at and assigned.claimed_at < run.decided_at:
                return False  # the reboot has ended it, and its result follows
            if not assigned.target and not assigned.claimed_at:
                return False  # it may be from before the reboot, and too late to start
        node = self._state.nodes.get(assigned.delegated_to)
        if node and (assigned.late_report or run.decided_at < node.changed_at):
            return False  # a run that is reported after an outage may have ended long ago
        return not waits_for_its_turn(job, is_late=was_caught_up(run, self._lateness))

    def _skip_beside(self, run: Run, job: Job, assigned: Run) -> Skip | None:
        """Return an overlap or its true cause. None lets the run wait, as a deferred one does."""
        if assigned.decided_at > run.decided_at:
            if run.reason in WITHOUT_NODE:
                return without_node(Obstacle(run.reason, run.detail))
            if self._placer.is_passed_over(run, job) and (found := self._placer.obstacle_of(run)):
                return without_node(found)
        if not self._is_judged_by_script(run, job, assigned):
            return overlap_with(assigned.id)
        return Deferrals(self._state, self._facts, self._placer).skip_behind(run, job, assigned)

    def _is_judged_by_script(self, run: Run, job: Job, assigned: Run) -> bool:
        """Whether it is a scheduled run that was not deferred, because it was to start later."""
        if not is_scheduled(run) or is_for_boot_or_join(run) or job.spec.wait_for:
            return False
        return assigned.due_at < run.due_at

    def _replace(self, run: Run, job: Job, assigned: list[Run]) -> Skip | None:
        """Apply the `replace` policy: the newest queued run kills assigned runs; others are skipped."""
        if self._placer.is_passed_over(run, job):  # it would kill a run, and then not start
            newer = [it for it in assigned if it.decided_at > run.decided_at]
            return self._skip_beside(run, job, newer[0]) if newer else None
        if self._newest_of(run, job) != run.id:
            if is_scheduled(run) and (obstacle := self._obstacle_before(run, assigned)):
                return without_node(obstacle)
            return Skip(Reason.REPLACED, "")
        at = self._facts.now
        by = self._facts.by
        for other in assigned:
            if other.has_node and other.kill is None and gates_of(other).overlap != "always_queue":
                self.kills.append(
                    RequestKill(at=at, by=by, run_id=other.id, reason=Reason.REPLACED)
                )
        return None

    def _newest_of(self, run: Run, job: Job) -> str:
        """Return the ID of the queued run that replaces the others in this run's scope."""
        key = (job.id, job.version, overlap_scope(job.spec.target, run.target))
        if key not in self._newest:
            others = overlapping_runs(self._state, job, run.id, run.target)
            others = [it for it in others if not self._placer.is_passed_over(it, job)]
            self._newest[key] = _newest_queued([run, *others])
        return self._newest[key]

    def _obstacle_before(self, run: Run, assigned: list[Run]) -> Obstacle | None:
        """Return the obstacle of the run that this one waits for, or else its own."""
        first = min(assigned, key=event_order, default=run)
        return None if first.id in self._started else self._placer.obstacle_of(first)


def _newest_queued(runs: list[Run]) -> str:
    queued = (it for it in runs if it.is_queued and gates_of(it).overlap != "always_queue")
    newest = max(queued, key=lambda it: (it.nominal_time, event_order(it), it.id), default=None)
    return newest.id if newest else ""
