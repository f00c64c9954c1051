"""Selects the ticks that one command decides, so that it creates a bounded number of records. Pure."""

from collections import Counter
from collections.abc import Hashable, Iterator, Sequence
from datetime import date, datetime, timedelta
from itertools import chain, islice, takewhile
from typing import Final, NamedTuple

from croncord.domain.jobs.timetable import Timetable
from croncord.domain.model import Job
from croncord.domain.runs.business_date import business_date, day_start
from croncord.domain.runs.status import conditions
from croncord.errors import ScheduleError
from croncord.scheduler.lock_queue import LockQueue
from croncord.scheduler.misfire import Lateness, caught_up, current_and_late_jobs, ticks_with_rows
from croncord.scheduler.pause_ends import decidable_until
from croncord.scheduler.placement import Placer
from croncord.scheduler.planner_input import PlannerTimeouts
from croncord.state.notifications.deadlines import UNMET_MAX
from croncord.state.runs.backlog import SERIES_MAX
from croncord.state.state import ClusterState
from croncord.state.tables.recent_runs import RECENT_KEPT
from croncord.state.waiting.date_results import GAPS_KEPT, date_result

TICKS_PER_JOB = 100
"""Maximum ticks of one job that get a decision of their own in one round."""
_LOOK_AHEAD: Final = 10_000
"""Maximum late ticks searched for one that the calendars allow."""
_TICKS_PER_RECORD: Final = 50
"""Computing this many ticks takes about as long as creating one record."""


class DueTicks(NamedTuple):
    """One job's share of a command."""

    timetable: Timetable
    ticks: dict[datetime, list[datetime]]
    """The ticks to decide, in order, each with the earlier ticks that get the same decision."""
    caught_up: frozenset[datetime]
    """The late ticks that are caught up."""
    next_due: datetime | None
    cost: int
    """In records."""


class Selection(NamedTuple):
    """The ticks that one plan decides."""

    ticks: list[DueTicks]
    wake_at: datetime | None
    """When a plan has to look at the remaining ticks."""
    failures: dict[str, str]
    """Why a job's ticks cannot be computed, by job id."""


def select_ticks(
    state: ClusterState,
    placer: Placer,
    locks: LockQueue,
    *,
    lateness: Lateness,
    horizon: timedelta,
    limits: PlannerTimeouts,
    postponed: frozenset[str],
) -> Selection:
    """Select ticks up to `now + horizon`, except those of `postponed` jobs.

    Current and late ticks each have `limits.records`, so that neither waits for the other.
    """
    now = lateness.now
    wakes: list[datetime] = []
    selected: list[DueTicks] = []
    failures: dict[str, str] = {}
    current, late = current_and_late_jobs(state, lateness, limits.batch + len(postponed))
    # A job that can record its missed ticks later needs few records to run again, so it goes first.
    late_in_order = sorted(late, key=lambda job: not _may_use_backlog(state, job))
    for jobs in (current, late_in_order):
        room = limits.records
        for job in jobs:
            assert job.next_due is not None, "only jobs with a next tick are listed"
            if job.next_due > now + horizon:
                wakes.append(job.next_due - horizon)
                break
            # A queued run that this plan has not read may be waiting for the same lock.
            may_overtake = bool(job.spec.locks) and not locks.knows_all_waiters
            if job.id in postponed or may_overtake:
                continue
            until = decidable_until(state, job, now + _ahead(state, job, now, horizon, limits))
            if job.next_due > until:  # an active run or a pause may end before the tick
                if job.next_due > now:
                    wakes.append(job.next_due)
                continue
            try:
                due = due_ticks(state, placer, job, lateness, until=until, room=limits.records)
            except ScheduleError as error:  # for instance a time zone that only other nodes know
                failures[job.id] = error.message
                continue
            is_first = room == limits.records  # it is taken even if it alone exceeds the limit
            if due.cost > room and not is_first:
                wakes.append(now)
                break
            selected.append(due)
            room -= due.cost
    return Selection(selected, min(wakes, default=None), failures)


def _ahead(
    state: ClusterState, job: Job, now: datetime, horizon: timedelta, limits: PlannerTimeouts
) -> timedelta:
    """Return how far ahead to decide a job that is due within the horizon."""
    if _depends_on_active_runs(state, job):
        return timedelta()
    if job.spec.overlap == "allow" or job.next_due is None:
        return horizon
    # With the longer horizon before a burst, its next runs would block each other.
    return max(job.next_due - now, timedelta(seconds=limits.horizon_seconds))


def _depends_on_active_runs(state: ClusterState, job: Job) -> bool:
    """Whether a tick cannot be decided in advance, because a run may end before it is due."""
    if state.delegations.of_job(job.id) and not job.spec.target.every_node:
        return False
    return bool(job.spec.locks or (job.spec.overlap != "allow" and state.count_runs(job.id)))


def _may_use_backlog(state: ClusterState, job: Job) -> bool:
    """Whether the records of the job's missed ticks may be written after its next run."""
    if any(wanted != {"success"} for _, wanted in _steps_after(state, job)):
        return False  # a rollback for a missed run must not follow a newer success
    if job.moved and job.moved.overdue:  # a holiday moved these ticks, which their records say
        return False
    if job.set_back and job.next_due and job.next_due <= job.set_back.until:
        return False  # ticks that occur a second time have other run IDs
    return True


def due_ticks(
    state: ClusterState, placer: Placer, job: Job, lateness: Lateness, *, until: datetime, room: int
) -> DueTicks:
    """Return the job's first ticks up to `until` that fit into `room` records, and at least one."""
    timetable = Timetable(job, state.calendars)
    assert job.next_due is not None, "only jobs with a next tick are due"
    has_backlog = lateness.is_late(job.next_due) and _may_use_backlog(state, job)
    limit = SERIES_MAX if has_backlog else TICKS_PER_JOB
    batch, caught_up, next_due = _read(state, timetable, lateness, until, limit)
    kinds = _kinds(state, timetable, lateness, batch, caught_up) if has_backlog else {}
    runs = _runs_per_tick(placer, job)
    downstream = _records_of_steps(state, placer, job)
    ticks: dict[datetime, list[datetime]] = {}
    newest_of_kind: dict[Hashable, datetime] = {}
    records = 0
    for tick in batch:
        kind = kinds.get(tick)
        if kind is not None and (earlier := newest_of_kind.get(kind)):
            # One decision stands for a series of equal missed ticks, under the newest of them.
            ticks[tick] = ticks.pop(earlier)
            ticks[tick].append(earlier)
        else:
            is_late = lateness.is_late(tick)
            # A dropped tick has one record, but a delegated one has a record for each node.
            is_dropped = is_late and tick not in caught_up and not state.delegations.of_job(job.id)
            cost = downstream + (1 if is_dropped else runs)
            is_full = records + cost > room or len(ticks) >= TICKS_PER_JOB
            if is_full and _may_end_before(ticks, caught_up, is_late=is_late):
                next_due = tick
                break
            ticks[tick] = []
            records += cost
        newest_of_kind[kind] = tick
    return DueTicks(timetable, ticks, caught_up, next_due, records + _reading_cost(job, batch))


def _may_end_before(
    taken: dict[datetime, list[datetime]], caught_up: frozenset[datetime], *, is_late: bool
) -> bool:
    """Whether the tick after those `taken`, which `is_late` or not, may wait for the next command."""
    if not taken:
        return False
    # Only in the same command does the current tick queue behind a catch-up run.
    follows_catch_up = next(reversed(taken)) in caught_up
    return is_late or not follows_catch_up


def _records_of_steps(state: ClusterState, placer: Placer, job: Job) -> int:
    """Return the records that a missed tick causes downstream: it skips each step, or starts it."""
    return sum(
        1 if wanted == {"success"} else _runs_per_tick(placer, it)
        for it, wanted in _steps_after(state, job)
    )


def _reading_cost(job: Job, batch: Sequence[datetime]) -> int:
    """Return the work of computing these ticks, in records."""
    # Finding the first tick within the retention limit takes about three more passes.
    passes = 1 if batch[0] == job.next_due else 4
    return len(batch) * passes // _TICKS_PER_RECORD


def _read(
    state: ClusterState, timetable: Timetable, lateness: Lateness, until: datetime, limit: int
) -> tuple[list[datetime], frozenset[datetime], datetime | None]:
    """Return the ticks up to `until`, those of them that are caught up, and the following tick."""
    ticks = ticks_with_rows(timetable, lateness, state)
    batch = [next(ticks)]
    following = None
    for tick in ticks:
        if tick > until or len(batch) == limit:
            following = tick
            break
        batch.append(tick)
    later = chain([following], ticks) if following else ()
    newer: Iterator[datetime] = takewhile(lateness.is_late, later)
    candidates = batch
    if timetable.calendars:
        newer = filter(timetable.allows, islice(newer, _LOOK_AHEAD))
        candidates = [*filter(timetable.allows, batch)]
    return batch, caught_up(timetable.job.spec, lateness, candidates, newer), following


def _kinds(
    state: ClusterState,
    timetable: Timetable,
    lateness: Lateness,
    batch: Sequence[datetime],
    caught_up: frozenset[datetime],
) -> dict[datetime, Hashable]:
    """Return the ticks that may share a decision, with equal values for equal records.

    For example, the ticks that a minutely job missed on one date for one reason are of one kind.
    """
    spec = timetable.job.spec
    late_before = lateness.now - lateness.after
    dropped = [tick for tick in batch if tick < late_before and tick not in caught_up]
    has_values = any(it.by_schedule for it in spec.parameters)
    kinds: dict[datetime, Hashable] = {}
    seen = Counter[Hashable]()
    day_end = batch[0]
    tracked = 0
    # The alert names the first tick, and the last ones are the job's recent runs.
    for tick in dropped[1 : 1 - RECENT_KEPT]:
        if tick >= day_end:
            day = business_date(spec, tick)
            day_end = day_start(spec, day + timedelta(days=1))
            tracked = _ticks_tracked(state, timetable.job, day)
        calendar = timetable.blocked_by(tick) if timetable.calendars else ""
        values = tuple(timetable.parameter_values(tick).items()) if has_values else ()
        kind = day_end, lateness.reason(tick), calendar, values
        if tracked and seen[kind] < tracked:  # it needs a decision of its own
            seen[kind] += 1
        else:
            kinds[tick] = kind
    return kinds


def _ticks_tracked(state: ClusterState, job: Job, day: date) -> int:
    """Return how many more missed ticks of a date the state would track one by one."""
    counts = [0]
    for each in (job, *(it for it, _ in _steps_after(state, job))):
        # A waiting job gets a warning until each gap of the date has been rerun.
        if state.has_waiters(each.name) or each.id in state.waits.for_jobs:
            counts.append(GAPS_KEPT - len(date_result(state, each.id, day).gaps))
        # The alert says how many deadlines have passed.
        if each.spec.must_end_by:
            alert_state = state.watches.get(each.id)
            counts.append(UNMET_MAX - len(alert_state.unmet if alert_state else ()))
    return max(counts)


def _runs_per_tick(placer: Placer, job: Job) -> int:
    nodes = len(placer.matching(job)) + len(placer.unable(job)) if job.spec.target.every_node else 0
    return max(1, nodes, len(job.spec.for_each.items))


def _steps_after(state: ClusterState, first: Job) -> Iterator[tuple[Job, set[str]]]:
    """Yield the job and the conditions of each dependency downstream of a job."""
    seen = {first.id}
    todo = [first]
    while todo:
        name = todo.pop().name
        for job in state.jobs_after(name):
            yield job, conditions(job)[name]
            if job.id not in seen:
                seen.add(job.id)
                todo.append(job)
