"""Scheduling of queued runs, and recovery of runs assigned to unreachable nodes. Pure."""

from datetime import datetime, timedelta

from croncord.domain.model import Job
from croncord.domain.node_model import Node
from croncord.domain.runs import start_window
from croncord.domain.runs.business_date import date_for_command
from croncord.domain.runs.deferral import Skip
from croncord.domain.runs.gates import gates_of, is_for_boot_or_join, queues
from croncord.domain.runs.group_verdict import NODE_UNAVAILABLE
from croncord.domain.runs.lifecycle import WITHOUT_NODE, Reason, RunState, Trigger
from croncord.domain.runs.placement import overlap_scope
from croncord.domain.runs.record import Run
from croncord.errors import ScheduleError
from croncord.scheduler.deferral import DEFERRED_FOR
from croncord.scheduler.ephemeral import Departures
from croncord.scheduler.holds import CHECKED_AHEAD, Holds
from croncord.scheduler.lock_queue import LockQueue
from croncord.scheduler.misfire import HostCatchUps, Lateness
from croncord.scheduler.node_waits import NodeWaitClock, NodeWaits
from croncord.scheduler.pending.assigned_review import review_assigned
from croncord.scheduler.pending.concurrency import ConcurrencyPolicy, Turn
from croncord.scheduler.pending.queue_scan import QueueScan
from croncord.scheduler.placement import RESTART_GRACE, Placed, Placer
from croncord.scheduler.planner_input import PlannerInput, PlannerTimeouts
from croncord.scheduler.ticks import skip_cause
from croncord.state.cluster.worker_orders import was_given_to_worker
from croncord.state.command import Command
from croncord.state.runs.delayed import BeginLaterRuns
from croncord.state.runs.holds import Hold, HoldRuns
from croncord.state.runs.requeue import Requeue, RequeueRuns
from croncord.state.runs.results import ConcludeRuns, Conclusion
from croncord.state.runs.scheduling import Assignment, AssignRuns, is_blocked
from croncord.state.state import ClusterState
from croncord.state.tables.run_queues import Grouping

_GRACE_SEARCH_SECONDS = 120
"""After that, plans no longer read the whole queue of a node that is down, which may be long."""


def _awaits_restart(run: Run, node: Node) -> bool:
    """Whether this is a scheduled every-node run from the grace period of a node that is down.

    The runs of a rollout do not wait for such a node.
    """
    is_due_time = run.trigger is Trigger.EVERY_NODE and not is_for_boot_or_join(run)
    is_in_grace = timedelta() <= run.decided_at - node.changed_at <= RESTART_GRACE
    return is_due_time and is_in_grace and not run.attempts and not run.group


class PendingRuns:
    """Plans the queued runs and the runs assigned to unreachable nodes."""

    def __init__(
        self,
        state: ClusterState,
        facts: PlannerInput,
        limits: PlannerTimeouts,
        *,
        placer: Placer,
        locks: LockQueue,
        unreachable: frozenset[str],
    ) -> None:
        self._state = state
        self._facts = facts
        self._limits = limits
        self._placer = placer
        self._locks = locks
        self._departures = Departures(state, placer)
        self._catch_ups = HostCatchUps(state, facts, placer)
        self._unreachable = unreachable
        self._holds = Holds(state, facts, unreachable)
        self._held: dict[str, Hold] = {}
        lateness = Lateness(now=facts.now, after=timedelta(seconds=limits.late_after_seconds))
        self._policy = ConcurrencyPolicy(state, facts, placer, lateness)
        self._assigned: set[str] = set()
        self._concluded: set[str] = set()
        self._assignments: list[Assignment] = []
        self._conclusions: list[Conclusion] = []
        self._requeued: list[Requeue] = []
        self._begun: list[str] = []
        self._is_partial = False
        self.wake_at: datetime | None = None
        self._horizon = timedelta(seconds=limits.horizon_seconds)
        grouping = Grouping(placer.reserved_tags, lateness.after)
        state.queues.refresh(state, facts.now + self._horizon, grouping)
        review_assigned(state, self._holds, facts.now)
        self._waits = NodeWaitClock(state, facts.node_waits, facts.now)
        self._scan = QueueScan(state, self._waits, facts.now)

    @property
    def node_waits(self) -> NodeWaits:
        """The input for the next plan. A partial scan has not seen all that wait."""
        return self._facts.node_waits if self._is_partial else self._waits.result()

    def commands(self) -> list[Command]:
        """Return the commands to propose, and set `wake_at`."""
        for name in self._nodes_to_check():
            if name in self._unreachable or name not in self._state.nodes:
                self._rescue(name)
            else:
                self._give_up_unclaimed(name)
                if name in self._facts.pressed:
                    self._relieve(name)
        self._start_queued()
        self._end_grace_periods()
        self._expire_approvals()
        found: list[Command] = [*self._policy.kills]
        at = self._facts.now
        term = self._facts.term
        by = self._facts.by
        if self._begun:
            found.append(BeginLaterRuns(at=at, by=by, term=term, run_ids=tuple(self._begun)))
        if holds := (*self._holds.changes(), *self._held.values()):
            found.append(HoldRuns(at=at, by=by, term=term, holds=holds))
        if self._requeued:
            found.append(RequeueRuns(at=at, by=by, term=term, runs=tuple(self._requeued)))
        if self._conclusions:
            ends = tuple(self._conclusions)
            found.append(ConcludeRuns(at=at, by=by, term=term, conclusions=ends))
        if self._assignments:
            assigned = tuple(self._assignments)
            found.append(AssignRuns(at=at, by=by, term=term, assignments=assigned))
        return found

    def _nodes_to_check(self) -> list[str]:
        watched = self._state.queues.assigned.watched.values()
        return sorted({*watched, *self._unreachable, *self._facts.pressed})

    def _rescue(self, name: str) -> None:
        """Reassign an unreachable node's pending runs; mark running ones lost on timeout."""
        gone = name not in self._state.nodes
        lost = gone or self._facts.silent_seconds[name] > self._limits.lost_after_seconds
        for run in self._state.runs_of_node(name):
            if run.state is RunState.PENDING:
                if self._ends_with_its_worker(run):
                    continue
                if self._is_too_late(run):
                    self._miss(run, Reason.NODE_DOWN)
                else:
                    self._place(run)
            elif lost and not self._was_claimed_on_return(run, name):
                detail = f"{name} left the cluster" if gone else ""
                self._conclude(run, RunState.LOST, Reason.NODE_DOWN, detail)

    def _was_claimed_on_return(self, run: Run, name: str) -> bool:
        """Whether a node that is down recently claimed the run: its status report comes later."""
        node = self._state.nodes.get(name)
        if node is None or node.up or run.claimed_at is None or run.claimed_at <= node.changed_at:
            return False
        age = abs(self._facts.now - run.claimed_at)  # the node's clock may be ahead
        return age.total_seconds() <= self._limits.lost_after_seconds

    def _ends_with_its_worker(self, run: Run) -> bool:
        """End a pending run for an ephemeral worker that has left; returns whether it did."""
        is_too_late = bool(run.required_node) and self._is_too_late(run)
        end = self._departures.end_of(run, is_too_late=is_too_late)
        if end is None:
            return False
        state, reason = end
        obstacle = self._placer.obstacle_of(run) if state is RunState.MISSED else None
        self._conclude(run, state, reason, obstacle.text if obstacle else "")
        return True

    def _relieve(self, name: str) -> None:
        """Reassign the unclaimed runs of a node that is under resource pressure."""
        for run in self._state.unclaimed_runs(name):
            self._reassign(run)

    def _reassign(self, run: Run) -> None:
        if run.id not in self._concluded and run.id not in self._assigned:
            self._place(run)

    def _give_up_unclaimed(self, name: str) -> None:
        """Handle a reachable node's unclaimed runs; those past their window are missed."""
        for run in self._state.unclaimed_runs(name):
            if run.due_at - CHECKED_AHEAD <= self._facts.now and self._hold(run):
                continue
            if self._is_too_late(run):
                self._miss(run, Reason.LATE, f"node {name} did not accept the run in time")
            elif skip := self._policy.skip_of_assigned(run):
                self._skip(run, skip)
            elif was_given_to_worker(run, self._state.nodes[name]):
                self._reassign(run)

    def _start_queued(self) -> None:
        full = self._count_decisions() + self._limits.queued_batch
        for run in self._scan.runs(also=self._departures.queued_runs()):
            if self._count_decisions() >= full:
                self._is_partial = True
                self._locks.knows_all_waiters = False
                break
            self._start(run)
        for due_at, run_id in self._state.queues.not_due:
            if run_id not in self._concluded:
                self._wake(due_at - self._horizon)
                break

    def _end_grace_periods(self) -> None:
        """End the every-node runs that have waited in vain for their node to restart."""
        queued = self._state.queued_by_target()
        runs = list[Run]()
        for node in map(self._state.nodes.get, self._unreachable & queued.keys()):
            if node is None or node.up or node.ephemeral_seconds:
                continue
            is_searched = self._facts.silent_seconds[node.name] <= _GRACE_SEARCH_SECONDS
            if is_searched and not self._placer.may_be_restarting(node):
                runs += (it for it in queued[node.name].values() if _awaits_restart(it, node))
        for run in self._state.in_order(runs)[: self._limits.queued_batch]:
            if run.id not in self._concluded:
                self._miss(run, Reason.NODE_DOWN)

    def _count_decisions(self) -> int:
        return len(self._assignments) + len(self._conclusions) + len(self._held) + len(self._begun)

    def _expire_approvals(self) -> None:
        """Skip the runs that were not approved in time."""
        expired: list[Run] = []
        for until, run_id in self._state.approval_deadlines():
            if until > self._facts.now:
                self._wake(until)
                break
            expired.append(self._state.open_runs[run_id])
        for run in sorted(expired, key=lambda run: (run.decided_at, run.shard_index)):
            self._conclude(run, RunState.SKIPPED, Reason.EXPIRED)

    def _wake(self, at: datetime) -> None:
        self.wake_at = min(at, self.wake_at or at)

    def _is_too_late(self, run: Run) -> bool:
        job = self._state.job_version(run.job_id, run.job_version)
        return job is not None and start_window.has_passed(run, job.spec.misfire, self._facts.now)

    def _start(self, run: Run) -> None:
        """Assign a queued run that has its turn and its locks. Otherwise it waits or ends."""
        if self._ends_with_its_worker(run) or run.due_at - self._horizon > self._facts.now:
            return
        if run.is_later:
            self._begin(run)
            return
        job = self._state.job_version(run.job_id, run.job_version)
        if job is None:
            self._conclude(run, RunState.MISSED, Reason.DELETED)
            return
        turn = self._policy.turn_of(run, job)
        if isinstance(turn, Skip):
            self._skip(run, turn)
        elif turn is Turn.WAIT:
            self._scan.waits_for_turn(run)
        elif self._gets_locks(run, job) and self._is_allowed_now(run):
            self._place(run)

    def _begin(self, run: Run) -> None:
        """Release a run requested for a later time, unless its start window has passed."""
        job = self._state.jobs.get(run.job_id)
        if job is None or not self._facts.knows_time:
            return
        if start_window.has_passed(run, job.spec.misfire, self._facts.now):
            self._conclude(run, RunState.MISSED, Reason.LATE)
        else:
            self._begun.append(run.id)

    def _gets_locks(self, run: Run, job: Job) -> bool:
        """Return whether all of the run's locks are free; otherwise queue it for them."""
        if not self._locks.blocker(run.id, run.locks):
            return True
        if not self._placer.lacks_node(job, run.required_node):  # else it would block in vain
            self._locks.wait(run.id, run.locks)
        self._scan.waits_for_locks(run)
        return False

    def _is_allowed_now(self, run: Run) -> bool:
        """Skip a run whose turn has come at a time that the job's calendars or dates do not allow."""
        gates = gates_of(run)
        job = self._state.jobs.get(run.job_id)
        if gates.calendar != "start_time" or run.attempt > 1 or job is None:
            return True
        try:
            cause = skip_cause(self._state, job, gates, self._facts.now)
        except ScheduleError as error:  # a time zone that this node does not know
            cause = Reason.CALENDAR, error.message
        if cause is None or (cause[0] is Reason.CALENDAR and self._was_allowed(run, job)):
            return True
        self._conclude(run, RunState.SKIPPED, *cause)
        return False

    def _was_allowed(self, run: Run, job: Job) -> bool:
        """Whether the blackout began after the run was triggered, so that it holds the run."""
        # A blackout that a user declares later, such as for today, can cover the time of the trigger.
        calendars = filter(None, map(self._state.calendars.get, job.spec.calendars))
        if any(it.updated_at > run.decided_at for it in calendars):
            return True
        allowed = self._holds.allowed_from(run, run.decided_at)
        return allowed is not None and allowed <= self._facts.now

    def _hold(self, run: Run) -> bool:
        """Hold a run that may not start now, or end it if it never may. Returns whether it did."""
        cause = self._holds.cause_of(run)
        if cause is None:
            return False
        if cause.reason is Reason.CALENDAR and self._holds.is_endless(run):
            detail = f"{cause.detail} allows no later start"
            self._conclude(run, RunState.MISSED, cause.reason, detail)
        else:
            self._held[run.id] = Hold(run_id=run.id, reason=cause.reason, detail=cause.detail)
        return True

    def _place(self, run: Run) -> None:
        job = self._state.job_version(run.job_id, run.job_version)
        if job is None:
            self._conclude(run, RunState.MISSED, Reason.DELETED)
            return
        if self._hold(run) or self._holds.is_in_doubt(run):
            return
        if run.reason in WITHOUT_NODE and self._is_too_late(run):
            # No plan ran when its window ended, and a node that has appeared since is too late.
            self._miss(run, run.reason, run.detail)
            return
        if self._has_outlasted_deferral(run, job):
            self._miss(run, Reason.LATE)
            return
        if self._catch_ups.awaits_report(run, job):
            self._scan.found_no_node(run)
            return
        if miss := self._catch_ups.miss(run, job):
            self._skip(run, miss)
            return
        avoid = run.attempts[-1].node if run.attempts and job.spec.retries.other_node else ""
        busy = self._policy.busy_nodes(run, job)
        placed = self._placer.place(job, run.id, target=run.required_node, avoid=avoid, busy=busy)
        if not isinstance(placed, Placed):
            self._wait_for_node(run, job, placed)
        elif not (run.node and is_blocked(self._state, run)):
            self._assign(run, job, placed)
        else:
            # Since its assignment, a lost run has reconnected or a newer version's run has started.
            self._requeue(run)

    def _requeue(self, run: Run) -> None:
        entry = Requeue(run_id=run.id, attempt=run.attempt, job_version=run.job_version)
        self._requeued.append(entry)

    def _assign(self, run: Run, job: Job, placed: Placed) -> None:
        self._assigned.add(run.id)
        self._policy.note_assigned(run, placed.node)
        self._scan.started(run)
        self._locks.grant(run.id, run.locks)
        business_date = None
        if not run.business_date:
            business_date = date_for_command(job.spec, run.nominal_time)
        self._assignments.append(
            Assignment(
                run_id=run.id,
                attempt=run.attempt,
                node=placed.node,
                replicas=placed.replicas,
                business_date=business_date,
            )
        )

    def _wait_for_node(self, run: Run, job: Job, reason: Reason) -> None:
        """Let a run that no node can take wait, or end it as missed."""
        if reason in NODE_UNAVAILABLE and run.is_node_of_group and not run.attempts:
            self._miss(run, reason)  # a rollout does not wait for a node
            return
        # After a boot, the node would claim its run without asking whether the host was off.
        may_be_off = run.node in self._unreachable and start_window.catch_up_host(job.spec)
        if may_be_off or self._blocks_others(run, job):
            self._requeue(run)
            return
        self._scan.found_no_node(run)
        if reason in (Reason.NODE_DOWN, Reason.NO_CAPACITY) and start_window.outlasts_shutdown(run):
            return
        if run.trigger is not Trigger.BACKFILL:
            window = timedelta(seconds=job.spec.misfire.window_seconds)
            if self._facts.now > self._needs_node_since(run) + window:
                self._miss(run, reason)

    def _blocks_others(self, run: Run, job: Job) -> bool:
        """Whether a run on a down or removed node holds something that other nodes' runs need."""
        node = self._state.nodes.get(run.node or "")
        if run.node is None or (node is not None and node.name not in self._unreachable):
            return False
        labels = node.labels.items() if node else ()
        if run.locks or any(f"{key}={value}" in self._state.label_limits for key, value in labels):
            return True
        if len(self._state.versions_in_use(job.id)) > 1:  # the other version may have a node
            return True
        target = self._state.jobs.get(job.id, job).spec.target
        shares_turn = bool(run.backfill) or not overlap_scope(target, run.target)
        return bool(run.required_node) and shares_turn

    def _has_outlasted_deferral(self, run: Run, job: Job) -> bool:
        """Whether a deferred run is past its wait and its window, because no plan ran meanwhile."""
        if not run.waits_deferred or run.locks or run.was_held:
            return False
        return start_window.has_passed(run, job.spec.misfire, self._facts.now - DEFERRED_FOR)

    def _miss(self, run: Run, reason: Reason, detail: str = "") -> None:
        """End a run as missed, because of its obstacle if it still has one."""
        if obstacle := self._placer.obstacle_of(run):
            reason, detail = obstacle
        self._conclude(run, RunState.MISSED, reason, detail)

    def _needs_node_since(self, run: Run) -> datetime:
        """Return the start of the misfire window, which leaves out the time spent in a queue."""
        return self._waits.of_run(run) if queues(run) or run.locks else run.due_at

    def _skip(self, run: Run, skip: Skip) -> None:
        self._conclude(run, skip.state, skip.reason, skip.detail)

    def _conclude(self, run: Run, state: RunState, reason: Reason, detail: str = "") -> None:
        conclusion = Conclusion(
            run_id=run.id, attempt=run.attempt, state=state, reason=reason, detail=detail
        )
        self._conclusions.append(conclusion)
        self._concluded.add(run.id)
