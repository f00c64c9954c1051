# Replicated state: CONTRIBUTING.md says how to change it.
"""The leader's scheduling decisions and its assignments of runs to nodes."""

from collections.abc import Container, Iterable, Mapping, Sequence
from datetime import date, datetime
from itertools import groupby
from typing import NamedTuple

import msgspec

from croncord.domain.jobs.eligibility import expected_nodes
from croncord.domain.model import Instant, Job, script_sha256
from croncord.domain.runs.gates import GATES, Source, stopping_pause
from croncord.domain.runs.lifecycle import KnownTrigger, MaybeReason, Reason, RunState
from croncord.domain.runs.record import Run, tick_run_id
from croncord.state.business_days import calendar_revision
from croncord.state.cluster.reservations import is_accepted
from croncord.state.cluster.workers import note_secrets
from croncord.state.command import LeaderCommand, Part
from croncord.state.delegations.expecting import RECLAIMED, expect, forget_reclaimed, owners_at
from croncord.state.runs.backlog import TimeRange, add_to_backlog
from croncord.state.runs.concurrency import backfill_runs_with_node, blocking_run
from croncord.state.runs.endings import end_run, skip_pending, store_runs
from croncord.state.runs.missed_times import MISSED_TIMES, MissedTimes
from croncord.state.runs.starting import fan_out
from croncord.state.state import ClusterState, Outcome
from croncord.state.waiting.progress import with_wait
from croncord.state.workflows.inheritance import as_first_step

_DECIDED_STATES = frozenset({RunState.PENDING, RunState.SKIPPED, RunState.MISSED})


class Decision(Part, frozen=True, kw_only=True):
    """The scheduling decision for one scheduled time on one target."""

    run_id: str
    nominal_time: Instant
    due_at: Instant
    trigger: KnownTrigger
    state: RunState
    """Pending, skipped or missed."""
    reason: MaybeReason = None
    node: str | None = None
    replicas: tuple[str, ...] = ()
    target: str = ""
    shard_index: int = 0
    shard_count: int = 1
    detail: str = ""
    """The leader's explanation of the decision."""
    environment: dict[str, str] = {}  # noqa: RUF012  # as above
    """Parameter values set by the schedule that triggered the run."""
    is_deferred: bool = False
    """Queued behind an active run instead of skipped; see `croncord.domain.runs.deferral`."""
    business_date: date | None = None
    earlier: tuple[TimeRange, ...] = ()
    """Earlier times that are missed or skipped likewise; see `croncord.state.runs.backlog`."""


class JobDecisions(Part, frozen=True, kw_only=True):
    """All decisions for one job up to its next scheduled time.

    Rejected if the job has another version or its first undecided time is not `due`.
    """

    job_id: str
    job_version: int
    due: Instant
    next_due: Instant | None
    decisions: tuple[Decision, ...]
    calendar_revision: int = 0
    """Of the business calendars from which `next_due` was computed."""


class _AfterDelegation(NamedTuple):
    """What recording a job's delegated times leaves for its other runs."""

    decisions: Sequence[Decision]
    """Those that no delegation covers."""
    first_ids: dict[datetime, str]
    """By scheduled time, its first run. The runs on other nodes join that workflow run."""
    rows: list[Run]
    """The records that became final."""


class DecideTicks(LeaderCommand[tuple[str, ...]], frozen=True, kw_only=True, tag="DecideTicks"):
    """A batch of scheduling decisions for several jobs."""

    jobs: tuple[JobDecisions, ...]

    def apply(self, state: ClusterState) -> Outcome[tuple[str, ...]]:
        """Create a run record per decision; the value is the IDs of the accepted jobs."""
        rows: list[Run] = []
        decided: list[str] = []
        for batch in self.jobs:
            job = state.jobs.get(batch.job_id)
            if job is None or not _is_current(state, job, batch) or not _is_well_formed(batch):
                continue
            _advance_schedule(state, job, batch)
            rows += self._create_runs(state, job, batch.decisions)
            decided.append(job.id)
        return Outcome(tuple(decided), rows=tuple(rows))

    def _create_runs(
        self, state: ClusterState, job: Job, decisions: Sequence[Decision]
    ) -> list[Run]:
        """Create the runs of one job's decisions. Return the records that became final."""
        decisions, first_ids, rows = self._record_delegated(state, job, decisions)
        # Active runs first, as in `store_runs`.
        decisions = sorted(decisions, key=lambda it: it.state is not RunState.PENDING)
        for decision in decisions:
            first_id = first_ids.setdefault(decision.nominal_time, decision.run_id)
            if state.has_row(job.id, decision.run_id):
                continue
            row = _decided_row(state, job, decision, self)
            row = as_first_step(state, job, row, decision.environment)
            if first_id != row.id:
                row = msgspec.structs.replace(row, flow=first_id)
            if row.is_open:
                rows += self._store_pending(state, job, row)
            else:
                ended = end_run(state, row, self)
                rows += ended
                if decision.earlier:
                    add_to_backlog(state, job, ended, decision.earlier)
        return rows

    def _store_pending(self, state: ClusterState, job: Job, run: Run) -> list[Run]:
        """Store a run that is to start, or its group. Return the records that became final."""
        run = with_wait(state, job, run)
        runs = fan_out(state, job, run) if job.spec.has_groups else [run]
        rows = store_runs(state, runs, self)
        note_secrets(state, run)
        # A pause may have been committed between the leader's decision and this command.
        if reason := stopping_pause(GATES[Source.SCHEDULE], job, is_cluster_paused=state.paused):
            rows += skip_pending(state, runs, reason, self)
        return rows

    def _record_delegated(
        self, state: ClusterState, job: Job, decisions: Sequence[Decision]
    ) -> _AfterDelegation:
        """Record delegated times as unreported, whatever was decided."""
        if not state.delegations.of_job(job.id) and job.id not in RECLAIMED.of(state):
            return _AfterDelegation(decisions, {}, [])
        rest: list[Decision] = []
        first_ids: dict[datetime, str] = {}
        rows: list[Run] = []
        for time, group in groupby(decisions, lambda it: it.nominal_time):
            by_target = {it.target: it for it in group}
            first = next(iter(by_target.values()))
            oldest_time = first.earlier[0].first if first.earlier else time
            owners = owners_at(state, job.id, oldest_time)
            if not owners:
                rest += by_target.values()
                continue
            first_node = owners[min(owners)].terms.target
            if job.spec.target.every_node:
                first_ids[time] = tick_run_id(job, time, first_node)
            for name in sorted(owners):
                decision = by_target.get(name) or msgspec.structs.replace(first, target="")
                row = _decided_row(state, job, _as_undecided(decision), self)
                rows += expect(
                    state,
                    owners[name],
                    row,
                    earlier=first.earlier,
                    first_node=first_node,
                    command=self,
                )
            rest += _for_other_nodes(state, job, by_target, owners)
        forget_reclaimed(state, state.jobs[job.id])
        return _AfterDelegation(rest, first_ids, rows)

    def affected_run_ids(self) -> Iterable[str]:
        return (decision.run_id for batch in self.jobs for decision in batch.decisions)


def _as_undecided(decision: Decision) -> Decision:
    """Drop the leader's verdict: the node that has the delegation starts, skips or misses the run."""
    return msgspec.structs.replace(
        decision, state=RunState.PENDING, node=None, detail="", is_deferred=False
    )


def _for_other_nodes(
    state: ClusterState, job: Job, made: Mapping[str, Decision], owners: Container[str]
) -> list[Decision]:
    """Return one time's decisions, given by target, for the nodes that have no delegation."""
    if not job.spec.target.every_node:
        return []
    whole = made.get("")  # a decision without a target stands for all nodes
    if whole is None:
        return [it for target, it in made.items() if target not in owners]
    names = [it.name for it in expected_nodes(job, state) if it.name not in owners]
    if whole.state is RunState.SKIPPED:
        return [whole] if names else []
    return [
        msgspec.structs.replace(whole, run_id=tick_run_id(job, whole.nominal_time, it), target=it)
        for it in names
    ]


class CatchUp(Part, frozen=True, kw_only=True):
    """Ignored if the job's version or missed times have changed."""

    job_id: str
    job_version: int
    missed: MissedTimes
    decision: Decision | None = None


class DecideCatchUps(LeaderCommand[None], frozen=True, kw_only=True, tag="DecideCatchUps"):
    """Replace each job's entry in `MISSED_TIMES` by at most one run."""

    jobs: tuple[CatchUp, ...]

    def apply(self, state: ClusterState) -> Outcome[None]:
        rows: list[Run] = []
        table = MISSED_TIMES.of(state)
        for it in self.jobs:
            job = state.jobs.get(it.job_id)
            decision = it.decision
            if table.get(it.job_id) != it.missed or (job and job.version != it.job_version):
                continue
            del table[it.job_id]
            if job is None or decision is None or decision.state not in _DECIDED_STATES:
                continue
            if state.has_row(job.id, decision.run_id):
                continue
            row = _decided_row(state, job, decision, self)
            row = as_first_step(state, job, row, decision.environment)
            rows += store_runs(state, [row], self)
            pause = stopping_pause(GATES[Source.CATCH_UP], job, is_cluster_paused=state.paused)
            if pause and row.is_open:
                rows += skip_pending(state, [row], pause, self)
        return Outcome(None, rows=tuple(rows))

    def affected_run_ids(self) -> Iterable[str]:
        return (it.decision.run_id for it in self.jobs if it.decision)


def _is_current(state: ClusterState, job: Job, batch: JobDecisions) -> bool:
    """Whether the job, its next time and its business days are still as the leader saw them."""
    if job.version != batch.job_version or job.next_due != batch.due:
        return False
    return batch.calendar_revision == calendar_revision(state, job.spec)


def _advance_schedule(state: ClusterState, job: Job, batch: JobDecisions) -> None:
    newest = max((it.nominal_time for it in batch.decisions), default=batch.due)
    until = max(newest, job.decided_until or newest)
    state.put_job(msgspec.structs.replace(job, next_due=batch.next_due, decided_until=until))


def _is_well_formed(batch: JobDecisions) -> bool:
    ahead = batch.next_due is None or batch.next_due > batch.due
    return ahead and all(
        decision.state in _DECIDED_STATES
        and decision.nominal_time >= batch.due
        and all(batch.due <= it.first <= it.last < decision.nominal_time for it in decision.earlier)
        for decision in batch.decisions
    )


def _decided_row(
    state: ClusterState, job: Job, decision: Decision, command: DecideTicks | DecideCatchUps
) -> Run:
    """Return the record for a decision: skipped or missed, queued, or assigned to its node."""
    run = _new_row(job, decision, command)
    if decision.state is not RunState.PENDING:
        return msgspec.structs.replace(
            run, finished_at=command.at, ended_by=command.by, ended_term=command.term
        )
    if decision.node is None:
        return run
    if queued := _kept_in_queue(state, job, run, decision.node):
        return queued
    state.fence += 1
    return msgspec.structs.replace(
        run,
        node=decision.node,
        replicas=decision.replicas,
        fence=state.fence,
        assigned_at=command.at,
        assigned_by=command.by,
        assigned_term=command.term,
    )


def _kept_in_queue(state: ClusterState, job: Job, run: Run, node: str) -> Run | None:
    """Return the run as queued if it cannot start on the node that the leader chose; else None.

    The state may have changed since the leader decided: another run took the lock, for example.
    """
    if not is_accepted(state, node, job):
        return run
    if blocker := state.lock_blocker(run.id, run.locks):
        return msgspec.structs.replace(run, reason=Reason.LOCK_HELD, detail=blocker)
    if not state.has_room(node, run.id):
        return msgspec.structs.replace(run, reason=Reason.NO_CAPACITY)
    if other := blocking_run(state, job, run.id, run.target):
        detail = f"run {other} was still active"
        return msgspec.structs.replace(run, detail=detail)
    return None


def _new_row(job: Job, decision: Decision, command: DecideTicks | DecideCatchUps) -> Run:
    return Run(
        id=decision.run_id,
        job_id=job.id,
        job=job.name,
        job_version=job.version,
        script_sha256=script_sha256(job.spec.script),
        image=job.spec.container.image,
        nominal_time=decision.nominal_time,
        business_date=decision.business_date,
        due_at=decision.due_at,
        trigger=decision.trigger,
        state=decision.state,
        reason=decision.reason,
        is_deferred=decision.is_deferred,
        environment=job.spec.default_parameter_values() | decision.environment,
        locks=job.spec.locks,
        target=decision.target,
        shard_index=decision.shard_index,
        shard_count=decision.shard_count,
        decided_at=command.at,
        decided_by=command.by,
        decided_term=command.term,
        detail=decision.detail,
    )


class Assignment(Part, frozen=True, kw_only=True):
    """The assignment of a queued run to a node."""

    run_id: str
    attempt: int
    node: str
    replicas: tuple[str, ...] = ()
    business_date: date | None = None
    """For a run that was created without one, such as by a node that joins or boots."""


class AssignRuns(LeaderCommand[tuple[str, ...]], frozen=True, kw_only=True, tag="AssignRuns"):
    """Assign queued runs to nodes, including unclaimed runs of nodes that went down."""

    assignments: tuple[Assignment, ...]

    def apply(self, state: ClusterState) -> Outcome[tuple[str, ...]]:
        """Assign queued runs to nodes; the value is the assigned IDs."""
        assigned = []
        for assignment in self.assignments:
            run = state.open_runs.get(assignment.run_id)
            if run is None or run.attempt != assignment.attempt or not run.is_withdrawable:
                continue
            if run.lacks_turn or run.awaits_approval or run.is_waiting or run.is_held:
                continue
            if not is_accepted(
                state, assignment.node, state.job_version(run.job_id, run.job_version)
            ):
                continue
            # The leader may not have seen one of its own assignments that was committed meanwhile.
            if not state.has_room(assignment.node, run.id) or is_blocked(state, run):
                continue
            state.fence += 1
            state.put_run(
                msgspec.structs.replace(
                    run,
                    node=assignment.node,
                    replicas=assignment.replicas,
                    business_date=run.business_date or assignment.business_date,
                    assigned_at=self.at,
                    assigned_by=self.by,
                    assigned_term=self.term,
                    fence=state.fence,
                    reason=None,
                    detail="",
                )
            )
            note_secrets(state, state.open_runs[run.id])
            assigned.append(run.id)
        return Outcome(tuple(assigned))

    def affected_run_ids(self) -> Iterable[str]:
        return (assignment.run_id for assignment in self.assignments)


def is_blocked(state: ClusterState, run: Run) -> bool:
    """Check whether another run has this one's turn or one of its locks."""
    return not _has_turn(state, run) or bool(state.lock_blocker(run.id, run.locks))


def _has_turn(state: ClusterState, run: Run) -> bool:
    """Check whether the concurrency policy or the backfill's limit lets the run start."""
    if not run.backfill:
        job = state.job_version(run.job_id, run.job_version)
        return job is None or not blocking_run(state, job, run.id, run.target)
    if state.earlier_waiting_run(run):
        return False
    return len(backfill_runs_with_node(state, run)) < run.max_parallel
