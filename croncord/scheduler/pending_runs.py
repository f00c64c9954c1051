"""Scheduling of queued runs, and recovery of runs assigned to unreachable nodes. Pure."""

from datetime import datetime, timedelta

from croncord.domain.feature_level import Rule
from croncord.domain.model import Job
from croncord.domain.node_model import Node
from croncord.domain.runs import start_window
from croncord.domain.runs.business_date import date_for_command
from croncord.domain.runs.deferral import Skip, is_scheduled, overlap_with
from croncord.domain.runs.gates import gates_of, is_for_boot_or_join, queues
from croncord.domain.runs.group_verdict import NODE_UNAVAILABLE
from croncord.domain.runs.lifecycle import WITHOUT_NODE, Reason, RunState, Trigger
from croncord.domain.runs.placement import overlap_scope
from croncord.domain.runs.record import Run
from croncord.domain.runs.superseding import event_order
from croncord.errors import ScheduleError
from croncord.scheduler.deferral import DEFERRED_FOR, without_node
from croncord.scheduler.ephemeral import Departures
from croncord.scheduler.holds import CHECKED_AHEAD, Holds
from croncord.scheduler.lock_queue import LockQueue
from croncord.scheduler.misfire import HostCatchUps, Lateness, waits_for_its_turn, was_caught_up
from croncord.scheduler.node_waits import NodeWaitClock, NodeWaits
from croncord.scheduler.obstacles import Obstacle
from croncord.scheduler.placement import RESTART_GRACE, Placed, Placer
from croncord.scheduler.planner_input import PlannerInput, PlannerTimeouts
from croncord.scheduler.queue_scan import QueueScan
from croncord.scheduler.ticks import skip_cause
from croncord.state.cluster.worker_orders import was_given_to_worker
from croncord.state.cluster.zone_rules import zone_revision
from croncord.state.command import Command
from croncord.state.runs.concurrency import (
    overlapping_active_runs,
    overlapping_runs,
    running_beside,
)
from croncord.state.runs.delayed import BeginLaterRuns
from croncord.state.runs.holds import Hold, HoldRuns
from croncord.state.runs.kills import RequestKill
from croncord.state.runs.requeue import Requeue, RequeueRuns
from croncord.state.runs.results import ConcludeRuns, Conclusion
from croncord.state.runs.scheduling import Assignment, AssignRuns
from croncord.state.state import ClusterState
from croncord.state.tables.run_queues import Grouping, is_in_scope

_SHORTEST_WINDOW = timedelta(seconds=start_window.LATE_AFTER_SECONDS)
_GRACE_SEARCH_SECONDS = 120
"""After that, plans no longer read the whole queue of a node that is down, which may be long."""


class BackfillTurns:
    """Counts the active runs of each backfill, including those that this plan assigns."""

    def __init__(self, state: ClusterState) -> None:
        self._state = state
        self._active: dict[tuple[str, str], set[str]] = {}
        """Keyed by job and backfill, because two jobs can use the same backfill name."""

    def has_turn(self, run: Run) -> bool:
        """Whether one more run of its backfill may start."""
        return len(self._of(run) - {run.id}) < run.max_parallel

    def start(self, run: Run) -> None:
        if run.backfill:
            self._of(run).add(run.id)

    def _of(self, run: Run) -> set[str]:
        key = (run.job_id, run.backfill)
        if key not in self._active:
            active = self._state.active_runs(run.job_id)
            self._active[key] = {other.id for other in active if other.backfill == run.backfill}
        return self._active[key]


def _newest_queued(runs: list[Run]) -> str:
    queued = (it for it in runs if it.is_queued and gates_of(it).overlap != "always_queue")
    newest = max(queued, key=lambda it: (it.nominal_time, event_order(it), it.id), default=None)
    return newest.id if newest else ""


def _awaits_restart(run: Run, node: Node) -> bool:
    """Whether this is a scheduled every-node run from the grace period of a node that is down."""
    is_due_time = run.trigger is Trigger.EVERY_NODE and not is_for_boot_or_join(run)
    is_in_grace = timedelta() <= run.decided_at - node.changed_at <= RESTART_GRACE
    return is_due_time and is_in_grace and not run.attempts and not run.group


def review_assigned(state: ClusterState, holds: Holds, now: datetime) -> None:
    """Update `state.queues.assigned` from the runs that have changed."""
    notes, calendars = state.queues.assigned, (state.calendars.digest, zone_revision(state))
    basis = state.level, state.nodes.digest, state.definitions_stamp, calendars
    if basis != notes.basis or now > notes.valid_until:
        notes.reset(basis)
        for name in state.nodes_with_runs():
            runs_of = state.unclaimed_runs if name in state.nodes else state.runs_of_node
            notes.unread.update((it.id, it) for it in runs_of(name))
    runs, notes.unread = notes.unread, {}
    for scope in filter(None, {_scope_blocked_by(state, it) for it in runs.values()}):
        runs.update((it.id, it) for it in state.active_runs(*scope))
    for run in runs.values():
        assert run.node is not None, "only assigned runs are listed"
        if run.state is RunState.PENDING and (queues(run) or run.locks):
            notes.may_queue.add(run.id)
        if run.state is RunState.PENDING or run.node not in state.nodes:
            until = _undisturbed_until(state, holds, run)
            if until is None or now > until:
                notes.watched[run.id] = run.node
            else:
                notes.valid_until = min(notes.valid_until, until)


def _scope_blocked_by(state: ClusterState, run: Run) -> tuple[str, str] | None:
    """Return the job ID and target of the runs for which `running_beside` may name this one."""
    job = state.job_version(run.job_id, run.job_version)
    if job is None or len(state.versions_in_use(job.id)) > 1:
        return run.job_id, ""
    if run.state is RunState.PENDING or job.spec.overlap == "allow":
        return None
    return job.id, overlap_scope(job.spec.target, run.target)


def _undisturbed_until(state: ClusterState, holds: Holds, run: Run) -> datetime | None:
    """Return until when `_give_up_unclaimed` has no cause to act; None if it may have one now."""
    job, node = state.jobs.get(run.job_id), state.nodes.get(run.node or "")
    if job is None or node is None or run.is_node_of_group:
        return None
    if was_given_to_worker(run, node) or running_beside(state, run):
        return None
    if job.spec.calendars:
        return None if holds.cause_of(run) else run.due_at
    return max(run.due_at, run.assigned_at or run.due_at) + _SHORTEST_WINDOW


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
        self._backfills = BackfillTurns(state)
        self._departures = Departures(state, placer)
        self._catch_ups = HostCatchUps(state, facts, placer)
        self._unreachable = unreachable
        self._holds = Holds(state, facts, unreachable)
        self._held: dict[str, Hold] = {}
        self._lateness = Lateness(now=facts.now, after=timedelta(seconds=limits.late_after_seconds))
        self._started: dict[str, str] = {}
        """The node of each run that this plan assigns."""
        self._dequeued: dict[tuple[str, str, bool], list[Run]] = {}
        """The queued runs that this plan assigns, by job id, target (empty for all) and whether
        they are in a group."""
        self._newest: dict[tuple[str, int, str], str] = {}
        """The run that replaces the other queued ones, by job id, version and scope."""
        self._concluded: set[str] = set()
        self._kills: list[RequestKill] = []
        self._assignments: list[Assignment] = []
        self._conclusions: list[Conclusion] = []
        self._requeued: list[Requeue] = []
        self._begun: list[str] = []
        self._is_partial = False
        self.wake_at: datetime | None = None
        self._horizon = timedelta(seconds=limits.horizon_seconds)
        grouping = Grouping(placer.reserved_tags, self._lateness.after)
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
        found: list[Command] = [*self._kills]
        at, term = self._facts.now, self._facts.term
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
                self._conclude(run, RunState.LOST, Reason.NODE_DOWN)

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
        if run.id not in self._concluded and run.id not in self._started:
            self._place(run)

    def _give_up_unclaimed(self, name: str) -> None:
        """Handle a reachable node's unclaimed runs; those past their window are missed."""
        for run in self._state.unclaimed_runs(name):
            if run.due_at - CHECKED_AHEAD <= self._facts.now and self._hold(run):
                continue
            if self._is_too_late(run):
                self._miss(run, Reason.LATE, f"node {name} did not accept the run in time")
            else:
                self._skip_overlapping(run)
                if was_given_to_worker(run, self._state.nodes[name]):
                    self._reassign(run)

    def _skip_overlapping(self, run: Run) -> None:
        """Skip a run that was assigned before a lost run of the same job reconnected."""
        job = self._state.job_version(run.job_id, run.job_version)
        other = running_beside(self._state, run)
        if other and job is not None and self._is_skipped(run, job, self._state.open_runs[other]):
            skip = overlap_with(other)
            self._conclude(run, skip.state, skip.reason, skip.detail)

    def _start_queued(self) -> None:
        full = self._count_decisions() + self._limits.queued_batch
        for run in self._scan.runs(also=self._departures.queued_runs()):
            if self._count_decisions() >= full:
                self._is_partial, self._locks.knows_all_waiters = True, False
                break
            self._start(run)
        for due_at, run_id in self._state.queues.not_due:
            if run_id not in self._concluded:
                self._wake(due_at - self._horizon)
                break

    def _end_grace_periods(self) -> None:
        """End the every-node runs that have waited in vain for their node to restart."""
        queued, runs = self._state.queued_by_target(), list[Run]()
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
        if self._ends_with_its_worker(run) or run.due_at - self._horizon > self._facts.now:
            return
        job = self._state.job_version(run.job_id, run.job_version)
        if run.is_later:
            self._begin(run)
        elif job is not None and not self._may_start(run, job):
            if run.id not in self._concluded:
                self._scan.waits_for_turn(run)
        elif job is None or (self._gets_locks(run, job) and self._is_allowed_now(run)):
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
        gates, job = gates_of(run), self._state.jobs.get(run.job_id)
        if gates.calendar != "start_time" or run.attempt > 1 or job is None:
            return True
        if not self._state.has(
            Rule.CALENDAR_AT_START
        ):  # older releases would not send the notification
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
        if not self._state.has(Rule.CALENDARS_HOLD):
            return False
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

    def _may_start(self, run: Run, job: Job) -> bool:
        """Apply the concurrency policy to a queued run, including a manual run.

        Backfill runs are exempt, because they have their own limit.
        """
        overlap = gates_of(run).overlap
        if overlap == "own_limit":
            if self._state.earlier_waiting_run(run):
                return False
            return bool(run.group) or self._backfills.has_turn(run)
        if job.spec.overlap == "allow":
            return True
        active = self._overlapping_active(run, job)
        if job.spec.overlap == "replace" and overlap != "always_queue" and not run.group:
            self._replace(run, job, active)
        elif active and self._is_skipped(run, job, active[0]):
            skip = self._skip_beside(run, job, active[0])
            self._conclude(run, skip.state, skip.reason, skip.detail)
        return not active and run.id not in self._concluded

    def _skip_beside(self, run: Run, job: Job, active: Run) -> Skip:
        """Return an overlap, unless the active run overtook this one while it lacked a node."""
        if active.decided_at > run.decided_at:
            if run.reason in WITHOUT_NODE:
                return without_node(self._state, Obstacle(run.reason, run.detail), Reason.OVERLAP)
            if self._placer.is_passed_over(run, job) and (found := self._placer.obstacle_of(run)):
                return without_node(self._state, found, Reason.OVERLAP)
        return overlap_with(active.id)

    def _overlapping_active(self, run: Run, job: Job) -> list[Run]:
        """Return the runs that a queued run has to wait for, with those that this plan starts."""
        scope = overlap_scope(job.spec.target, run.target)
        started = (
            it
            for is_member in ((False,) if run.group else (False, True))
            for it in self._dequeued.get((job.id, scope, is_member), ())
            if is_in_scope(it, job, scope)
        )
        active = [*overlapping_active_runs(self._state, job, run.id, run.target), *started]
        by_node = self._in_other_scope(run, job)
        if by_node and self._placer.has_only(job, run.required_node, frozenset(by_node)):
            active.append(by_node.get(run.required_node) or by_node[min(by_node)])
        return active

    def _in_other_scope(self, run: Run, job: Job) -> dict[str, Run]:
        """Return, by node, the job's active runs with which this one must not share a node.

        The scope of a boot or join run is its node, whereas that of a run for any node is the job.
        """
        target = job.spec.target
        if target.every_node or not (target.on_boot or target.on_join):
            return {}
        if job.spec.overlap == "allow" or gates_of(run).overlap == "own_limit":
            return {}
        state = self._state
        # A fleet that boots has a run for each node, so these must not all read each other.
        active = state.runs_of_node(run.target) if run.target else state.active_runs(job.id)
        return {
            self._started.get(it.id) or it.node or "": it
            for it in (*active, *self._dequeued.get((job.id, "", False), ()))
            if it.job_id == job.id
            and bool(it.target) != bool(run.target)
            and is_in_scope(it, job, it.target)
        }

    def _is_skipped(self, run: Run, job: Job, active: Run) -> bool:
        """Whether the run is skipped instead of waiting for the job's active run."""
        if job.spec.overlap != "skip" or run.attempt > 1 or queues(run):
            return False
        if is_for_boot_or_join(run) and active.claimed_at and active.claimed_at < run.decided_at:
            return False  # the reboot has ended it, and its result follows
        if is_for_boot_or_join(run) and not active.target and not active.claimed_at:
            return False  # it may be from before the reboot, and too late to start
        node = self._state.nodes.get(active.delegated_to)
        if node and (active.late_report or run.decided_at < node.changed_at):
            return False  # a run that is reported after an outage may have ended long ago
        return not waits_for_its_turn(job, is_late=was_caught_up(run, self._lateness))

    def _replace(self, run: Run, job: Job, active: list[Run]) -> None:
        """Apply the `replace` policy: kill active runs and keep only the newest queued run."""
        if self._placer.is_passed_over(run, job):  # it would kill a run, and then not start
            if newer := [it for it in active if it.decided_at > run.decided_at]:
                skip = self._skip_beside(run, job, newer[0])
                self._conclude(run, skip.state, skip.reason, skip.detail)
            return
        key = (job.id, job.version, overlap_scope(job.spec.target, run.target))
        if key not in self._newest:
            others = overlapping_runs(self._state, job, run.id, run.target)
            others = [it for it in others if not self._placer.is_passed_over(it, job)]
            self._newest[key] = _newest_queued([run, *others])
        if self._newest[key] != run.id:
            skip = Skip(Reason.REPLACED, "")
            if is_scheduled(run) and (obstacle := self._obstacle_before(run, active)):
                skip = without_node(self._state, obstacle, Reason.REPLACED)
            self._conclude(run, skip.state, skip.reason, skip.detail)
            return
        for other in active:
            if other.is_active and other.kill is None and gates_of(other).overlap != "always_queue":
                self._kills.append(
                    RequestKill(
                        at=self._facts.now,
                        by=self._facts.by,
                        run_id=other.id,
                        reason=Reason.REPLACED,
                    )
                )

    def _obstacle_before(self, run: Run, active: list[Run]) -> Obstacle | None:
        """Return the obstacle of the run that this one waits for, or else its own."""
        first = min(active, key=event_order, default=run)
        return None if first.id in self._started else self._placer.obstacle_of(first)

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
            self._conclude(run, miss.state, miss.reason, miss.detail)
            return
        avoid = run.attempts[-1].node if run.attempts and job.spec.retries.other_node else ""
        busy = frozenset(self._in_other_scope(run, job))
        placed = self._placer.place(job, run.id, target=run.required_node, avoid=avoid, busy=busy)
        if isinstance(placed, Placed):
            self._started[run.id] = placed.node
            for target in {"", run.target} if run.node is None else ():
                self._dequeued.setdefault((run.job_id, target, bool(run.group)), []).append(run)
            self._scan.started(run)
            self._locks.grant(run.id, run.locks)
            self._backfills.start(run)
            self._assignments.append(
                Assignment(
                    run_id=run.id,
                    attempt=run.attempt,
                    node=placed.node,
                    replicas=placed.replicas,
                    business_date=None
                    if run.business_date
                    else date_for_command(self._state.level, job.spec, run.nominal_time),
                )
            )
        else:
            self._wait_for_node(run, job, placed)

    def _wait_for_node(self, run: Run, job: Job, reason: Reason) -> None:
        """Let a run that no node can take wait, or end it as missed."""
        if reason in NODE_UNAVAILABLE and run.is_node_of_group and not run.attempts:
            self._miss(run, reason)  # a rollout does not wait for a node
            return
        # After a boot, the node would claim its run without asking whether the host was off.
        may_be_off = run.node in self._unreachable and start_window.catch_up_host(job.spec)
        if (may_be_off or self._blocks_others(run, job)) and self._state.has(Rule.REQUEUE_RUNS):
            self._requeued.append(
                Requeue(run_id=run.id, attempt=run.attempt, job_version=job.version)
            )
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

    def _conclude(self, run: Run, state: RunState, reason: Reason, detail: str = "") -> None:
        conclusion = Conclusion(
            run_id=run.id, attempt=run.attempt, state=state, reason=reason, detail=detail
        )
        self._conclusions.append(conclusion)
        self._concluded.add(run.id)
