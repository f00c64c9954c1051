"""Sorts open problems and failures into rows, so that each cause appears once."""

from bisect import bisect_left, insort
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from functools import cached_property
from operator import attrgetter
from typing import Final, NamedTuple

from sortedcontainers import SortedDict

from croncord.clock.pacing import paced
from croncord.domain.model import Job
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.protocol.ports import RunHistory
from croncord.scheduler.admission import Admission, Requirements
from croncord.service.problems.failure_index import OLDEST_FIRST, CurrentFailure
from croncord.service.problems.kinds import KINDS, OUTAGE_KINDS
from croncord.service.problems.problem import Problem
from croncord.state.state import ClusterState

_NEED_A_NODE: Final = frozenset({"late", "deadline", "no_node"})
"""The kinds that a job gets because its nodes are down."""
_RANK: Final = {kind: rank for rank, kind in enumerate(KINDS)}
_BY_NAME: Final = attrgetter("name", "key")
_Severity = tuple[bool, int, int, float, str, str]


class Share:
    """Some failures of a row, as sets that a request can use without going through them."""

    def __init__(self, failures: Iterable[CurrentFailure]) -> None:
        self.by_run: dict[str, CurrentFailure] = {}
        """By run ID, newest first."""
        self.job_ids: set[str] = set()
        self.lost_runs: set[str] = set()
        self.runs_elsewhere: set[str] = set()
        """Those of heartbeat jobs, and those whose node has not reported."""
        for it in failures:
            run = it.entry.run
            self.by_run[run.id] = it
            self.job_ids.add(it.entry.job_id)
            if run.state is RunState.LOST:
                self.lost_runs.add(run.id)
            if it.job.spec.heartbeat or it.entry.silence:
                self.runs_elsewhere.add(run.id)


@dataclass
class ProblemRow:
    """A problem with its consequences, or the failures with one cause."""

    id: str
    """The key of `lead`, or else the ID of the cause."""
    lead: Problem | None = None
    failures: Sequence[CurrentFailure] = ()
    """Newest first."""
    consequences: Sequence[Problem] = ()
    _shares: dict[frozenset[str] | None, Share] = field(default_factory=dict)

    @property
    def problems(self) -> Sequence[Problem]:
        return [self.lead, *self.consequences] if self.lead else self.consequences

    @cached_property
    def is_acknowledged(self) -> bool:
        """Whether all of it is. A new consequence needs attention again."""
        return all(it.acknowledgment for it in self.problems) and all(
            it.entry.acknowledgment for it in self.failures
        )

    @property
    def is_bad(self) -> bool:
        if self.lead is None:
            return True
        return self.lead.is_critical or KINDS[self.lead.kind].verdict == "bad"

    @cached_property
    def job_names(self) -> list[str]:
        """The jobs of its failures and consequences, sorted."""
        failed = {it.job.spec.name for it in self.failures}
        return sorted(failed | {it.name for it in self.consequences})

    @cached_property
    def since(self) -> datetime | None:
        return self.lead.since if self.lead else min(map(attrgetter("entry.since"), self.failures))

    @cached_property
    def acknowledged_failures(self) -> int:
        return len([it for it in self.failures if it.entry.acknowledgment])

    def share(self, job_ids: frozenset[str] | None) -> Share:
        """Return the failures of these jobs, or of all, that are acknowledged or not like the row."""
        if job_ids not in self._shares:
            alike = self.failures
            if not self.is_acknowledged:
                alike = [it for it in alike if it.entry.acknowledgment is None]
            if job_ids is not None:
                alike = [it for it in alike if it.entry.job_id in job_ids]
            self._shares = {job_ids: Share(alike)}
        return self._shares[job_ids]


class RowKey(NamedTuple):
    id: str
    is_acknowledged: bool | None = None
    """A cause has one row in each state. None for a row with a lead."""


Placed = list[tuple[RowKey, CurrentFailure | Problem]]
"""Failures and problems, each with its row. A problem leads the row that has its key."""


async def place(
    outages: "Outages", problems: Sequence[Problem], failures: Sequence[CurrentFailure]
) -> Placed:
    """Find the rows for one job, or for the cluster. `failures` stand for the kind `failure`."""
    late = next((it for it in problems if it.kind == "late"), None)
    placed: Placed = []
    newest: dict[bool, RowKey] = {}
    async for failure in paced(sorted(failures, key=OLDEST_FIRST)):
        is_acknowledged = failure.entry.acknowledgment is not None
        row = outages.row_of_failure(failure)
        if row is None and late and failure.job.spec.heartbeat and _is_missed(failure):
            row = RowKey(late.key)
        newest[is_acknowledged] = row or RowKey(failure.cause_id, is_acknowledged)
        placed.append((newest[is_acknowledged], failure))
    async for problem in paced(it for it in problems if it.kind != "failure"):
        row = None
        if problem.kind not in OUTAGE_KINDS and not _is_late_heartbeat(outages.state, problem):
            row = outages.row_of_problem(problem)
            if row is None and problem is late:  # because it fails
                row = newest.get(problem.acknowledgment is not None)
        placed.append((row or RowKey(problem.key), problem))
    return placed


def _is_missed(failure: CurrentFailure) -> bool:
    return failure.run.state is RunState.MISSED


class _Members:
    """The contents of a row, which stay sorted as they change."""

    def __init__(self, row_id: str) -> None:
        self._id = row_id
        self._lead: Problem | None = None
        self._failures: list[CurrentFailure] = []
        self._consequences: list[Problem] = []

    def add(self, item: CurrentFailure | Problem) -> None:
        if isinstance(item, CurrentFailure):
            insort(self._failures, item, key=OLDEST_FIRST)
        elif item.key == self._id:
            self._lead = item
        else:
            insort(self._consequences, item, key=_BY_NAME)

    def remove(self, item: CurrentFailure | Problem) -> None:
        if isinstance(item, CurrentFailure):
            del self._failures[bisect_left(self._failures, OLDEST_FIRST(item), key=OLDEST_FIRST)]
        elif item.key == self._id:
            self._lead = None
        else:
            del self._consequences[bisect_left(self._consequences, _BY_NAME(item), key=_BY_NAME)]

    def row(self) -> ProblemRow | None:
        if not (self._lead or self._failures or self._consequences):
            return None
        return ProblemRow(self._id, self._lead, self._failures[::-1], self._consequences[:])


class Grouping:
    """The rows of one reader. A change rebuilds only the rows that it touches."""

    def __init__(self) -> None:
        self._placed: dict[str, Placed] = {}
        self._members: dict[RowKey, _Members] = {}
        self._touched: set[RowKey] = set()
        self._listed: dict[RowKey, tuple[bool, _Severity]] = {}
        self._rows: dict[bool, SortedDict[_Severity, ProblemRow]] = {
            is_acknowledged: SortedDict() for is_acknowledged in (False, True)
        }

    def put(self, subject: str, placed: Placed) -> None:
        """Replace what a job, or the cluster, contributes."""
        for key, item in self._placed.pop(subject, ()):
            self._members[key].remove(item)
            self._touched.add(key)
        for key, item in placed:
            if key not in self._members:
                self._members[key] = _Members(key.id)
            self._members[key].add(item)
            self._touched.add(key)
        if placed:
            self._placed[subject] = placed

    async def rows(self, *, acknowledged: bool) -> list[ProblemRow]:
        """Return the rows in that state, worst first."""
        async for key in paced([*self._touched]):
            self._rebuild(key)
            self._touched.remove(key)
        return [*map(self._rows[acknowledged].__getitem__, self._rows[acknowledged])]

    def _rebuild(self, key: RowKey) -> None:
        if listed := self._listed.pop(key, None):
            was_acknowledged, severity = listed
            del self._rows[was_acknowledged][severity]
        row = self._members[key].row()
        if row is None:
            del self._members[key]
            return
        severity = _severity(row)
        self._listed[key] = row.is_acknowledged, severity
        self._rows[row.is_acknowledged][severity] = row


def outages_of_problems(rows: Iterable[ProblemRow]) -> dict[str, str]:
    """Return the key of the outage by the key of each problem that has no other cause."""
    explained: dict[str, str] = {}
    failing_otherwise: set[str] = set()
    for row in rows:
        failures = [f"failure/{it.job.id}" for it in row.failures]
        if row.lead and row.lead.kind in OUTAGE_KINDS:
            explained |= dict.fromkeys([*failures, *(it.key for it in row.consequences)], row.id)
        else:
            failing_otherwise.update(failures)
    return {key: outage for key, outage in explained.items() if key not in failing_otherwise}


def _is_late_heartbeat(state: ClusterState, problem: Problem) -> bool:
    job = state.jobs.get(problem.job_id) if problem.kind == "late" else None
    return job is not None and job.spec.heartbeat


def _severity(row: ProblemRow) -> _Severity:
    """Failures sort by their number of jobs, and then newest first."""
    if row.lead:
        return not row.is_bad, _RANK[row.lead.kind], 0, 0, row.lead.name, row.id
    jobs = len({it.job.id for it in row.failures})
    return False, len(_RANK), -jobs, -row.failures[0].at.timestamp(), "", row.id


class Outages:
    """Finds the node whose outage explains a failure or a job's problem."""

    def __init__(self, state: ClusterState, history: RunHistory, down: Iterable[Problem]) -> None:
        self.state = state
        self._history = history
        self._admission = Admission.from_reports(state)
        self._by_node = {node: RowKey(it.key) for it in down for node in it.nodes}

    def row_of_failure(self, failure: CurrentFailure) -> RowKey | None:
        if not self._by_node:
            return None
        return next(filter(None, map(self._by_node.get, self._lacked(failure))), None)

    def row_of_problem(self, problem: Problem) -> RowKey | None:
        job = self.state.jobs.get(problem.job_id)
        if not self._by_node or job is None:
            return None
        nodes = self._eligible(job) if problem.kind in _NEED_A_NODE else problem.nodes
        if nodes and all(it in self._by_node for it in nodes):
            return self._by_node[nodes[0]]
        return None

    def _lacked(self, failure: CurrentFailure) -> Sequence[str]:
        """Return the nodes of which the run lacked one."""
        run = failure.run
        silence = failure.entry.silence
        if silence:
            return [silence.node]
        if run.reason not in (Reason.NODE_DOWN, Reason.UNREPORTED, Reason.NO_TARGET):
            return []
        if run.target:
            return [run.target]
        if run.state is RunState.LOST:
            record = self.state.run(run.id) or self._history.get(run.id)
            return [record.node] if record and record.node else []
        return self._eligible(failure.job)

    def _eligible(self, job: Job) -> Sequence[str]:
        """Return the nodes that can run the job, or else those that it names and that are gone."""
        nodes = self._admission.eligible(Requirements.of(self.state, job))
        gone = [it for it in job.spec.target.nodes if it not in self.state.nodes]
        return [it.name for it in nodes] or gone
