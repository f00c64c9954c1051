# Replicated state: CONTRIBUTING.md says how to change it.
"""Queued runs grouped by what they wait for, so the scheduler reads only each group's head.

Derived from the replicated state, and never read while a command is applied. A change only marks
what it affects. `RunQueues.refresh` does the grouping, so only the leader pays for it.
"""

from collections.abc import Collection, Iterator
from datetime import datetime, timedelta
from operator import attrgetter
from typing import Final, Literal, NamedTuple, Protocol

from sortedcontainers import SortedList

from croncord.domain.auth.credentials import Secret
from croncord.domain.capabilities import required_capabilities
from croncord.domain.model import Job
from croncord.domain.runs.gates import GATES, Source, gates_of, queues, source_of
from croncord.domain.runs.lifecycle import WITHOUT_NODE, Trigger
from croncord.domain.runs.placement import overlap_scope
from croncord.domain.runs.record import Run
from croncord.state.tables.assigned_runs import AssignedRuns
from croncord.state.tables.table import Table

Position = tuple[datetime, datetime, str]
"""A run's place in the order of the queue. It ends with the run's id."""
queue_order: Final = attrgetter("nominal_time", "decided_at", "id")


class Tables(Protocol):
    """What the grouping reads of `croncord.state.state.ClusterState`."""

    jobs: Table[Job]
    secrets: Table[Secret]

    def job_version(self, job_id: str, version: int) -> Job | None:
        """See `ClusterState`."""

    def versions_in_use(self, job_id: str) -> Collection[int]:
        """See `ClusterState`."""

    def count_runs(self, job_id: str, target: str = "") -> int:
        """See `ClusterState`."""

    def runs_with_node(self, job_id: str, target: str = "") -> Collection[Run]:
        """See `ClusterState`."""

    def ungrouped_runs(self, job_id: str, target: str = "") -> Collection[Run]:
        """See `ClusterState`."""


class Grouping(NamedTuple):
    """What the grouping depends on besides runs and jobs. A change regroups all runs."""

    reserved_tags: frozenset[str]
    late_after: timedelta


class LineKey(NamedTuple):
    """All fields of a run that the scheduling rules read, except its times."""

    job_id: str
    job_version: int
    target: str
    required_node: str
    source: Source
    backfill: str
    max_parallel: int
    locks: tuple[str, ...]
    last_node: str
    is_member: bool
    is_retry: bool
    is_later: bool
    is_caught_up: bool
    queues: bool
    may_replace: bool
    had_no_node: bool

    @property
    def counts_from_turn(self) -> bool:
        """Whether only the time since the run's turn came can end its wait for a node."""
        is_timed = self.source is not Source.BACKFILL and not self.had_no_node
        return is_timed and (self.queues or bool(self.locks))


class Needs(NamedTuple):
    """What a run needs once it has its turn. If one run cannot get it, no later one can."""

    locks: tuple[str, ...]
    nodes: tuple[str, ...]
    labels: frozenset[tuple[str, str]]
    reserved_tags: frozenset[str]
    capabilities: frozenset[str]
    user: str
    needs_own_user: bool
    unprivileged_on: tuple[str, ...]
    limits_cpu: bool
    target: str
    is_member: bool
    """A group member does not wait for a target node that is down."""
    avoided_node: str
    strategy: str
    start_rules: tuple[object, ...]
    """The job's pause, calendars and dates, if they apply when the run starts."""
    window: timedelta | None
    """How long a run may wait for a node; None for no limit."""
    window_from: Literal["due_time", "turn"]


class Line:
    """Due runs of one job that the scheduler treats alike."""

    __slots__ = ("by_age", "key", "listed", "needs", "positions", "scope")

    def __init__(self, key: LineKey, scope: str) -> None:
        self.key = key
        self.scope = scope
        """The target whose active runs decide this line's turn; empty for all of the job."""
        self.positions: SortedList[Position] = SortedList()
        self.by_age: SortedList[tuple[datetime, Position]] = SortedList()
        """By the earliest possible start of the wait for a node."""
        self.needs: Needs | None = None
        """None unless the line has its turn."""
        self.listed: tuple[Position, tuple[datetime, Position]] | None = None
        """The line's entries in the queue for its needs."""


class Queue:
    """The lines that have their turn and the same needs, each under its first and its oldest run."""

    __slots__ = ("first", "oldest")

    def __init__(self) -> None:
        self.first: SortedList[Position] = SortedList()
        self.oldest: SortedList[tuple[datetime, Position]] = SortedList()


class RunQueues:
    """Pending runs without a node. All attributes but `runs` are valid only after `refresh`."""

    def __init__(self) -> None:
        self.runs: dict[str, Run] = {}
        self.assigned = AssignedRuns()
        self.changes: list[Run] | None = None
        """If a reader has set a list, each active run before and after every change since then."""
        self._grouping: Grouping | None = None
        self._secrets_digest = 0
        self._references: dict[str, str] = {}
        self._maybe_edited: set[str] = set()
        """The IDs of at least those jobs that have active runs of an earlier version."""
        self._reset()

    def _reset(self) -> None:
        self.not_due: SortedList[tuple[datetime, str]] = SortedList(
            (run.due_at, run.id) for run in self.runs.values()
        )
        self.line_of: dict[str, Line] = {}
        """By run id, for the runs that are due."""
        self.by_needs: dict[Needs, Queue] = {}
        self.undecided: set[Line] = set()
        """Lines in which any run may have to begin, end, or replace another."""
        self.without_turn: set[LineKey] = set()
        """Lines that wait for active runs of their job."""
        self._lines: dict[str, dict[str, dict[LineKey, Line]]] = {}
        """By job id and scope."""
        self._changed: set[Line] = set()
        self._newest_due: datetime | None = None

    def add(self, run: Run) -> None:
        """Index an active run."""
        self._maybe_edited.add(run.job_id)
        self.assigned.add(run)
        if run.is_queued:
            self.runs[run.id] = run
            self.not_due.add((run.due_at, run.id))
        self._mark(run)

    def remove(self, run: Run) -> None:
        """Remove a run, which must be unchanged since it was added."""
        self._mark(run)
        self.assigned.remove(run)
        if self.runs.pop(run.id, None) is None:
            return
        line = self.line_of.pop(run.id, None)
        if line is None:
            self.not_due.remove((run.due_at, run.id))
            return
        line.positions.remove(queue_order(run))
        line.by_age.remove(_age(run, line.key))
        if not line.positions:
            self._discard(line)

    def job_changed(self, job_id: str) -> None:
        """Mark a job's lines for regrouping after it was changed or deleted."""
        self._maybe_edited.add(job_id)
        for lines in self._lines.get(job_id, {}).values():
            self._changed.update(lines.values())

    def outdated_versions(self, state: Tables) -> list[tuple[Job, Job]]:
        """Return each earlier job version that has active runs, with the current version."""
        found = [
            (old, job)
            for job_id in sorted(self._maybe_edited)
            for version in sorted(state.versions_in_use(job_id))
            if (job := state.jobs.get(job_id)) and version != job.version
            if (old := state.job_version(job_id, version))
        ]
        self._maybe_edited = {job.id for _, job in found}
        return found

    def has_line(self, key: LineKey) -> bool:
        """Whether a due run has this key."""
        scopes = self._lines.get(key.job_id, {})
        return any(key in scopes.get(scope, ()) for scope in ("", key.target))

    def lines_beside(self, run: Run) -> Iterator[Line]:
        """Yield the lines whose turn a run can affect."""
        scopes = self._lines.get(run.job_id, {})
        yield from scopes.get("", {}).values()
        if run.target:
            yield from scopes.get(run.target, {}).values()

    def refresh(self, state: Tables, due_until: datetime, grouping: Grouping) -> None:
        """Group the runs that are due by that time. The result depends only on the arguments."""
        was_set_back = self._newest_due is not None and due_until < self._newest_due
        if was_set_back or grouping != self._grouping:
            self._grouping = grouping
            self._reset()
        if state.secrets.digest != self._secrets_digest:
            self._secrets_changed(state.secrets)
        while self.not_due and self.not_due[0][0] <= due_until:
            due_at, run_id = self.not_due.pop(0)
            self._newest_due = max(due_at, self._newest_due or due_at)
            self._enter(state, self.runs[run_id], grouping)
        while self._changed:
            self._file(state, self._changed.pop(), grouping)

    def _secrets_changed(self, secrets: Table[Secret]) -> None:
        """Mark all lines for regrouping if the capabilities that jobs require may have changed."""
        references = {it.name: it.reference for it in secrets.values() if it.reference}
        if references != self._references:
            for job_id in self._lines:
                self.job_changed(job_id)
        self._secrets_digest = secrets.digest
        self._references = references

    def _mark(self, run: Run) -> None:
        if self.changes is not None:
            self.changes.append(run)
        if run.job_id in self._lines:
            self._changed.update(self.lines_beside(run))

    def _enter(self, state: Tables, run: Run, grouping: Grouping) -> None:
        key = _line_key(run, grouping.late_after)
        job = state.job_version(run.job_id, run.job_version)
        scope = "" if job is None or run.backfill else overlap_scope(job.spec.target, run.target)
        lines = self._lines.setdefault(run.job_id, {}).setdefault(scope, {})
        if key not in lines:
            lines[key] = Line(key, scope)
        line = self.line_of[run.id] = lines[key]
        line.positions.add(queue_order(run))
        line.by_age.add(_age(run, key))
        self._changed.add(line)

    def _discard(self, line: Line) -> None:
        self._unfile(line)
        self._changed.discard(line)
        scopes = self._lines[line.key.job_id]
        del scopes[line.scope][line.key]
        if not scopes[line.scope]:
            del scopes[line.scope]
        if not scopes:
            del self._lines[line.key.job_id]

    def _unfile(self, line: Line) -> None:
        self.undecided.discard(line)
        self.without_turn.discard(line.key)
        if line.needs is not None and line.listed is not None:
            queue = self.by_needs[line.needs]
            queue.first.remove(line.listed[0])
            queue.oldest.remove(line.listed[1])
            if not queue.first:
                del self.by_needs[line.needs]
        line.needs = line.listed = None

    def _file(self, state: Tables, line: Line, grouping: Grouping) -> None:
        self._unfile(line)
        key = line.key
        job = state.job_version(key.job_id, key.job_version)
        if job is None or key.is_later:
            self.undecided.add(line)
            return
        has_turn = _has_turn(state, job, line)
        has_company = state.count_runs(key.job_id, line.scope) > 1
        replaces_others = _replaces(job, key) and has_company
        if replaces_others or (may_be_skipped(job, key) and not has_turn):
            self.undecided.add(line)
        if not has_turn:
            self.without_turn.add(key)
            return
        line.needs = _needs(state, job, key, grouping.reserved_tags)
        line.listed = line.positions[0], line.by_age[0]
        if line.needs not in self.by_needs:
            self.by_needs[line.needs] = Queue()
        self.by_needs[line.needs].first.add(line.listed[0])
        self.by_needs[line.needs].oldest.add(line.listed[1])


def _line_key(run: Run, late_after: timedelta) -> LineKey:
    is_late = run.trigger is Trigger.EVERY_NODE and run.decided_at - run.nominal_time > late_after
    return LineKey(
        job_id=run.job_id,
        job_version=run.job_version,
        target=run.target,
        required_node=run.required_node,
        source=source_of(run),
        backfill=run.backfill,
        max_parallel=run.max_parallel,
        locks=run.locks,
        last_node=run.attempts[-1].node if run.attempts else "",
        is_member=bool(run.group),
        is_retry=run.attempt > 1,
        is_later=run.is_later,
        is_caught_up=is_late or run.trigger is Trigger.CATCH_UP,
        queues=queues(run),
        may_replace=gates_of(run).overlap not in ("always_queue", "own_limit"),
        had_no_node=run.reason in WITHOUT_NODE,
    )


def _age(run: Run, key: LineKey) -> tuple[datetime, Position]:
    since = max(run.due_at, run.decided_at) if key.counts_from_turn else run.due_at
    return since, queue_order(run)


def _has_turn(state: Tables, job: Job, line: Line) -> bool:
    """Whether the concurrency policy, or the limit of their backfill, lets one of the runs start."""
    key = line.key
    runs_of = state.ungrouped_runs if key.is_member else state.runs_with_node
    assigned = runs_of(key.job_id, line.scope)
    if key.source is Source.BACKFILL:
        return sum(run.backfill == key.backfill for run in assigned) < key.max_parallel
    return job.spec.overlap == "allow" or not any(
        is_in_scope(run, job, line.scope) for run in assigned
    )


def is_in_scope(run: Run, job: Job, scope: str) -> bool:
    """Whether a job's concurrency policy counts a run in this scope. Backfills have their own limit."""
    is_counted = run.trigger is not Trigger.BACKFILL and not run.is_later
    return is_counted and overlap_scope(job.spec.target, run.target) == scope


def _replaces(job: Job, key: LineKey) -> bool:
    is_exempt = key.is_member or not key.may_replace
    return job.spec.overlap == "replace" and not is_exempt


def may_be_skipped(job: Job, key: LineKey) -> bool:
    """Whether the runs of a line are skipped when their job has an active run."""
    waits = (
        key.is_retry or key.queues or (key.is_caught_up and job.spec.misfire.policy == "run_all")
    )
    return job.spec.overlap == "skip" and not waits


def _needs(state: Tables, job: Job, key: LineKey, reserved_tags: frozenset[str]) -> Needs:
    spec = job.spec
    current = state.jobs.get(job.id)
    start_rules: tuple[object, ...] = ()
    if current is not None and GATES[key.source].calendar == "start_time" and not key.is_retry:
        now = current.spec
        start_rules = (now.paused, now.calendars, now.start_at, now.end_at)
    elif current is not None and GATES[key.source].calendar != "ignored":
        start_rules = current.spec.calendars  # they hold the run
    has_limit = key.source is not Source.BACKFILL or key.had_no_node
    return Needs(
        locks=key.locks,
        nodes=spec.target.nodes,
        labels=frozenset(spec.target.labels.items()),
        reserved_tags=reserved_tags.intersection(job.trusted_tags, (current or job).trusted_tags),
        capabilities=required_capabilities(spec, state.secrets),
        user=spec.user,
        needs_own_user=job.rights.needs_own_user,
        unprivileged_on=job.rights.unprivileged_on,
        limits_cpu=spec.limits.cpu_percent is not None,
        target=key.required_node,
        is_member=key.is_member and bool(key.target) and not key.is_retry,
        avoided_node=key.last_node if spec.retries.other_node else "",
        strategy=spec.target.strategy,
        start_rules=start_rules,
        window=timedelta(seconds=spec.misfire.window_seconds) if has_limit else None,
        window_from="turn" if key.counts_from_turn else "due_time",
    )
