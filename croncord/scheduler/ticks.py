"""Decides whether each due tick starts, is queued, is skipped or is missed. Pure.

Rules apply in this order: job pause, cluster pause, calendars, misfire policy, concurrency policy,
locks, node availability.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from datetime import date, datetime, timedelta
from enum import Enum, auto
from itertools import count
from typing import NamedTuple

import msgspec

from croncord.domain.jobs.after_end import after_end_delay
from croncord.domain.jobs.scheduled_times import due_at, with_omission
from croncord.domain.jobs.timetable import Timetable
from croncord.domain.model import Job
from croncord.domain.node_model import Node
from croncord.domain.runs.business_date import date_for_command
from croncord.domain.runs.deferral import Skip, is_scheduled, true_cause
from croncord.domain.runs.gates import GATES, Gates, Source, gates_of, outside_dates, stopping_pause
from croncord.domain.runs.lifecycle import Reason, RunState, Trigger
from croncord.domain.runs.placement import overlap_scope
from croncord.domain.runs.record import Run, tick_run_id
from croncord.domain.runs.start_window import catch_up_host
from croncord.domain.runs.wait import WAITING_MAX
from croncord.errors import ScheduleError
from croncord.scheduler.deferral import DEFERRED_MAX, Deferrals, without_node
from croncord.scheduler.due_ticks import TICKS_PER_JOB, DueTicks
from croncord.scheduler.lock_queue import LockQueue
from croncord.scheduler.misfire import (
    Lateness,
    is_paced,
    starts,
    waits_for_its_turn,
)
from croncord.scheduler.obstacles import Obstacle
from croncord.scheduler.placement import Placed, Placer
from croncord.scheduler.rescheduling import resumption
from croncord.scheduler.waits import takes_next_file
from croncord.scheduler.zone_updates import postponement
from croncord.state.business_days import calendar_revision
from croncord.state.runs.backlog import as_ranges
from croncord.state.runs.scheduling import Decision, JobDecisions
from croncord.state.runs.starting import is_queue_full
from croncord.state.state import ClusterState
from croncord.state.waiting.progress import is_wait_limit_reached

_CLAIMED_WITHIN = timedelta(seconds=0.5)
_QUEUE_LIMITS = {"queue_one": 1, "queue_all": 100, "replace": TICKS_PER_JOB}
"""Maximum queued runs by policy. A replacing run is queued until the replaced run has ended."""


class _Turn(Enum):
    """What the concurrency policy says about a new run."""

    START = auto()
    QUEUE = auto()
    OVERLAP = auto()
    QUEUE_FULL = auto()


_SKIP_REASONS = {_Turn.OVERLAP: Reason.OVERLAP, _Turn.QUEUE_FULL: Reason.QUEUE_FULL}


class _Queued(NamedTuple):
    """Why a new run gets no node yet."""

    reason: Reason | None = None
    detail: str = ""
    is_deferred: bool = False


class DueDecisions(msgspec.Struct, frozen=True, kw_only=True):
    """Decisions for a DecideTicks command."""

    jobs: tuple[JobDecisions, ...]
    failures: dict[str, str]
    """Why a job's ticks cannot be decided, by job id."""


def decide_due(
    state: ClusterState,
    placer: Placer,
    locks: LockQueue,
    deferrals: Deferrals,
    *,
    ticks: Iterable[DueTicks],
    lateness: Lateness,
) -> DueDecisions:
    """Decide the ticks that `select_ticks` has chosen. Earlier ones get locks and nodes first."""
    decided: list[JobDecisions] = []
    failures: dict[str, str] = {}
    for due in sorted(ticks, key=lambda it: (it.timetable.job.next_due, it.timetable.job.id)):
        timetable = due.timetable
        of_job = _JobTicks(state, placer, locks, deferrals, timetable=timetable, lateness=lateness)
        try:
            # After a change of the clock or of time zone rules, the job may not be due after all.
            correction = resumption(state, timetable, lateness) or postponement(state, timetable)
            decided.append(correction or of_job.decide(due))
        except ScheduleError as error:  # such as a calendar's time zone that only other nodes know
            failures[timetable.job.id] = error.message
    return DueDecisions(jobs=tuple(decided), failures=failures)


class _JobTicks:
    """Decides the ticks of one job in order, counting the runs that it creates."""

    def __init__(
        self,
        state: ClusterState,
        placer: Placer,
        locks: LockQueue,
        deferrals: Deferrals,
        *,
        timetable: Timetable,
        lateness: Lateness,
    ) -> None:
        self._state = state
        self._placer = placer
        self._locks = locks
        self._deferrals = deferrals
        self._job = job = timetable.job
        self._timetable = timetable
        self._lateness = lateness
        # The next five are by the scope of the concurrency policy: a node, or "" for the job.
        self._assigned = Counter[str]()
        self._queued = Counter[str]()
        self._queued_scheduled = Counter[str]()
        """The queued first attempts of scheduled runs, of which only one may wait for a lock."""
        self._blocking_run: dict[str, str] = {}
        """The ID of the run that the record of a queued or skipped run names."""
        self._earlier: dict[str, list[Run]] = defaultdict(list)
        """The active runs from before this batch."""
        runs = list(_one_for_each_group(state, job))
        for run in runs:
            if self._blocks_new_runs(run):
                self._count_earlier(run)
        self._triggers = count()
        """Counts the ticks of this batch toward the limit of a job with `wait_for`."""
        self._catch_up_starts = starts(job.spec.misfire, lateness, runs)

    def _blocks_new_runs(self, run: Run) -> bool:
        """Whether the concurrency policy counts an existing run against the job's next ones."""
        if run.trigger is Trigger.BACKFILL:  # a backfill has its own limit
            return False
        if run.is_later:  # a run that is requested for tomorrow does not block today's
            return False
        if self._placer.is_passed_over(run, self._job):
            return False
        return run.has_node or not is_paced(run, self._lateness)

    def _count_earlier(self, run: Run) -> None:
        scope = overlap_scope(self._job.spec.target, run.target)
        self._blocking_run[scope] = run.id
        if run.has_node:
            self._assigned[scope] += 1
            self._earlier[scope].append(run)
        elif run.is_queued:
            self._queued[scope] += 1
            self._earlier[scope].append(run)
            if run.attempt == 1 and gates_of(run).locks == "one_waits":
                self._queued_scheduled[scope] += 1

    def decide(self, batch: DueTicks) -> JobDecisions:
        job = self._job
        due = job.next_due
        next_due = batch.next_due
        assert due is not None, "only jobs with a next tick are due"
        decisions = [
            msgspec.structs.replace(made, earlier=as_ranges(earlier)) if earlier else made
            for tick, earlier in batch.ticks.items()
            for made in self._decide_tick(tick, batch.caught_up)
        ]
        if due not in batch.ticks:  # the job has missed more runs than its history retains
            detail = with_omission(decisions[0].detail, due)
            decisions[0] = msgspec.structs.replace(decisions[0], detail=detail)
        if after_end_delay(job.spec) and not self._is_open(due):
            # A blackout skips one run of an `@after-end` job, which continues afterward.
            blocked_at = max(due, self._lateness.now)
            next_due = self._timetable.first_allowed(blocked_at)
        return JobDecisions(
            job_id=job.id,
            job_version=job.version,
            due=due,
            next_due=next_due,
            calendar_revision=calendar_revision(self._state, job.spec),
            decisions=tuple(decisions),
        )

    def _business_date(self, tick: datetime) -> date | None:
        as_of = self._timetable.schedule.rules_as_of(tick)
        return date_for_command(self._job.spec, tick, as_of)

    def _is_open(self, tick: datetime) -> bool:
        return self._timetable.allows(tick)

    def _decide_tick(self, tick: datetime, caught_up: frozenset[datetime]) -> Iterator[Decision]:
        late = self._lateness.is_late(tick)
        # If catch-up runs take turns, a tick that is due now joins them instead of being skipped.
        joins_catch_up = bool(caught_up) and waits_for_its_turn(self._job, is_late=True)
        trigger = Trigger.CATCH_UP if late or joins_catch_up else Trigger.SCHEDULE
        if cause := skip_cause(self._state, self._job, GATES[Source.SCHEDULE], tick):
            yield self._final(tick, RunState.SKIPPED, cause[0], Trigger.SCHEDULE, detail=cause[1])
        elif late and tick not in caught_up:
            reason, detail = self._lateness.reason(tick)
            if self._job.moved and tick in self._job.moved.overdue:
                reason = Reason.LATE
                detail = "a change of business days moved it into the past"
            yield self._final(tick, RunState.MISSED, reason, Trigger.SCHEDULE, detail=detail)
        elif self._has_too_many_waiting():
            detail = f"the job already has {WAITING_MAX} waiting runs"
            yield self._final(tick, RunState.SKIPPED, Reason.QUEUE_FULL, trigger, detail=detail)
        elif self._job.spec.has_groups:
            yield self._decide_group(tick, trigger)
        elif self._job.spec.target.every_node:
            yield from self._decide_every_node(tick)
        else:
            yield self._launch(tick, trigger, target="", shard=(0, 1))

    def _decide_group(self, tick: datetime, trigger: Trigger) -> Decision:
        """Decide one run without a node. The state turns it into the members of a group."""
        job = self._job
        starts_at = self._start_time(tick)
        run = tick_run_id(job, tick, "")
        is_late = trigger is Trigger.CATCH_UP
        if not job.spec.wait_for:  # otherwise it queues after the wait
            turn = self._turn("", is_late=is_late)
            if turn in _SKIP_REASONS:
                skip = self._group_skip(_SKIP_REASONS[turn])
                return self._final(tick, skip.state, skip.reason, trigger, detail=skip.detail)
            is_first = not self._assigned[""] + self._queued[""]
            (self._assigned if is_first else self._queued)[""] += 1
            self._blocking_run.setdefault("", run)
        return self._pending(tick, starts_at, trigger, _Queued(), target="", shard=(0, 1))

    def _group_skip(self, reason: Reason) -> Skip:
        is_idle = not self._state.runs_with_node(self._job.id)
        if is_idle and (obstacle := self._placer.obstacle_for(self._job)):
            return without_node(obstacle)
        return Skip(reason, f"the group of run {self._blocking_run['']} was still active")

    def _obstacle_text(self, target: str) -> str:
        obstacle = self._placer.obstacle_for(self._job, target)
        return obstacle.text if obstacle else ""

    def _has_too_many_waiting(self) -> bool:
        """Count one more trigger, and check the limits of a job with `wait_for`."""
        state = self._state
        job = self._job
        is_reached = is_wait_limit_reached(state, job, planned=next(self._triggers))
        return is_reached or (bool(job.spec.wait_for) and is_queue_full(state, job))

    def _decide_every_node(self, tick: datetime) -> Iterator[Decision]:
        placer = self._placer
        present = [it for it in placer.matching(self._job) if not placer.is_leaving(it)]
        nodes = [it for it in present if not self._has_stalled(it)] or present
        if not nodes:
            detail = self._obstacle_text("")
            yield self._final(
                tick, RunState.MISSED, Reason.NO_TARGET, Trigger.EVERY_NODE, detail=detail
            )
            return
        unable = {it.name: it for it in placer.unable(self._job) if not placer.is_leaving(it)}
        nodes = sorted([*nodes, *unable.values()], key=lambda it: it.name)
        for index, node in enumerate(nodes):
            shard = (index, len(nodes))
            if node.name not in unable and (placer.is_up(node, self._job) or self._awaits(node)):
                yield self._launch(tick, Trigger.EVERY_NODE, target=node.name, shard=shard)
            else:
                yield self._final(
                    tick,
                    RunState.MISSED,
                    Reason.NO_TARGET if node.name in unable else Reason.NODE_DOWN,
                    Trigger.EVERY_NODE,
                    target=node.name,
                    shard=shard,
                    detail=self._obstacle_text(node.name),
                )

    def _awaits(self, node: Node) -> bool:
        """Whether the run of a node that is down is queued, so that a restart does not lose it."""
        state = self._state
        job = self._job
        # These runs would not be in the queue when the grace period ends.
        if job.spec.wait_for or node.name in state.delegations.of_job(job.id):
            return False
        return self._placer.may_be_restarting(node)

    def _has_stalled(self, node: Node) -> bool:
        """Whether an ephemeral worker has not claimed a run, so that the next would be dropped.

        The leader needs a few seconds to notice that a worker is gone.
        """
        if not node.ephemeral_seconds or self._job.spec.overlap in ("allow", "queue_all"):
            return False
        return any(
            run.state is RunState.PENDING
            and run.assigned_at is not None
            and self._lateness.now - max(run.due_at, run.assigned_at) > _CLAIMED_WITHIN
            for run in self._state.runs_of_job(self._job.id, node.name)
        )

    def _launch(
        self, tick: datetime, trigger: Trigger, *, target: str, shard: tuple[int, int]
    ) -> Decision:
        starts_at = self._start_time(tick)
        owners = self._state.delegations.of_job(self._job.id)
        is_delegated = target in owners if target else bool(owners)
        # The concurrency policy is applied by its node, or at its start.
        if is_delegated or self._starts_later(tick, starts_at):
            return self._pending(tick, starts_at, trigger, _Queued(), target=target, shard=shard)
        run = tick_run_id(self._job, tick, target)
        is_late = trigger is Trigger.CATCH_UP or self._lateness.is_late(tick)
        verdict = self._verdict(run, tick, target, is_late=is_late)
        if isinstance(verdict, Skip):
            reason, detail, state = verdict
            return self._final(
                tick, state, reason, trigger, target=target, shard=shard, detail=detail
            )
        if isinstance(verdict, Placed):
            self._locks.grant(run, self._job.spec.locks)
            self._assigned[target] += 1
        else:
            self._queued[target] += 1
            self._queued_scheduled[target] += 1
        self._blocking_run.setdefault(target, run)
        return self._pending(tick, starts_at, trigger, verdict, target=target, shard=shard)

    def _start_time(self, tick: datetime) -> datetime:
        """Return a run's earliest start. A late tick uses up one start of `misfire.per_minute`."""
        starts_at = due_at(self._job, tick)
        if self._lateness.is_late(tick):
            return max(starts_at, next(self._catch_up_starts))
        return starts_at

    def _starts_later(self, tick: datetime, starts_at: datetime) -> bool:
        if self._lateness.is_late(tick) and catch_up_host(self._job.spec):
            return True  # its host may have been off
        awaits_rate = starts_at > self._lateness.now and self._lateness.is_late(tick)
        return awaits_rate or bool(self._job.spec.wait_for) or self._starts_in_blackout(starts_at)

    def _verdict(
        self, run: str, tick: datetime, target: str, *, is_late: bool
    ) -> Placed | _Queued | Skip:
        turn = self._turn(target, is_late=is_late)
        blocker = self._locks.blocker(run, self._job.spec.locks)
        # A backup holds the lock for an hour: one run of a minutely job waits, not sixty.
        if blocker and self._has_lock_waiter(target, turn=turn, is_late=is_late):
            return Skip(Reason.LOCK_HELD, blocker)
        # The previous script is known to have run at this time, or too many runs wait behind it.
        if skip := self._skip(tick, target, turn=turn, is_late=is_late):
            return true_cause(skip, self._earlier[target])
        if turn is not _Turn.START:
            return self._behind_earlier_run(target, turn)
        # Another run holds the lock, or has waited for it longer.
        if blocker:
            self._locks.wait(run, self._job.spec.locks)
            return _Queued(Reason.LOCK_HELD, blocker)
        return self._placement(run, target)

    def _placement(self, run: str, target: str) -> Placed | _Queued:
        # A boot or join run may occupy the node. The next plan applies the policy to the two.
        if not target and any(self._earlier) and self._job.spec.overlap != "allow":
            return _Queued()
        placed = self._placer.place(self._job, run, target=target)
        # Every node is down or full: the run waits until its misfire window ends.
        if isinstance(placed, Reason):
            return _Queued(placed, self._obstacle_text(target))
        return placed

    def _behind_earlier_run(self, target: str, turn: _Turn) -> _Queued | Skip:
        detail = f"run {self._blocking_run[target]} was still active"
        if turn is _Turn.QUEUE:
            return _Queued(detail=detail)
        # The previous script may have ended in time, with its result still on the way.
        if turn is _Turn.OVERLAP:
            reason, detail = self._deferred_for(target) or (None, detail)
            return _Queued(reason, detail, is_deferred=True)
        return Skip(_SKIP_REASONS[turn], detail)

    def _starts_in_blackout(self, starts_at: datetime) -> bool:
        """Whether jitter or a late start moves a run to a time at which it will be held."""
        if not self._timetable.calendars:
            return False
        return not self._is_open(max(starts_at, self._lateness.now))

    def _deferred_for(self, target: str) -> Obstacle | None:
        """Return the obstacle that a deferred run records; see `true_cause`."""
        return self._deferrals.obstacle(self._job, self._earlier[target])

    def _skip(self, tick: datetime, target: str, *, turn: _Turn, is_late: bool) -> Skip | None:
        """Return the skip based on actual script times; None keeps the policy's verdict."""
        job = self._job
        deferrals = self._deferrals
        if turn is _Turn.QUEUE_FULL:
            # The queue has filled because the job's node is down, not because its script is slow.
            if obstacle := deferrals.obstacle(job, self._earlier[target]):
                return without_node(obstacle)
            return self._delay(target) if self._is_queue_delayed(target) else None
        if job.spec.overlap != "skip" or turn is _Turn.QUEUE:
            return None
        # A new leader decides seconds late, after the script that overlapped this tick has ended.
        skip = None if is_late else deferrals.past_skip(job, tick, target)
        if skip is None and turn is _Turn.OVERLAP:
            skip = deferrals.known_skip(job, tick, self._earlier[target])
            # Commits are slower than the schedule, so deferred runs pile up.
            if skip is None and self._queued[target] >= DEFERRED_MAX:
                return self._delay(target)
        return skip

    def _is_queue_delayed(self, target: str) -> bool:
        """Whether scheduled runs have filled the queue behind a run whose script is not running."""
        return self._assigned[target] > 0 and all(
            is_scheduled(run) and run.attempt == 1 and not self._deferrals.script_of(run)
            for run in self._earlier[target]
        )

    def _delay(self, target: str) -> Skip:
        if earlier := self._earlier[target]:
            return self._deferrals.delayed_by(self._job, earlier)
        late_seconds = (
            self._lateness.now - (self._job.next_due or self._lateness.now)
        ).total_seconds()
        detail = f"the leader scheduled run {self._blocking_run[target]} {late_seconds:.1f} s late"
        return Skip(Reason.CLUSTER_DELAY, detail)

    def _has_lock_waiter(self, target: str, *, turn: _Turn, is_late: bool) -> bool:
        """Whether a scheduled run is skipped because an earlier run of the job waits for a lock."""
        spec = self._job.spec
        if turn in _SKIP_REASONS:  # the earlier run has not started, so the lock is the cause
            return not self._assigned[target]
        wants_all = is_late and spec.misfire.policy == "run_all"
        return spec.overlap == "allow" and self._queued_scheduled[target] > 0 and not wants_all

    def _turn(self, target: str, *, is_late: bool) -> _Turn:
        policy = self._job.spec.overlap
        assigned = self._assigned[target]
        queued = self._queued[target]
        if policy == "allow" or not assigned + queued:
            return _Turn.START
        if policy == "skip":
            return _Turn.QUEUE if waits_for_its_turn(self._job, is_late=is_late) else _Turn.OVERLAP
        return _Turn.QUEUE_FULL if queued >= _QUEUE_LIMITS[policy] else _Turn.QUEUE

    def _pending(
        self,
        tick: datetime,
        starts_at: datetime,
        trigger: Trigger,
        verdict: Placed | _Queued,
        *,
        target: str,
        shard: tuple[int, int],
    ) -> Decision:
        on = verdict if isinstance(verdict, Placed) else None
        queued = verdict if isinstance(verdict, _Queued) else _Queued()
        return Decision(
            run_id=tick_run_id(self._job, tick, target),
            nominal_time=tick,
            business_date=self._business_date(tick),
            due_at=starts_at,
            trigger=trigger,
            state=RunState.PENDING,
            reason=queued.reason,
            is_deferred=queued.is_deferred,
            node=on.node if on else None,
            replicas=on.replicas if on else (),
            target=target,
            shard_index=shard[0],
            shard_count=shard[1],
            detail=queued.detail,
            environment=self._timetable.parameter_values(tick),
        )

    def _final(
        self,
        tick: datetime,
        state: RunState,
        reason: Reason,
        trigger: Trigger,
        *,
        target: str = "",
        shard: tuple[int, int] = (0, 1),
        detail: str = "",
    ) -> Decision:
        # After an outage, today's run takes the file, and must be able to repair the missed time.
        dated_at = max(tick, self._lateness.now) if takes_next_file(self._job.spec) else tick
        return Decision(
            run_id=tick_run_id(self._job, tick, target),
            nominal_time=tick,
            business_date=self._business_date(dated_at),
            due_at=due_at(self._job, tick),
            trigger=trigger,
            state=state,
            reason=reason,
            target=target,
            shard_index=shard[0],
            shard_count=shard[1],
            detail=detail,
            environment=self._timetable.parameter_values(tick),
        )


def _one_for_each_group(state: ClusterState, job: Job) -> Iterator[Run]:
    """Yield the job's active runs, with each run group as one run, assigned or queued."""
    yield from (run for run in state.runs_of_job(job.id) if not run.group)
    for members in state.group_index.running.get(job.id, {}).values():
        run = next(iter(members.with_turn.values()))
        # With "" for None, the group counts as assigned even if this member still waits for a node.
        yield msgspec.structs.replace(run, target="", node=run.node or "")
    for members in state.group_index.queued.get(job.id, {}).values():
        yield msgspec.structs.replace(members.next_run, target="", group="")


def skip_cause(
    state: ClusterState, job: Job, gates: Gates, at: datetime
) -> tuple[Reason, str] | None:
    """Return the reason and the detail if a run with these rules may not start at that time.

    Calendars need time zone data, which can differ between nodes, so the leader evaluates them.
    """
    if pause := stopping_pause(gates, job, is_cluster_paused=state.paused):
        return pause, ""
    if gates.calendar == "ignored":
        return None
    # The schedule itself yields no time outside of the dates.
    if gates.calendar == "start_time" and (cause := outside_dates(job, at)):
        return Reason.OUTSIDE_DATES, cause
    if calendar := Timetable(job, state.calendars).blocked_by(at):
        return Reason.CALENDAR, f"the calendar {calendar}"
    return None
