"""Sorts open problems and failures into rows, so that each cause appears once."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Final

from croncord.clock.pacing import paced
from croncord.domain.model import Job
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.protocol.ports import RunHistory
from croncord.scheduler.admission import Admission, Requirements
from croncord.service.problems.kinds import KINDS, OUTAGE_KINDS
from croncord.service.problems.problem import Problem
from croncord.service.runs.failures import CurrentFailure
from croncord.state.state import ClusterState

_NEED_A_NODE: Final = frozenset({"late", "deadline", "no_node"})
"""The kinds that a job gets because its nodes are down."""
_RANK: Final = {kind: rank for rank, kind in enumerate(KINDS)}


@dataclass
class ProblemRow:
    """A problem with its consequences, or the failures with one cause."""

    id: str
    """The key of `lead`, or else the ID of the cause."""
    lead: Problem | None = None
    failures: list[CurrentFailure] = field(default_factory=list)
    """Newest first."""
    consequences: list[Problem] = field(default_factory=list)

    @property
    def problems(self) -> list[Problem]:
        return [self.lead, *self.consequences] if self.lead else self.consequences

    @property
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

    def job_names(self) -> list[str]:
        """Return the jobs of its failures and consequences, sorted."""
        failed = (it.job.name for it in self.failures)
        return sorted({*failed, *(it.name for it in self.consequences)})


async def group_problems(
    state: ClusterState,
    history: RunHistory,
    problems: Sequence[Problem],
    failures: Sequence[CurrentFailure],
) -> list[ProblemRow]:
    """Return the rows, worst first. `failures` stand for the problems of the kind `failure`."""
    outages = _Outages(state, history, [it for it in problems if it.kind in OUTAGE_KINDS])
    others = [it for it in problems if it.kind not in (*OUTAGE_KINDS, "failure")]
    late_heartbeats = {
        it.job_id: ProblemRow(it.key, it) for it in others if _is_late_heartbeat(state, it)
    }
    causes: dict[tuple[str, bool], ProblemRow] = {}
    of_jobs: dict[tuple[str, bool], ProblemRow] = {}
    async for failure in paced(failures):
        is_acknowledged = failure.entry.acknowledgment is not None
        row = outages.row_of_failure(failure)
        if row is None and failure.run.state is RunState.MISSED:
            row = late_heartbeats.get(failure.job.id)
        if row is None:
            row = causes.setdefault(
                (failure.cause.id, is_acknowledged), ProblemRow(failure.cause.id)
            )
        row.failures.append(failure)
        of_jobs.setdefault((failure.job.id, is_acknowledged), row)
    rows = [*outages.rows, *late_heartbeats.values(), *causes.values()]
    async for problem in paced(others):
        if _is_late_heartbeat(state, problem):
            continue
        row = outages.row_of_problem(problem)
        if row is None and problem.kind == "late":  # because it fails
            row = of_jobs.get((problem.job_id, problem.acknowledgment is not None))
        if row is None:
            rows.append(ProblemRow(problem.key, problem))
        else:
            row.consequences.append(problem)
    return sorted(rows, key=_severity)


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


def _severity(row: ProblemRow) -> tuple[bool, int, int, str]:
    """Failures sort by their number of jobs, and otherwise stay newest first."""
    if row.lead is None:
        return False, len(_RANK), -len({it.job.id for it in row.failures}), ""
    return not row.is_bad, _RANK[row.lead.kind], 0, row.lead.name


class _Outages:
    """Finds the node whose outage explains a failure or a job's problem."""

    def __init__(self, state: ClusterState, history: RunHistory, down: Iterable[Problem]) -> None:
        self._state, self._history = state, history
        self._admission = Admission.from_reports(state)
        self.rows: list[ProblemRow] = []
        self._by_node: dict[str, ProblemRow] = {}
        for problem in down:
            self.rows.append(row := ProblemRow(problem.key, problem))
            self._by_node |= dict.fromkeys(problem.nodes, row)

    def row_of_failure(self, failure: CurrentFailure) -> ProblemRow | None:
        if not self.rows:
            return None
        return next(filter(None, map(self._by_node.get, self._lacked(failure))), None)

    def row_of_problem(self, problem: Problem) -> ProblemRow | None:
        job = self._state.jobs.get(problem.job_id)
        if not self.rows or job is None:
            return None
        nodes = self._eligible(job) if problem.kind in _NEED_A_NODE else problem.nodes
        if nodes and all(it in self._by_node for it in nodes):
            return self._by_node[nodes[0]]
        return None

    def _lacked(self, failure: CurrentFailure) -> Sequence[str]:
        """Return the nodes of which the run lacked one."""
        run, silence = failure.run, failure.entry.silence
        if silence:
            return [silence.node]
        if run.reason not in (Reason.NODE_DOWN, Reason.UNREPORTED, Reason.NO_TARGET):
            return []
        if run.target:
            return [run.target]
        if run.state is RunState.LOST:
            record = self._state.run(run.id) or self._history.get(run.id)
            return [record.node] if record and record.node else []
        return self._eligible(failure.job)

    def _eligible(self, job: Job) -> Sequence[str]:
        """Return the nodes that can run the job, or else those that it names and that are gone."""
        nodes = self._admission.eligible(Requirements.of(self._state, job))
        gone = [it for it in job.spec.target.nodes if it not in self._state.nodes]
        return [it.name for it in nodes] or gone
