"""Rules that are judged at the very entry that may break one, from the agreed log alone.

Each watch sees every entry, keeps books of its own, and says what is wrong; what the state's own
indexes and counters say is not used.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator
from datetime import datetime, timedelta
from itertools import pairwise
from typing import NamedTuple

from croncord.domain.calendar_model import CalendarSpec
from croncord.domain.model import Job, SetBack
from croncord.domain.runs.lifecycle import Reason, RunState, Trigger
from croncord.domain.runs.placement import matches
from croncord.domain.runs.record import Run, milliseconds, run_id
from croncord.state.calendars import PutCalendar
from croncord.state.cluster.clock import RescheduleJobs
from croncord.state.cluster.nodes import PutNode
from croncord.state.cluster.settings import SetLabelLimits
from croncord.state.command import Command
from croncord.state.jobs import DeleteJob, PauseJob, PutJob
from croncord.state.runs.backlog import BACKLOG, RecordBacklog
from croncord.state.runs.holds import EDITED
from croncord.state.runs.manual import TriggerRun
from croncord.state.runs.scheduling import AssignRuns, DecideTicks
from tests.simulation.cluster.descriptions import told
from tests.support.woken_workers import WokenWorkers

LATE_AFTER_SECONDS = 30.0
PLANNED_SECONDS = 12.0
"""A decision may be so much older than its entry in the log."""
PAUSES = frozenset({Reason.PAUSED, Reason.CLUSTER_PAUSED})
_FAILED = frozenset({RunState.FAILED, RunState.TIMED_OUT, RunState.LOST})
_BAD_END = _FAILED | {RunState.KILLED, RunState.MISSED}

Found = Iterator[tuple[str, str]]


class Watch:
    """Sees every entry of the log."""

    def __init__(self, account) -> None:
        self.account = account

    @property
    def state(self):
        return self.account.state

    def before(self, command: Command) -> None:
        """Look at the state before a command."""

    def after(self, _command: Command, _outcome) -> Found:
        """Judge what a command did that was not refused."""
        yield from ()


class Giving(Watch):
    """Sees which runs a command gives to nodes.

    A run that comes back from a silent node may be one too many; beside it nothing more is given.
    """

    def __init__(self, account) -> None:
        super().__init__(account)
        self._had: dict[str, str | None] = {}

    def before(self, command) -> None:
        if isinstance(command, AssignRuns | DecideTicks):
            self._had = {run.id: run.node for run in self.state.open_runs.values()}

    def given(self, runs: list[Run]) -> list[Run]:
        # A lost run that returns may exceed a limit (reference/guarantees.md).
        return [run for run in runs if self._had.get(run.id) != run.node]


class Locks(Giving):
    """No lock is given to more runs than the smallest number that any of them names."""

    def after(self, command, _outcome) -> Found:
        if not isinstance(command, AssignRuns | DecideTicks):
            return
        places: dict[str, list[int]] = {}
        runs = [run for run in self.state.open_runs.values() if run.node is not None]
        wanted = {
            lock.partition(":")[0]
            for run in self.given(runs)
            for lock in self.account.definition_of(run).locks
        }
        for run in runs:
            for lock in self.account.definition_of(run).locks:
                name, _, count = lock.partition(":")
                places.setdefault(name, []).append(int(count or 1))
        for name, counts in places.items():
            if name in wanted and len(counts) > min(counts):
                yield "lock", f"{name} is held by {len(counts)} runs with room for {min(counts)}"


class Room(Giving):
    """No node, and no label, gets more runs than it may have."""

    def __init__(self, account) -> None:
        super().__init__(account)
        self._limits_since = 0.0

    def after(self, command, _outcome) -> Found:
        if isinstance(command, SetLabelLimits):
            self._limits_since = self.account.time
        if not isinstance(command, AssignRuns | DecideTicks):
            return
        runs = [run for run in self.state.open_runs.values() if run.node is not None]
        given = {run.node for run in self.given(runs)}
        loads = Counter(run.node for run in runs)
        for name in sorted(given & self.state.nodes.keys()):
            node = self.state.nodes[name]
            if node.max_runs and loads[name] > node.max_runs:
                yield "room", f"{name} has {loads[name]} runs and may have {node.max_runs}"
            labels = {f"{key}={value}" for key, value in node.labels.items()}
            for label in labels & self.state.label_limits.keys():
                together = sum(
                    loads[other.name]
                    for other in self.state.nodes.values()
                    if label in {f"{key}={value}" for key, value in other.labels.items()}
                )
                if together > self.state.label_limits[label]:
                    yield "room", f"nodes with {label} have {together} runs"


class Backfills(Giving):
    """No backfill has more runs in hand than it may have at once."""

    def after(self, command, _outcome) -> Found:
        if not isinstance(command, AssignRuns):
            return
        runs = [run for run in self.state.open_runs.values() if run.backfill and run.node]
        given = {run.backfill for run in self.given(runs)}
        for name, count in Counter(run.backfill for run in runs if run.backfill in given).items():
            allowed = next(run.max_parallel for run in runs if run.backfill == name)
            if count > allowed:
                yield "backfill", f"{name} has {count} runs in hand and may have {allowed}"


class Dependents(Watch):
    """Each end of a run starts what is to run after it, once, and nothing else.

    What waits for all of several is judged where flows are played.
    """

    def __init__(self, account) -> None:
        super().__init__(account)
        self._closed: set[str] = set()
        self.wanted: dict[tuple[str, str], bool] = {}
        """Ended run and dependent job, to whether that runs."""
        self.only_on: dict[tuple[str, str], str] = {}
        """Of those, the steps that continue on the node of the ended run, to that node."""
        self._jobs_of_backlog: dict[datetime, dict[str, Job]] = {}
        """By the time of a decision that has a backlog, the jobs as they were then."""

    def after(self, command, outcome) -> Found:
        for series in BACKLOG.of(self.state).values():
            self._jobs_of_backlog.setdefault(series.record.decided_at, dict(self.state.jobs))
        is_backlog = isinstance(command, RecordBacklog)
        made = {}
        for row in (*outcome.rows, *self.state.open_runs.values()) if outcome.rows else ():
            if row.upstream:
                made.setdefault((row.upstream, row.job_id), []).append(row)
        for row in outcome.rows:
            is_correction = row.id in self._closed
            self._closed.add(row.id)
            # A late result starts no downstream runs (reference/guarantees.md).
            if not is_correction:
                jobs = self._jobs_of_backlog[row.decided_at] if is_backlog else self.state.jobs
                yield from self._ended(row, made, jobs)

    def _ended(self, row: Run, made: dict[tuple[str, str], list[Run]], jobs) -> Found:
        upstream = jobs.get(row.job_id)
        if upstream is None or not row.fire_dependents:
            return
        bad = row.state in _BAD_END or row.reason is Reason.DEPENDENCY_FAILED
        was_canceled = row.state is RunState.KILLED and not (row.claimed_at or row.attempts)
        # A skipped run or a canceled backfill starts nothing (reference/workflows.md).
        if (not bad and row.state is not RunState.SUCCEEDED) or (
            was_canceled and row.inherited.is_backfill
        ):
            return
        for job in jobs.values():
            if job.spec.after_mode == "all":
                continue
            wishes = {entry.on for entry in job.spec.after if entry.job == upstream.name}
            runs = bool(wishes & {"always", "failure" if bad else "success"})
            rows = made.get((row.id, job.id), [])
            if runs or "success" in wishes:
                self.wanted[row.id, job.id] = runs
                if row.target and wishes != {"failure"} and _select_same_nodes(upstream, job):
                    self.only_on[row.id, job.id] = row.target
                if not rows:
                    yield "unexplained", f"{job.id} has no row after {told(row)}"
            for made_row in rows:
                is_told = made_row.reason is Reason.DEPENDENCY_FAILED
                if wishes and is_told is runs:
                    yield "after", f"{wishes} of {told(row)} made {told(made_row)}"


def _select_same_nodes(*jobs: Job) -> bool:
    first, second = (job.spec.target for job in jobs)
    is_same = (first.labels, set(first.nodes)) == (second.labels, set(second.nodes))
    return first.every_node and second.every_node and is_same


class _Streak(NamedTuple):
    """A job's consecutive failures, and the last triggers of an every-node job among them."""

    count: int = 0
    triggers: tuple[tuple[str, int], ...] = ()

    def with_failure(self, trigger: tuple[str, int] | None) -> "_Streak":
        if trigger is None:
            return self._replace(count=self.count + 1)
        if trigger in self.triggers:
            return self
        return _Streak(self.count + 1, (*self.triggers, trigger)[-10:])


class Failures(Watch):
    """A job that fails as often in a row as it may is paused by that very end.

    An every-node job counts once per trigger. Its success on one node need not end the streak.
    """

    def __init__(self, account) -> None:
        super().__init__(account)
        self._possible: dict[str, set[_Streak]] = defaultdict(lambda: {_Streak()})
        self._paused: dict[str, bool] = {}
        self._closed: set[str] = set()

    def after(self, command, outcome) -> Found:
        for row in outcome.rows:
            if job := self.state.jobs.get(row.job_id):
                yield from self._count(job, row)
            self._closed.add(row.id)
        if isinstance(command, PutJob | PauseJob):
            job = self.state.jobs[command.job_id]
            if self._paused.get(job.id) and not job.spec.paused:
                self._possible[job.id] = {it._replace(count=0) for it in self._possible[job.id]}
        if isinstance(command, DeleteJob):
            self._possible.pop(command.job_id, None)
        for row in outcome.rows:
            if job := self.state.jobs.get(row.job_id):
                possible = self._possible[job.id]
                if matching := {it for it in possible if it.count == job.failures}:
                    self._possible[job.id] = matching
                else:
                    yield "runaway", f"{job.id} counts {job.failures}, not {min(possible).count}"
        self._paused = {job.id: job.spec.paused for job in self.state.jobs.values()}

    def _count(self, job: Job, row: Run) -> Found:
        possible = self._possible[job.id]
        is_per_node = job.spec.target.every_node
        if row.state is RunState.SUCCEEDED:
            self._possible[job.id] = {_Streak(), *(possible if is_per_node else ())}
        elif row.state in _FAILED and row.id not in self._closed:
            # A retry that an edit ends does not count (reference/runs.md).
            if row.detail.endswith(EDITED) or "cannot use the edited job" in row.detail:
                return
            # An every-node job counts once per trigger (reference/runs.md).
            is_shared = is_per_node and row.shard_count > 1
            trigger = (row.flow_id, row.inherited.generation) if is_shared else None
            self._possible[job.id] = {it.with_failure(trigger) for it in possible}
            count, limit = min(self._possible[job.id]).count, job.spec.pause_after_failures
            # An edit can set a limit below the count; only the next counted failure then pauses.
            is_counted = not any(trigger in it.triggers for it in possible)
            if limit and count >= limit and is_counted and not job.spec.paused:
                yield "runaway", f"{job.id} goes on after {count} failures"


class Calendars(Watch):
    """A calendar keeps ticks from running, and only those it names."""

    def __init__(self, account) -> None:
        super().__init__(account)
        self._changed: dict[str, float] = {}

    def after(self, command, outcome) -> Found:
        if isinstance(command, PutCalendar):
            self._changed[command.calendar.name] = self.account.time
        if not isinstance(command, DecideTicks):
            return
        for batch in command.jobs:
            job = self.state.jobs.get(batch.job_id)
            if job is None or batch.job_id not in outcome.value or not job.spec.calendars:
                continue
            named = [self.state.calendars[name] for name in job.spec.calendars]
            recent = self.account.time - PLANNED_SECONDS
            # Not observable: which version of the calendar the leader saw.
            if any(self._changed[calendar.spec.name] > recent for calendar in named):
                continue
            for made in batch.decisions:
                if made.reason is Reason.CLOCK_SET_BACK:  # it stands for many times
                    continue
                closed = any(_closes(calendar.spec, made.nominal_time) for calendar in named)
                # A pause also skips the time, under its own reason (jobs/pausing.md).
                if closed and made.reason not in {Reason.CALENDAR, *PAUSES}:
                    yield "calendar", f"{job.id} is closed at {made.nominal_time}: {made}"
                if not closed and made.reason is Reason.CALENDAR:
                    yield "calendar", f"{job.id} is open at {made.nominal_time}: {made}"


def _closes(spec: CalendarSpec, tick) -> bool:
    clock = f"{tick:%H:%M}"
    spans = (span.split("-") for span in spec.times)
    names = any(
        start <= clock < end if start < end else (clock >= start or clock < end)
        for start, end in spans
    ) or any(period.start <= tick < period.end for period in spec.periods)
    return names is (spec.kind == "blackout")


CLOCK_SET_BACK = timedelta(minutes=1)
"""More than this is no haste but a leader with another clock."""


class Pace(Watch):
    """Caught-up runs are as many as allowed, start as fast as allowed; jitter stays in its bounds."""

    def __init__(self, account) -> None:
        super().__init__(account)
        self._newest: dict[tuple[str, int], object] = {}

    def after(self, command, outcome) -> Found:
        if isinstance(command, RescheduleJobs):  # what it counts from may be taken back
            self._newest = {
                key: at for key, at in self._newest.items() if key[0] not in outcome.value
            }
        if not isinstance(command, DecideTicks):
            return
        for batch in command.jobs:
            job = self.state.jobs.get(batch.job_id)
            if job is None or batch.job_id not in outcome.value:
                continue
            pending = [made for made in batch.decisions if made.state is RunState.PENDING]
            late = [made for made in pending if _is_late(command, made)]
            yield from self._caught_up(job, late)
            for made in pending:
                delay = (made.due_at - made.nominal_time).total_seconds()
                most = job.spec.jitter_seconds
                if not _is_late(command, made) and not 0 <= delay < (most or 0.001):
                    yield "jitter", f"{job.id} with {most} s starts {delay} s late: {made}"

    def _caught_up(self, job: Job, late) -> Found:
        misfire = job.spec.misfire
        ticks = {made.nominal_time for made in late}
        most = {"skip": 0, "run_once": 1, "run_all": misfire.max_runs}[misfire.policy]
        if most is not None and len(ticks) > most:
            yield "late", f"{job.id} catches up {len(ticks)} ticks with {misfire}"
        if misfire.per_minute is None or not late:
            return
        gap = timedelta(milliseconds=60_000 // misfire.per_minute)
        key = (job.id, job.version)
        starts = sorted(made.due_at for made in late)
        starts = [*filter(None, [self._newest.get(key)]), *starts]
        for earlier, later in pairwise(starts):
            # Jobs follow a clock that was set back (reference/guarantees.md).
            if -CLOCK_SET_BACK < later - earlier < gap:
                yield "pace", f"{job.id} starts at {earlier} and {later} with {misfire}"
        self._newest[key] = starts[-1]


def _is_late(command, made) -> bool:
    return (command.at - made.nominal_time).total_seconds() > LATE_AFTER_SECONDS


class Targets(Watch):
    """What is for every node, or for one that joins or starts anew, has a row for each, once."""

    def __init__(self, account) -> None:
        super().__init__(account)
        self._boots: dict[str, str] = {}
        """The last start of each node's machine, as it told."""
        self._open: frozenset[str] = frozenset()
        self._keys: set[tuple[str, str]] = set()

    def before(self, command) -> None:
        if isinstance(command, PutNode | TriggerRun):
            self._boots = {node.name: node.boot for node in self.state.nodes.values()}
            self._open = frozenset(self.state.open_runs)

    def after(self, command, outcome) -> Found:
        if not isinstance(command, PutNode | TriggerRun):
            return
        fresh = [run for run in self.state.open_runs.values() if run.id not in self._open]
        rows = [*outcome.rows, *fresh]
        if isinstance(command, TriggerRun):
            yield from self._asked_for(command, outcome, rows)
            return
        node = command.node
        joined, before = node.name not in self._boots, self._boots.get(node.name, "")
        started = before != "" and node.boot not in ("", before)
        for job in self.state.jobs.values():
            target = job.spec.target
            asked = (joined and target.on_join) or (started and target.on_boot)
            found = [run for run in rows if run.job_id == job.id and run.trigger == "every_node"]
            if len(found) != (asked and matches(target, node)):
                what = "joined" if joined else f"started {node.boot!r} after {before!r}"
                yield "unexplained", f"{node.name} {what}: {[told(run) for run in found]}"

    def _asked_for(self, command: TriggerRun, outcome, rows: list[Run]) -> Found:
        mine = [run for run in rows if run.job_id == command.job_id and run.trigger == "manual"]
        key = (command.job_id, command.idempotency_key)
        # A repeated idempotency key starts nothing (reference/api.md).
        if not mine and key in self._keys:
            return
        if key in self._keys:
            yield "double", f"asked for with one key: {[told(run) for run in mine]}"
        self._keys.add(key)
        job = self.state.jobs[command.job_id]
        names = [command.node]
        if job.spec.target.every_node and not command.node:
            nodes = self.state.nodes.values()
            names = sorted(n.name for n in nodes if matches(job.spec.target, n)) or [""]
        if sorted(run.target for run in mine) != names:
            yield "unexplained", f"asked for on {names}: {[told(run) for run in mine]}"
        if outcome.value.id != command.run_id:
            yield "identity", f"{outcome.value.id} is not what was asked for"


class OtherNode(Watch):
    """A retry that asks for another node gets one when there is one."""

    def after(self, command, _outcome) -> Found:
        # During faults, the other nodes may be down before the state says so (reference/guarantees.md).
        if not isinstance(command, AssignRuns) or not self.account.is_calm:
            return
        for assignment in command.assignments:
            run = self.state.open_runs.get(assignment.run_id)
            if run is None or not run.attempts or run.node != assignment.node:
                continue
            spec = self.account.definition_of(run)
            if not spec.retries.other_node or run.node != run.attempts[-1].node or run.target:
                continue
            others = [
                node.name
                for node in self.state.nodes.values()
                if matches(spec.target, node) and node.up and not node.draining
                if node.name != run.node
            ]
            if others:
                yield "placement", f"again on {run.node}, not on {others}: {told(run)}"


class Orders(Watch):
    """A command wakes every worker whose orders it changes."""

    def __init__(self, account) -> None:
        super().__init__(account)
        self._workers = WokenWorkers()

    def after(self, command: Command, _outcome) -> Found:
        for name in self._workers.overlooked(self.state):
            yield "wake-up", f"{type(command).__name__} changed the orders of {name} unnoticed"


WATCHES = (
    Orders,
    Locks,
    Room,
    Backfills,
    Dependents,
    Failures,
    Calendars,
    Pace,
    Targets,
    OtherNode,
)


def is_named(run: Run, set_back: SetBack | None) -> bool:
    """Whether a row has the name that its tick gives it, since the clock was set back then."""
    key = "tick"
    if set_back is not None and set_back.at < run.nominal_time <= set_back.until:
        key = f"tick after {milliseconds(set_back.at)}"
    return run.id == run_id(run.job_id, run.nominal_time, key, run.target)


def is_tick(run: Run) -> bool:
    """Whether a row is that of a tick of the schedule."""
    joined = run.trigger is Trigger.EVERY_NODE and bool(run.by)
    tells = run.id == run_id(run.job_id, run.nominal_time, "set-back")
    return not (joined or tells) and run.trigger in (
        Trigger.SCHEDULE,
        Trigger.CATCH_UP,
        Trigger.EVERY_NODE,
    )
