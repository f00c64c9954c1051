"""Scheduler loop: reads the clock, calls the planner, proposes its commands and sleeps.

It does not assume that it is still the leader: each decision carries the Raft term, and the state
machine rejects those from an older term.
"""

import asyncio
import contextlib
import logging
from collections import deque
from collections.abc import Mapping, Sequence
from datetime import datetime, timedelta

import msgspec

from croncord.clock.cluster import ClusterClock
from croncord.domain.feature_level import needed_level
from croncord.errors import CronCordError, NoLeader
from croncord.node.peers.node_reports import NodeReports
from croncord.scheduler.node_waits import NodeWaits
from croncord.scheduler.planner import IdlePlan, Plan, assign_along, early_claims, plan
from croncord.scheduler.planner_input import PlannerInput, PlannerTimeouts
from croncord.scheduler.zone_keeper import ZoneKeeper
from croncord.state.cluster.clock import RescheduleJobs
from croncord.state.cluster.feature_level import NeedsUpgrade
from croncord.state.cluster.nodes import PutNode
from croncord.state.cluster.worker_orders import members_of
from croncord.state.command import Command, LeaderCommand
from croncord.state.port import Replica, ReplicaStatus, no_follow_ups
from croncord.state.runs.endings import CASCADE_MAX, workflows_at_limit
from croncord.state.runs.manual import TriggerRun
from croncord.state.runs.results import ConcludeRuns
from croncord.state.runs.scheduling import AssignRuns, DecideTicks
from croncord.state.state import Outcome

log = logging.getLogger(__name__)

RETRY_SECONDS = 0.2
FIRST_REPORTS_SECONDS = 0.25
"""Maximum time that a new leader waits for reports from half of the other members."""
POSTPONE_SECONDS = 5.0
"""Maximum time that a job is left out of plans after scheduling it has failed."""
SLOW_COMMIT_SECONDS = 0.1
"""If all recent commits took this long, the leader claims urgent runs together with their assignment."""
OWN_CLAIM_COMMITS = 4
"""A run is urgent if it is due within this many commit times. From an assignment until its node
learns that its own claim is committed, seven messages travel one after the other; a commit has two."""
LIVENESS_SECONDS = 1.0
"""Minimum interval between two passes over all nodes."""
RECHECK_SECONDS = 60.0
"""After its clock was set back, the leader keeps looking for future times. Other nodes notice the
correction later, and date their commands by the old clock until then."""
SLOW_PLAN_SECONDS = 0.005
PAUSE_SECONDS_MAX = 0.1
"""After a slow plan without commands, the loop pauses for three times as long, up to this limit."""

_BATCH_FIELDS = {DecideTicks: "jobs", AssignRuns: "assignments", ConcludeRuns: "conclusions"}
"""Commands that carry independent decisions, and the field that holds them."""


class Dispatcher:
    """The scheduler loop. Runs on every member, but schedules only on the leader."""

    def __init__(
        self,
        *,
        name: str,
        replica: Replica,
        clock: ClusterClock,
        node_reports: NodeReports,
        limits: PlannerTimeouts | None = None,
        zones: ZoneKeeper | None = None,
    ) -> None:
        self._zones = zones
        self._name = name
        self._replica = replica
        self._clock = clock
        self._node_reports = node_reports
        self._limits = limits or PlannerTimeouts()
        self._wakeup = asyncio.Event()
        self._term = 0
        """The last term for which the wait for initial node reports has completed."""
        self._elected_at = 0.0
        """Monotonic time."""
        self._elected_boottime = 0.0
        self._clock_checked_for: tuple[int, int, int] | None = None
        """The (term, feature level, backward jump count) at the last check for a backward clock
        jump."""
        self._set_back_at: datetime | None = None
        """When the current clock check began, also if an election caused it; None without one."""
        self._times_set_back = 0
        self._rechecks_until = 0.0
        self._postponed: frozenset[str] = frozenset()
        self._postponed_until = 0.0
        self._node_waits = NodeWaits()
        self._commit_seconds = deque([0.0], maxlen=3)
        self._plan_seconds = 0.0
        self._idle: IdlePlan | None = None
        """Set while the last plan had no commands, and only commands have arrived since."""
        self._suspects: frozenset[str] = frozenset()
        """The nodes that are down, or can be quiet before the next pass over all nodes."""
        self._suspects_until = 0.0
        self._suspects_basis: object = None

    async def run(self) -> None:
        """Run the scheduler loop until cancelled."""
        unsubscribe = self._replica.subscribe(self._on_applied)
        unwatch = self._replica.on_status_change(lambda _: self._replan())
        self._replica.set_follow_up_planner(self._assign_along)
        try:
            while True:
                await self._round()
        finally:
            self._drop_idle_plan()
            unsubscribe()
            unwatch()
            self._replica.set_follow_up_planner(no_follow_ups)

    def report_arrived(self) -> None:
        """Wake the loop if a node's report can change a decision before the next regular plan."""
        state = self._replica.state
        is_new_leader = self._term != self._replica.status().term
        is_awaited = state.nodes.index.down or state.queues.runs or state.held_by_leader
        is_at_risk = state.open_runs and (self._suspects or self._node_reports.index.pressed)
        if is_new_leader or is_awaited or is_at_risk:
            self._replan()

    def _replan(self) -> None:
        self._drop_idle_plan()
        self._wakeup.set()

    def _drop_idle_plan(self) -> None:
        if self._idle is not None:
            self._idle.close()
            self._idle = None

    async def _round(self) -> None:
        self._drop_idle_plan()
        self._wakeup.clear()
        status = self._replica.status()
        if status.role != "leader":
            await self._wakeup.wait()
            return
        try:
            wait_seconds = await self._decide(status)
        except CronCordError as error:
            # No quorum, or an unknown outcome. Nothing is lost: the next round plans from the
            # state.
            log.warning("scheduling failed: %s", error, extra={"action": "decide_failed"})
            wait_seconds = RETRY_SECONDS
        with contextlib.suppress(TimeoutError):
            # Not wait_for: before Python 3.12 it loses a cancellation that coincides with the
            # event.
            async with asyncio.timeout(max(0.0, wait_seconds)):
                await self._wait_for_change()

    async def _wait_for_change(self) -> None:
        if self._idle is not None and self._plan_seconds > SLOW_PLAN_SECONDS:
            await asyncio.sleep(min(3 * self._plan_seconds, PAUSE_SECONDS_MAX))
        await self._wakeup.wait()
        while self._idle is not None and self._idle.stands(self._replica.state):
            self._wakeup.clear()
            await self._wakeup.wait()

    async def _decide(self, status: ReplicaStatus) -> float:
        """Plan and propose all current decisions. Return the seconds until the next round."""
        if self._term != status.term:
            await self._begin_term(status.term)
        state = self._replica.state
        occasion = (status.term, state.level, self._clock.times_set_back)
        self._begin_clock_check(occasion)
        if self._clock.monotonic() >= self._postponed_until:
            self._postponed = frozenset()
        facts = self._facts(status)
        decided = self._plan(facts)
        self._node_waits = decided.node_waits
        if self._is_clock_check_done(facts, decided):
            self._clock_checked_for = occasion
            self._set_back_at = None
        self._postpone(decided.failures)
        accepted = [await self._propose_and_claim(command, status) for command in decided.commands]
        if any(accepted) or self._postponed != facts.postponed:
            return 0.0  # the next plan has another state, or leaves out the jobs that failed
        if decided.commands:  # all were rejected
            return RETRY_SECONDS
        if facts.set_back_at is None:  # otherwise any claim or result can have a future time
            self._idle = IdlePlan(state, decided.wake_at)
        return (decided.wake_at - self._clock.now()).total_seconds()

    async def _begin_term(self, term: int) -> None:
        """Wait for what a new leader's first plan needs: the state, time zones and node reports."""
        self._node_waits = NodeWaits()
        self._elected_at = self._clock.monotonic()
        self._elected_boottime = self._clock.machine.boottime()
        await self._replica.barrier()
        if self._zones is not None:
            await self._zones.share_first()
        await self._wait_for_reports()
        self._term = term

    def _begin_clock_check(self, occasion: tuple[int, int, int]) -> None:
        """Let the plans look for times that a wrong clock has left in the future.

        They do so after an election, a rise of the feature level, or a backward clock jump.
        """
        if self._times_set_back != self._clock.times_set_back:
            self._times_set_back = self._clock.times_set_back
            self._set_back_at = None
            self._rechecks_until = self._clock.monotonic() + RECHECK_SECONDS
        if occasion != self._clock_checked_for and self._set_back_at is None:
            self._set_back_at = self._clock.now()

    def _is_clock_check_done(self, facts: PlannerInput, decided: Plan) -> bool:
        """Whether a plan with a trusted clock found no future times, and no recheck is due."""
        if not facts.knows_time or self._clock.monotonic() < self._rechecks_until:
            return False
        return not any(isinstance(it, RescheduleJobs) for it in decided.commands)

    def _plan(self, facts: PlannerInput) -> Plan:
        began = self._clock.monotonic()
        decided = plan(self._replica.state, facts, self._limits)
        self._plan_seconds = self._clock.monotonic() - began
        return decided

    async def _propose_and_claim(self, command: Command, status: ReplicaStatus) -> bool:
        """Propose a command; if commits are slow, add its claims to the same Raft round."""
        began = self._clock.monotonic()
        claims: Sequence[Command] = ()
        if (commit_seconds := min(self._commit_seconds)) >= SLOW_COMMIT_SECONDS:
            seconds = min(OWN_CLAIM_COMMITS * commit_seconds, self._limits.horizon_seconds)
            facts = self._facts_for_claims(status)
            claims = early_claims(self._replica.state, command, facts, timedelta(seconds=seconds))
        if claims:
            is_accepted, *_ = await asyncio.gather(*map(self._propose, (command, *claims)))
        else:
            is_accepted = await self._propose(command)
        self._commit_seconds.append(self._clock.monotonic() - began)
        return is_accepted

    async def _propose(self, command: Command) -> bool:
        """Propose a command or its supported parts. Return whether any was accepted.

        A rejection affects only this command. Raises if nothing can be committed.
        """
        try:
            outcome = await self._replica.propose(command)
        except NeedsUpgrade as error:
            rest = self._without_unsupported(command, error.message)
            return rest is not None and await self._propose(rest)
        if outcome.refusal is not None and outcome.refusal.code == "stale_term":
            raise NoLeader(outcome.refusal.message)
        return outcome.refusal is None

    def _without_unsupported(self, command: Command, cause: str) -> Command | None:
        """Drop the decisions that need a higher feature level; None if none remain."""
        field = _BATCH_FIELDS.get(type(command), "")
        level = self._replica.state.level
        parts = getattr(command, field, ())
        known = tuple(part for part in parts if needed_level(part) <= level)
        if isinstance(command, DecideTicks):
            self._postpone({it.job_id: cause for it in command.jobs if needed_level(it) > level})
        else:
            kind = type(command).__name__
            log.warning("could not commit %s: %s", kind, cause, extra={"action": "decide_failed"})
        if not 0 < len(known) < len(parts):
            return None
        return msgspec.structs.replace(command, **{field: known})

    def _postpone(self, causes: Mapping[str, str]) -> None:
        """Leave these jobs out of the next plans. The health check reports them as overdue."""
        if not causes:
            return
        if not self._postponed:
            self._postponed_until = self._clock.monotonic() + POSTPONE_SECONDS
        self._postponed |= frozenset(causes)
        job_id, cause = next(iter(causes.items()))
        job = self._replica.state.jobs.get(job_id)
        more = f" and {len(causes) - 1} more" if len(causes) > 1 else ""
        log.warning(
            "could not schedule the runs of job %s%s: %s",
            job.name if job else job_id,
            more,
            cause,
            extra={"action": "decide_failed"},
        )

    def _maybe_silent(self) -> list[str]:
        """Return the nodes whose liveness a plan must check. The others have reported recently."""
        state = self._replica.state
        now = self._clock.monotonic()
        limits = self._limits
        basis = self._elected_at, state.nodes.digest
        if now >= self._suspects_until or basis != self._suspects_basis:
            names = {*state.nodes, *state.nodes_with_runs()}
            self._node_reports.forget_others(names)
            after = min(limits.quiet_after_seconds, limits.node_timeout_seconds) - LIVENESS_SECONDS
            quiet = self._node_reports.quiet([*names], since=self._elected_at, after=after)
            self._suspects = quiet.union(state.nodes.index.down)
            self._suspects_until = now + LIVENESS_SECONDS
            self._suspects_basis = basis
        return sorted(self._suspects)

    def _facts(self, status: ReplicaStatus) -> PlannerInput:
        names = self._maybe_silent()
        now = self._clock.now()
        reported = self._node_reports.index
        led_for = self._clock.machine.boottime() - self._elected_boottime
        return PlannerInput(
            now=now,
            term=status.term,
            leader=self._name,
            silent_seconds=self._node_reports.silent_seconds(names, since=self._elected_at),
            quiet=self._quiet(names),
            offsets_ms=reported.offsets_ms,
            pressed=reported.pressed,
            with_disk_problems=reported.with_disk_problems,
            users=reported.users,
            faults=reported.faults,
            off_periods=reported.off_periods,
            holding_cpu=reported.holding_cpu,
            scripts=self._node_reports.scripts(),
            members_of_workers=reported.members_of_workers,
            led_since=now - timedelta(seconds=led_for),
            passed_over=self._clock.passed_over,
            set_back_at=self._set_back_at,
            knows_time=self._clock.is_settled,
            postponed=self._postponed,
            node_waits=self._node_waits,
        )

    def _assign_along(self, request: TriggerRun) -> tuple[Command, ...]:
        """Return the commands that assign a manual run in the same commit that creates it."""
        status = self._replica.status()
        if status.role != "leader" or status.term != self._term:
            return ()
        facts = self._facts_for_claims(status)
        return assign_along(self._replica.state, request, facts, self._limits)

    def _facts_for_claims(self, status: ReplicaStatus) -> PlannerInput:
        facts = self._facts(status)
        # The last report of a quiet node may be from before its reboot.
        ready = self._node_reports.index.caught_up
        answering = frozenset(it for it in self._replica.answering() - facts.quiet if it in ready)
        return msgspec.structs.replace(facts, answering=answering)

    async def _wait_for_reports(self) -> None:
        """Wait briefly for node reports, so that a dead former leader gets no runs."""
        others = {*members_of(self._replica.state)} - {self._name}
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(FIRST_REPORTS_SECONDS):
                while len(self._quiet(sorted(others))) > len(others) // 2:
                    self._wakeup.clear()
                    await self._wakeup.wait()

    def _quiet(self, names: Sequence[str]) -> frozenset[str]:
        after = self._limits.quiet_after_seconds
        return self._node_reports.quiet(names, since=self._elected_at, after=after)

    def _on_applied(self, _index: int, command: Command, outcome: Outcome) -> None:
        if isinstance(command, PutNode) and outcome.refusal is None:
            self._node_reports.record_registration(command.node.name)
            self._replan()
        if not isinstance(command, LeaderCommand):
            self._wakeup.set()
        for flow_id in workflows_at_limit(outcome.rows):
            log.warning(
                "one result has ended %d steps of workflow run %s, which is the limit, so later steps "
                'may be missing. Reduce its paths with after_mode = "all".',
                CASCADE_MAX,
                flow_id,
            )
