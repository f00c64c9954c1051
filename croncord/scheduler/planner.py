"""The planner: computes commands from the state, the time and node reports. Pure.

`croncord.scheduler.dispatcher` reads the clock, proposes the commands and sleeps. Ticks are decided
in `croncord.scheduler.ticks` and queued runs in `croncord.scheduler.pending`. This module
marks nodes up and down, and adds assignments and claims to commands that are about to be committed.
"""

from collections import defaultdict
from collections.abc import Iterator
from datetime import datetime, timedelta
from itertools import islice
from typing import Final

import msgspec

from croncord.domain.delegation import REPORT_WITHIN
from croncord.domain.model import Job
from croncord.domain.runs.deferral import is_scheduled
from croncord.domain.runs.record import Run
from croncord.scheduler.deferral import Deferrals
from croncord.scheduler.due_ticks import select_ticks
from croncord.scheduler.ephemeral import deregistrations
from croncord.scheduler.file_watches import unpin_runs
from croncord.scheduler.lock_queue import LockQueue
from croncord.scheduler.misfire import HostCatchUps, Lateness
from croncord.scheduler.node_waits import NodeWaits
from croncord.scheduler.pause_ends import due_ends
from croncord.scheduler.pending.pending_runs import PendingRuns
from croncord.scheduler.placement import Placed, Placer
from croncord.scheduler.planner_input import PlannerInput, PlannerTimeouts
from croncord.scheduler.rescheduling import reschedule
from croncord.scheduler.stranded import StrandedRuns
from croncord.scheduler.ticks import decide_due
from croncord.scheduler.waits import decide_waits
from croncord.scheduler.zone_updates import correct_next_times
from croncord.state.cluster.nodes import MarkNodes
from croncord.state.command import Command
from croncord.state.delegations.expecting import ExpireReports, overdue_runs
from croncord.state.runs.backlog import BACKLOG, RecordBacklog
from croncord.state.runs.claims import Claim, ClaimRuns
from croncord.state.runs.manual import TriggerRun
from croncord.state.runs.missed_times import MISSED_TIMES
from croncord.state.runs.scheduling import Assignment, AssignRuns, DecideTicks
from croncord.state.state import ClusterState

BURST_RUNS: Final = 80
"""Up to this many runs can be committed, claimed and prepared within the normal horizon."""
BURST_EXTRA_SECONDS: Final = 1.0
"""Nodes claim a run at most two seconds ahead."""
BURST_LOOKAHEAD_SECONDS: Final = 3.0
LARGE_BURST_JOBS: Final = 1000
LARGE_BURST_HORIZON: Final = timedelta(seconds=4)
"""More jobs are decided before their nodes begin to claim, so each node claims its runs together."""

_MANY_STARTS = 20
_BEHIND_SECONDS_MAX: Final = 3600
"""A clock that is further behind does not excuse a missing report."""
_RUN_TABLES: Final = frozenset({"open_runs", "recent", "results", "delegations"})
"""The tables that the claim and the result of any run change."""


class Plan(msgspec.Struct, frozen=True, kw_only=True):
    """The commands to propose, in order, and the latest time for the next plan."""

    commands: tuple[Command, ...]
    wake_at: datetime
    failures: dict[str, str] = {}
    """Why a job's ticks cannot be computed, by job id."""
    node_waits: NodeWaits = NodeWaits()
    """For the next plan; see `PlannerInput`."""


def plan(state: ClusterState, facts: PlannerInput, limits: PlannerTimeouts) -> Plan:
    """Decide everything that can be decided now.

    Corrections of next scheduled times, of pauses and of runs without a usable node change what
    the other decisions read. They end the plan early, and the next plan follows at once.
    """
    if facts.knows_time and (command := reschedule(state, facts, limits.batch)):
        return Plan(commands=(command,), wake_at=facts.now)
    if corrections := correct_next_times(state, facts, limits.batch):
        return _ended_early(facts, corrections)
    ends, next_end = due_ends(state, facts)
    if ends:
        return _ended_early(facts, ends)
    unreachable = _unreachable(state, facts, limits)
    commands: list[Command] = list(_mark_nodes(state, facts, unreachable))
    if unpin := unpin_runs(state, facts, unreachable, limits.batch):  # before they count as missed
        return _ended_early(facts, *commands, unpin)
    placer = Placer(state, facts, unreachable)
    horizon = _horizon(state, placer, facts.now, limits)
    lateness = Lateness(
        now=facts.now,
        after=timedelta(seconds=limits.late_after_seconds),
        led_since=facts.led_since,
        passed_over=facts.passed_over,
    )
    catch_ups = HostCatchUps(state, facts, placer)
    # Stranded runs and superseded catch-up runs move or end before they block newer runs.
    if stranded := StrandedRuns(state, facts, placer).commands(limits.batch):
        return _ended_early(facts, *commands, *stranded)
    if superseded := catch_ups.ends(lateness, facts.now + horizon, limits):
        return _ended_early(facts, *commands, *superseded)

    # The runs that exist get locks and nodes before new ones do.
    locks = LockQueue(state)
    deferrals = Deferrals(state, facts, placer)
    commands += deferrals.commands()  # first: an assignment of a run that it skips has no effect
    pending = PendingRuns(state, facts, limits, placer=placer, locks=locks, unreachable=unreachable)
    commands += pending.commands()
    wakes = [facts.now + timedelta(seconds=limits.idle_seconds), pending.wake_at, deferrals.wake_at]
    failures: dict[str, str] = {}
    if facts.knows_time:
        selected = select_ticks(
            state,
            placer,
            locks,
            lateness=lateness,
            horizon=horizon,
            limits=limits,
            postponed=facts.postponed,
        )
        due = decide_due(state, placer, locks, deferrals, ticks=selected.ticks, lateness=lateness)
        if due.jobs:
            commands.append(DecideTicks(at=facts.now, by=facts.by, term=facts.term, jobs=due.jobs))
        if selected.wake_at != facts.now:  # otherwise more ticks are due, and they come first
            commands += catch_ups.decisions(facts.now + horizon, limits.records)
        waits = decide_waits(state, facts, limits.batch)
        commands += waits.commands
        commands += _expire_reports(state, facts, limits.records)
        wakes += [selected.wake_at, waits.wake_at, next_end]
        failures = selected.failures | due.failures | waits.failures
    commands += deregistrations(state, facts)
    if not commands:
        commands = _record_backlog(state, facts, limits.records)
    return Plan(
        commands=tuple(commands),
        wake_at=min(filter(None, wakes)),
        failures=failures,
        node_waits=pending.node_waits,
    )


def _ended_early(facts: PlannerInput, *commands: Command) -> Plan:
    """Return a plan that has read no queue, and that the next one follows at once."""
    return Plan(commands=commands, wake_at=facts.now, node_waits=facts.node_waits)


class IdlePlan:
    """Tells whether a plan without commands still stands, from what has changed in the state.

    It stands only if runs were claimed or have ended, and nothing can have waited for them.
    """

    def __init__(self, state: ClusterState, wake_at: datetime) -> None:
        self._state = state
        self._due_soon = wake_at + LARGE_BURST_HORIZON
        self._tables = [it for name, it in state.tables().items() if name not in _RUN_TABLES]
        self._basis = self._current_basis()
        self._changes = state.queues.changes = list[Run]()

    def stands(self, state: ClusterState) -> bool:
        """Check the changes since the previous call."""
        stands = (
            state.queues.changes is self._changes  # not after a snapshot was restored
            and self._basis == self._current_basis()
            and not any(map(self._matters, self._changes))
        )
        self._changes.clear()
        return stands

    def close(self) -> None:
        self._state.queues.changes = None

    def _current_basis(self) -> object:
        return self._state.paused, self._state.level, [it.digest for it in self._tables]

    def _matters(self, run: Run) -> bool:
        """Whether this form of a run, from before or after a change, can affect a decision."""
        if run.is_unreported:
            return False
        state = self._state
        job = state.jobs.get(run.job_id)
        node = state.nodes.get(run.node or "")
        if job is None or node is None or not node.up or run.locks or run.group:
            return True
        if node.max_runs or state.label_limits or BACKLOG.of(state):
            return True
        if job.id in MISSED_TIMES.of(state) or (job.next_due and job.next_due <= self._due_soon):
            return True
        return state.has_run(job.id, lambda it: it.is_withdrawable)


def _expire_reports(state: ClusterState, facts: PlannerInput, limit: int) -> list[Command]:
    if facts.led_since and facts.now - facts.led_since < REPORT_WITHIN:
        return []  # no node could report without a leader
    names = sorted({it.delegated_to for it in islice(overdue_runs(state, facts.now), limit)})
    if not names:
        return []
    offsets = ((it, -facts.offsets_ms.get(it, 0) // 1000) for it in names)
    behind = {name: min(seconds, _BEHIND_SECONDS_MAX) for name, seconds in offsets if seconds > 0}
    return [
        ExpireReports(
            at=facts.now, by=facts.by, term=facts.term, limit=limit, behind_seconds=behind
        )
    ]


def _record_backlog(state: ClusterState, facts: PlannerInput, limit: int) -> list[Command]:
    """Use an idle round to write the records of times that were missed during an outage."""
    if BACKLOG.of(state) and facts.knows_time and _has_time(state, facts.now):
        return [RecordBacklog(at=facts.now, by=facts.by, term=facts.term, limit=limit)]
    return []


def _has_time(state: ClusterState, now: datetime) -> bool:
    """Whether to write old records. While a burst of runs starts, they get one second in ten."""
    since = now - timedelta(minutes=1)
    starting = (it for it in state.open_runs.values() if it.assigned_at and it.assigned_at > since)
    return now.second % 10 == 0 or not any(islice(starting, _MANY_STARTS - 1, None))


def _horizon(
    state: ClusterState, placer: Placer, now: datetime, limits: PlannerTimeouts
) -> timedelta:
    """Return how far ahead to decide: further before a burst, which takes longer to commit."""
    next_plan = now + timedelta(seconds=limits.idle_seconds)
    if state.count_due(now, next_plan + LARGE_BURST_HORIZON) > LARGE_BURST_JOBS:
        return LARGE_BURST_HORIZON
    soon, _ = state.due_jobs(now + timedelta(seconds=BURST_LOOKAHEAD_SECONDS), BURST_RUNS + 1)
    runs = sum(len(placer.matching(job)) if job.spec.target.every_node else 1 for job in soon)
    earlier_seconds = BURST_EXTRA_SECONDS if runs > BURST_RUNS else 0
    horizon = timedelta(seconds=limits.horizon_seconds + earlier_seconds)
    if len(state.open_runs) > BURST_RUNS:  # the rest of a burst follows its first batches at once
        (newest,) = state.open_runs.newest(1)
        if is_scheduled(newest) and horizon < newest.nominal_time - now <= LARGE_BURST_HORIZON:
            return newest.nominal_time - now
    return horizon


def assign_along(
    state: ClusterState, request: TriggerRun, facts: PlannerInput, limits: PlannerTimeouts
) -> tuple[Command, ...]:
    """Assign a run that is about to be committed, if it has nothing else to wait for.

    The run is also claimed if its node has just responded. If that node dies before starting the
    script, the run is lost, as if the node had died during the script.
    """
    job = state.jobs.get(request.job_id)
    is_repeated = state.run(request.run_id) is not None
    if job is None or is_repeated or not _needs_only_a_node(state, job, request):
        return ()
    placer = Placer(state, facts, _unreachable(state, facts, limits))
    placed = placer.place(job, request.run_id, target=request.node)
    if not isinstance(placed, Placed):
        return ()
    node = placed.node
    run_id = request.run_id
    assignment = Assignment(run_id=run_id, attempt=1, node=node, replicas=placed.replicas)
    assign = AssignRuns(at=facts.now, by=facts.by, term=facts.term, assignments=(assignment,))
    if node not in facts.answering or _may_overlap_lost_run(state, job):
        return (assign,)
    claims = (Claim(run_id=run_id, attempt=1),)
    return assign, ClaimRuns(at=facts.now, by=facts.by, node=node, claims=claims)


def _needs_only_a_node(state: ClusterState, job: Job, request: TriggerRun) -> bool:
    """Whether the request creates one run, which can start as soon as it has a node."""
    spec = job.spec
    if request.run_at is not None or spec.locks or spec.wait_for or spec.approver != "none":
        return False
    creates_several = spec.has_groups or (spec.target.every_node and not request.node)
    if creates_several:
        return False
    return spec.overlap == "allow" or not state.count_runs(job.id)


def _may_overlap_lost_run(state: ClusterState, job: Job) -> bool:
    """Whether a lost run may still be running. Only its node knows, and would wait for it."""
    return job.spec.overlap != "allow" and any(run.job_id == job.id for run in state.lost.values())


def _unreachable(
    state: ClusterState, facts: PlannerInput, limits: PlannerTimeouts
) -> frozenset[str]:
    """Return the nodes that are down. An ephemeral worker stays down until this leader hears from it."""
    quiet = (node for name in facts.quiet if (node := state.nodes.get(name)) is not None)
    still_down = frozenset(node.name for node in quiet if node.ephemeral_seconds and not node.up)
    return still_down.union(
        name
        for name, seconds in facts.silent_seconds.items()
        if seconds > limits.node_timeout_seconds and name != facts.leader
    )


def _mark_nodes(
    state: ClusterState, facts: PlannerInput, unreachable: frozenset[str]
) -> Iterator[MarkNodes]:
    down = tuple(n.name for n in map(state.nodes.get, sorted(unreachable)) if n and n.up)
    # A new leader gives every node time to report. That does not show that a node is back.
    unheard = unreachable | (facts.quiet - {facts.leader})
    up = tuple(
        n.name for n in state.nodes.index.down.values() if not n.joining and n.name not in unheard
    )
    if down or up:
        yield MarkNodes(at=facts.now, by=facts.by, term=facts.term, up=up, down=down)


def early_claims(
    state: ClusterState, command: Command, facts: PlannerInput, ahead: timedelta
) -> list[ClaimRuns]:
    """Return claims for the runs that a command assigns to nodes that just responded.

    This covers the runs that are due within `ahead`. A node's own claim takes two more round trips
    to the leader. Between distant nodes, a job that runs every second cannot afford them.

    `ahead` is at most one second. A run that is claimed for a host that has just failed becomes `lost`.
    """
    claims: dict[str, list[Claim]] = defaultdict(list)
    for job, run_id, node in _due_assignments(state, command, until=command.at + ahead):
        if node in facts.answering and not _may_still_run(state, job, node):
            claims[node].append(Claim(run_id=run_id, attempt=1))
    return [
        ClaimRuns(at=command.at, by=command.by, node=node, claims=tuple(of_node))
        for node, of_node in claims.items()
    ]


def _due_assignments(
    state: ClusterState, command: Command, *, until: datetime
) -> Iterator[tuple[Job, str, str]]:
    """Yield the job, run id and node of each first attempt of a scheduled run that is due by then."""
    if isinstance(command, DecideTicks):
        for batch in command.jobs:
            job = state.jobs.get(batch.job_id)
            for decision in batch.decisions:
                if job and decision.node and decision.due_at <= until:
                    yield job, decision.run_id, decision.node
    elif isinstance(command, AssignRuns):
        for assignment in command.assignments:
            run = state.open_runs.get(assignment.run_id)
            if run is None or not run.is_queued or run.attempt > 1 or run.due_at > until:
                continue
            # Never a run with `wait_for`, whose node must check its files first.
            if is_scheduled(run) and (job := state.jobs.get(run.job_id)):
                yield job, run.id, assignment.node


def _may_still_run(state: ClusterState, job: Job, node: str) -> bool:
    """Whether the node has a lost run that the new one may have to wait for. Only the node knows."""
    lost = (run for run in state.lost.values() if run.node == node)
    return any(run.job_id == job.id or bool(run.locks and job.spec.locks) for run in lost)
