# Replicated state: CONTRIBUTING.md says how to change it.
"""A job's result: the outcome of its newest due time, and the last result on each node.

This is `group_outcome`, which `ResultBuilder` updates one finished run at a time. The state keeps only
a few run records per job, and a job may run on hundreds of nodes, so the result holds a short entry
per node. Work that is still owed is in `croncord.domain.jobs.failures`.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from datetime import datetime
from typing import Self

import msgspec

from croncord.domain.jobs.eligibility import EligibilityTables, is_expected
from croncord.domain.model import Instant, Job, Value
from croncord.domain.runs.lifecycle import MaybeReason, RunState
from croncord.domain.runs.placement import overlap_scope
from croncord.domain.runs.record import Run
from croncord.domain.runs.status import (
    FAILURE_STATES,
    counted_runs,
    describe_runs,
    status,
    worst_state,
)


class RunEntry(Value, frozen=True, kw_only=True, array_like=True):
    """The fields of a finished run that a job's result needs."""

    id: str
    flow: str
    """Its workflow run; a stored entry can lack it for the further nodes of a due time."""
    lane: str
    state: RunState
    target: str
    shard_count: int
    nominal_time: datetime
    decided_at: datetime
    generation: int
    is_rerun: bool
    fence: int
    finished_at: datetime | None
    exit_code: int | None
    node_left: bool = False
    reason: MaybeReason = None

    @classmethod
    def of(cls, run: Run) -> Self:
        return cls(
            id=run.id,
            flow=run.flow if run.shard_index else run.flow_id,
            lane=run.inherited.lane,
            state=run.state,
            target=run.target,
            shard_count=run.shard_count,
            nominal_time=run.nominal_time,
            decided_at=run.decided_at,
            generation=run.inherited.generation,
            is_rerun=bool(run.rerun_of),
            fence=run.fence,
            finished_at=run.finished_at,
            exit_code=run.exit_code,
            node_left=run.node_left,
            reason=run.reason,
        )

    @property
    def order(self) -> tuple[datetime, datetime, bool, int]:
        """Sort key: by due time, then in the order of events."""
        return self.nominal_time, self.decided_at, self.is_rerun, self.fence

    def supersedes(self, other: Self) -> bool:
        """Return whether this run is newer. Within a workflow run, this does not use clocks."""
        if self.flow == other.flow and self.generation != other.generation:
            return self.generation > other.generation
        return self.order > other.order


class Acknowledgment(Value, frozen=True, kw_only=True):
    """A user's confirmation that a failure is known."""

    state: RunState
    """The state of the run at that time. A lost run that turns out to have failed is a new failure."""
    by: str
    at: datetime
    note: str = ""
    until: Instant | None = None
    any_error: bool = False
    """It also covers the job's further failures, whatever their cause."""
    is_routine: bool = False
    """Whether a schedule was going to do the same work, apart from its date."""

    @property
    def only_silences(self) -> bool:
        """Whether the user has asked for more than the default, and so still wants the work."""
        return self.until is not None or self.any_error


class JobResult(Value, frozen=True, kw_only=True):
    """The summary of a job's finished runs. A scope is a node for per-node jobs, else empty."""

    latest: dict[str, RunEntry] = msgspec.field(default_factory=dict)
    """The runs of the newest due time: the newest one for each workflow run and `Run.slot`."""
    conclusive: dict[str, RunEntry] = msgspec.field(default_factory=dict)
    """By scope, the newest run that did its work or is in `FAILURE_STATES`."""
    dropped: dict[str, RunEntry] = msgspec.field(default_factory=dict)
    """By scope, the last run that was skipped or replaced unintentionally, after the conclusive one."""
    succeeded_at: datetime | None = None
    """When the job last did its work, and finished successfully on all of its nodes."""

    @property
    def entries(self) -> dict[str, RunEntry]:
        """All runs in it, by ID."""
        tables = self.latest, self.conclusive, self.dropped
        return {run.id: run for table in tables for run in table.values()}

    @property
    def current(self) -> list[RunEntry]:
        """The runs that count: of several workflow runs for one due time, those of the newest."""
        entries = self.latest.values()
        if len(entries) < 2:
            return [*entries]
        known = [it for it in entries if it.flow]
        flow = max(known, key=lambda it: (it.order, it.id)).flow if known else ""
        return [it for it in entries if it.flow in ("", flow)]

    @property
    def worst(self) -> RunEntry | None:
        """The run that decides the job's state."""
        return worst_entry(self.current)

    @property
    def state(self) -> RunState | None:
        """The state of the worst run; None without runs, or while a successful step lacks nodes.

        A node can start an every-node step by itself, when the upstream job has finished there.
        """
        current = self.current
        worst = worst_entry(current)
        if worst is None or (worst.state is RunState.SUCCEEDED and _lacks_nodes(current)):
            return None
        return worst.state

    @property
    def text(self) -> str:
        """For example "failed on 1 of 4 nodes"; empty without runs."""
        return describe_runs(self.current) if self.latest else ""

    def failures(self, job: Job, tables: EligibilityTables) -> list[RunEntry]:
        """Return the runs in `FAILURE_STATES` that no success on their node has followed."""
        found = {it.id: it for it in self.current if it.state in FAILURE_STATES}
        found |= {it.id: it for it in self.conclusive.values() if it.state in FAILURE_STATES}
        scopes = ((overlap_scope(job.spec.target, it.target), it) for it in found.values())
        return [it for scope, it in scopes if is_current_scope(scope, job, tables)]


def worst_entry(entries: Collection[RunEntry]) -> RunEntry | None:
    """Return the newest of the runs with the worst state."""
    if len(entries) < 2:
        return next(iter(entries), None)
    entries = counted_runs(entries)
    state = worst_state(it.state for it in entries)
    return max(
        (it for it in entries if it.state is state),
        key=lambda it: (-status(it).rank, it.order, it.id),
    )


def _lacks_nodes(entries: Iterable[RunEntry]) -> bool:
    """Return whether a workflow step has runs on only some of its nodes."""
    steps = [(it.lane.partition("/")[0], it) for it in entries if it.lane]
    if not steps:
        return False
    nodes = Counter(path for path, _ in {(path, it.target) for path, it in steps})
    return any(nodes[path] < it.shard_count for path, it in steps)


def is_current_scope(scope: str, job: Job, tables: EligibilityTables) -> bool:
    """Return whether the job can still succeed in a scope: its node must exist and match."""
    if not scope:
        return True
    is_per_node = overlap_scope(job.spec.target, scope) == scope
    node = tables.nodes.get(scope) if is_per_node else None
    return node is not None and is_expected(job, node)


def was_never_due(run: Run) -> bool:
    """Return whether a delayed run was canceled before it was due, and so is not a result."""
    return run.is_later and (run.finished_at or run.decided_at) < run.nominal_time


def without_run(result: JobResult, run_id: str) -> JobResult:
    """Return the result without a lost run that is active again."""
    return msgspec.structs.replace(
        result,
        latest=_without(result.latest, run_id),
        conclusive=_without(result.conclusive, run_id),
    )


def without_nodes(result: JobResult, until: datetime) -> JobResult:
    """Return the result without the entries for single nodes, from before the job had `rollout`."""
    conclusive, dropped = (
        {scope: it for scope, it in entries.items() if not scope or it.nominal_time > until}
        for entries in (result.conclusive, result.dropped)
    )
    return msgspec.structs.replace(result, conclusive=conclusive, dropped=dropped)


def _without(entries: Mapping[str, RunEntry], run_id: str) -> dict[str, RunEntry]:
    return {key: it for key, it in entries.items() if it.id != run_id}
