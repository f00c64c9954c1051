# Replicated state: CONTRIBUTING.md says how to change it.
"""Command handlers for runs: scheduling, assignment, claims and results."""

from datetime import datetime, timedelta
from typing import TypeVar

import msgspec

from croncord.domain.feature_level import reworded
from croncord.domain.model import Job, script_sha256
from croncord.domain.runs.gates import GATES, Source, stopping_pause
from croncord.domain.runs.lifecycle import Reason, RunEvent, RunState, move
from croncord.domain.runs.policy import retry_delay_seconds
from croncord.domain.runs.record import NO_FILES, Attempt, LogInfo, Messages, Run
from croncord.state.command import Command, LeaderCommand
from croncord.state.commands import (
    AssignRuns,
    ClaimRuns,
    ConcludeRuns,
    DecideTicks,
    Decision,
    FinishRuns,
    JobDecisions,
    RunResult,
)
from croncord.state.deferred_runs import skip_overlapped
from croncord.state.endings import (
    as_last_attempt,
    end_run,
    may_try_again,
    not_launched,
    skip_pending,
)
from croncord.state.inheritance import as_first_step
from croncord.state.overlapping import active_in_backfill, blocking_run
from croncord.state.reconnecting import as_reconnected
from croncord.state.reservations import is_accepted
from croncord.state.state import ClusterState, Outcome, refuse
from croncord.state.workers_apply import note_secrets

_END_EVENTS = {
    RunState.SUCCEEDED: RunEvent.SUCCEED,
    RunState.FAILED: RunEvent.FAIL,
    RunState.TIMED_OUT: RunEvent.TIME_OUT,
    RunState.KILLED: RunEvent.KILL,
    RunState.SKIPPED: RunEvent.SKIP,
    RunState.MISSED: RunEvent.MISS,
    RunState.LOST: RunEvent.LOSE,
}
_DECIDED_STATES = frozenset({RunState.PENDING, RunState.SKIPPED, RunState.MISSED})
_DECLARED_STATES = frozenset({RunState.SKIPPED, RunState.MISSED, RunState.LOST})
_REPORTED_STATES = frozenset(_END_EVENTS) - {RunState.SKIPPED, RunState.MISSED}
_DEFAULT_REASONS = {
    RunState.TIMED_OUT: Reason.TIMEOUT,
    RunState.KILLED: Reason.REQUESTED,
    RunState.LOST: Reason.NODE_RESTARTED,
}
"""Default reason for each state when the node reports none."""
_RETRIED_STATES = frozenset({RunState.FAILED, RunState.TIMED_OUT})
_NATURAL_END_STATES = frozenset({RunState.SUCCEEDED, *_RETRIED_STATES})

_DAY = timedelta(days=1)

C = TypeVar("C", bound=LeaderCommand)


def refuse_stale_term(state: ClusterState, command: LeaderCommand) -> Outcome | None:
    """Reject a command from an older Raft term, and record a newer term."""
    if command.term < state.term:
        return refuse(
            "stale_term",
            f"the leader has changed: Raft term {command.term} was replaced by term {state.term}",
            before=f"term {command.term} ended; term {state.term} decides",
        )
    state.term = command.term
    return None


def decide_ticks(state: ClusterState, command: DecideTicks) -> Outcome:
    """Create a run record per decision; the value is the IDs of the accepted jobs."""
    if refusal := refuse_stale_term(state, command):
        return refusal
    rows: list[Run] = []
    decided: list[str] = []
    for batch in command.jobs:
        job = state.jobs.get(batch.job_id)
        if job is None or job.version != batch.job_version or job.next_due != batch.due:
            continue
        if not _is_well_formed(batch):
            continue
        newest = max((made.nominal_time for made in batch.decisions), default=batch.due)
        state.put_job(
            msgspec.structs.replace(
                job,
                next_due=batch.next_due,
                decided_until=max(newest, job.decided_until or newest),
            )
        )
        firsts: dict[datetime, str] = {}
        for decision in sorted(
            # Active runs first, as in `store_runs`.
            batch.decisions,
            key=lambda made: state.level >= 2 and made.state is not RunState.PENDING,
        ):
            first = firsts.setdefault(decision.nominal_time, decision.run_id)
            if state.has_row(job.id, decision.run_id):
                continue
            row = _decided_row(state, job, decision, command)
            row = as_first_step(state, job, row, decision.environment)
            if first != row.id and state.level >= 2:  # same scheduled time, another node
                row = msgspec.structs.replace(row, flow=first)
            if not row.is_open:
                rows += end_run(state, row, command)
                continue
            state.put_run(row)
            note_secrets(state, row)
            # A pause may have been committed between the leader's decision and this command.
            if reason := stopping_pause(
                GATES[Source.SCHEDULE], job, is_cluster_paused=state.paused
            ):
                rows += skip_pending(state, [row], reason, command)
        decided.append(job.id)
    return Outcome(tuple(decided), rows=tuple(rows))


def _is_well_formed(batch: JobDecisions) -> bool:
    ahead = batch.next_due is None or batch.next_due > batch.due
    return ahead and all(
        decision.state in _DECIDED_STATES and decision.nominal_time >= batch.due
        for decision in batch.decisions
    )


def _decided_row(state: ClusterState, job: Job, decision: Decision, command: DecideTicks) -> Run:
    pending = decision.state is RunState.PENDING
    reason, detail, locks = decision.reason, decision.detail, job.spec.locks
    assigned = pending and decision.node is not None and is_accepted(state, decision.node, job)
    if assigned and (blocker := state.lock_blocker(decision.run_id, locks)):
        # The lock was taken after the leader decided, so the run must wait.
        assigned, reason, detail = False, Reason.LOCK_HELD, blocker
    if assigned and not state.has_room(decision.node or "", decision.run_id):
        assigned, reason = False, Reason.NO_CAPACITY
    if assigned and (other := blocking_run(state, job, decision.run_id, decision.target)):
        assigned = False
        detail = reworded(
            state.level, f"run {other} was still active", before=f"run {other} was in hand"
        )
    if assigned:
        state.fence += 1
    return Run(
        id=decision.run_id,
        job_id=job.id,
        job=job.name,
        job_version=job.version,
        script_sha256=script_sha256(job.spec.script),
        nominal_time=decision.nominal_time,
        due_at=decision.due_at,
        trigger=decision.trigger,
        state=decision.state,
        reason=reason,
        is_deferred=decision.is_deferred,
        environment=job.spec.default_parameter_values() | decision.environment,
        locks=locks,
        target=decision.target,
        shard_index=decision.shard_index,
        shard_count=decision.shard_count,
        node=decision.node if assigned else None,
        replicas=decision.replicas if assigned else (),
        fence=state.fence if assigned else 0,
        decided_at=command.at,
        decided_by=command.by,
        decided_term=command.term,
        assigned_at=command.at if assigned else None,
        assigned_by=command.by if assigned else "",
        assigned_term=command.term if assigned else 0,
        finished_at=None if pending else command.at,
        ended_by="" if pending else command.by,
        ended_term=0 if pending else command.term,
        detail=detail,
    )


def assign_runs(state: ClusterState, command: AssignRuns) -> Outcome:
    """Assign queued runs to nodes; the value is the assigned IDs."""
    if refusal := refuse_stale_term(state, command):
        return refusal
    assigned = []
    for assignment in command.assignments:
        run = state.open_runs.get(assignment.run_id)
        if run is None or run.attempt != assignment.attempt or run.state is not RunState.PENDING:
            continue
        if run.awaits_approval:
            continue
        if not is_accepted(state, assignment.node, state.job_version(run.job_id, run.job_version)):
            continue
        # The leader may not have seen one of its own assignments that was committed meanwhile.
        has_room = state.has_room(assignment.node, run.id) and _has_turn(state, run)
        if not has_room or state.lock_blocker(run.id, run.locks):
            continue
        state.fence += 1
        state.put_run(
            msgspec.structs.replace(
                run,
                node=assignment.node,
                replicas=assignment.replicas,
                assigned_at=command.at,
                assigned_by=command.by,
                assigned_term=command.term,
                fence=state.fence,
                reason=None,
                detail="",
            )
        )
        note_secrets(state, state.open_runs[run.id])
        assigned.append(run.id)
    return Outcome(tuple(assigned))


def _has_turn(state: ClusterState, run: Run) -> bool:
    """Check whether the concurrency policy or the backfill's limit lets the run start."""
    if not run.backfill:
        job = state.job_version(run.job_id, run.job_version)
        return job is None or not blocking_run(state, job, run.id, run.target)
    return len(active_in_backfill(state, run)) < run.max_parallel


def claim_runs(state: ClusterState, command: ClaimRuns) -> Outcome:
    """Grant the claims that are still assigned to the node; the value is the accepted IDs."""
    accepted = []
    for claim in command.claims:
        run = state.open_runs.get(claim.run_id)
        if run is None or run.node != command.node or run.attempt != claim.attempt:
            continue
        state_after = move(run.state, RunEvent.CLAIM)
        if state_after is None:
            continue
        state.put_run(msgspec.structs.replace(run, state=state_after, claimed_at=command.at))
        accepted.append(run.id)
    return Outcome(tuple(accepted))


def finish_runs(state: ClusterState, command: FinishRuns) -> Outcome:
    """Record results; the value is the changed IDs. Repeated results change nothing."""
    rows: list[Run] = []
    finished = []
    for result in command.results:
        run = state.open_runs.get(result.run_id) or state.lost.get(result.run_id)
        if run is not None and _is_late_result(run, result):
            run = as_last_attempt(run)
        if run is None or run.node != command.node or run.attempt != result.attempt:
            continue
        if result.state not in _REPORTED_STATES:
            continue
        state_after = move(run.state, _END_EVENTS[result.state])
        if state_after is None:
            continue
        by = command.by or f"node:{command.node}"
        if run.state is RunState.LOST and state.level >= 2 and by.startswith("node:"):
            run = as_reconnected(state, run, command.at)
        ended = _with_result(run, result, state_after, by)
        rows += skip_overlapped(state, ended, command)
        clock_is_sane = abs(result.finished_at - command.at) < _DAY
        rows += _end(state, ended, result.finished_at if clock_is_sane else command.at, command)
        finished.append(run.id)
    return Outcome(tuple(finished), rows=tuple(rows))


def _is_late_result(run: Run, result: RunResult) -> bool:
    """Check for a late result of a lost attempt whose successor has not started.

    The successor is then unnecessary: the run takes this result, and normal retry rules apply. This
    excludes an attempt that its node killed because it was marked lost.
    """
    if (
        run.state is not RunState.PENDING
        or not run.attempts
        or result.state not in _NATURAL_END_STATES
    ):
        return False
    last = run.attempts[-1]
    return last.state is RunState.LOST and last.number == result.attempt


def _with_result(run: Run, result: RunResult, state_after: RunState, by: str) -> Run:
    kill = run.kill
    if kill is not None:
        kill = msgspec.structs.replace(
            kill,
            signalled_at=result.signalled_at or kill.signalled_at,
            confirmed_at=result.finished_at,
            survivors=result.survivors,
        )
    reason = kill.reason if kill and state_after is RunState.KILLED else result.reason
    return msgspec.structs.replace(
        run,
        state=state_after,
        reason=reason or _DEFAULT_REASONS.get(state_after),
        ended_by=by,
        ended_term=0,
        started_at=result.started_at,
        finished_at=result.finished_at,
        exit_code=result.exit_code,
        signal=result.signal,
        cpu_seconds=result.cpu_seconds,
        max_rss_bytes=result.max_rss_bytes,
        log=result.log,
        excerpt=result.excerpt,
        messages=result.messages,
        files=result.files,
        detail=result.detail,
        kill=kill,
    )


def conclude_runs(state: ClusterState, command: ConcludeRuns) -> Outcome:
    """End runs as the leader decided; the value is the changed IDs."""
    if refusal := refuse_stale_term(state, command):
        return refusal
    rows: list[Run] = []
    concluded = []
    for conclusion in command.conclusions:
        run = state.open_runs.get(conclusion.run_id)
        if run is None or run.attempt != conclusion.attempt:
            continue
        if conclusion.state not in _DECLARED_STATES:
            continue
        if conclusion.reason is Reason.EXPIRED and run.approval and not run.awaits_approval:
            continue  # it was approved at the last moment
        state_after = move(run.state, _END_EVENTS[conclusion.state])
        if state_after is None:
            continue
        if run.state is RunState.PENDING:
            ended = not_launched(run, state_after, conclusion.reason, command, conclusion.detail)
            ended = msgspec.structs.replace(ended, ended_term=command.term)
            rows += end_run(state, ended, command)
            concluded.append(run.id)
            continue
        ended = msgspec.structs.replace(
            run,
            state=state_after,
            reason=conclusion.reason,
            finished_at=command.at,
            ended_by=command.by,
            ended_term=command.term,
            detail=conclusion.detail,
        )
        rows += _end(state, ended, command.at, command)
        concluded.append(run.id)
    return Outcome(tuple(concluded), rows=tuple(rows))


def _end(state: ClusterState, run: Run, at: datetime, command: Command) -> list[Run]:
    """Finalize the run, or queue its next attempt if the job's policy allows one."""
    delay_seconds = _next_attempt_in(state, run)
    if delay_seconds is None:
        return end_run(state, run, command)
    ended = Attempt(
        number=run.attempt,
        node=run.node or "",
        state=run.state,
        reason=run.reason,
        due_at=run.due_at,
        claimed_at=run.claimed_at,
        started_at=run.started_at,
        finished_at=run.finished_at,
        exit_code=run.exit_code,
        signal=run.signal,
        log=run.log,
        files=run.files,
        replicas=run.replicas,
    )
    fresh = msgspec.structs.replace(
        run,
        state=RunState.PENDING,
        reason=None,
        node=None,
        replicas=(),
        attempt=run.attempt + 1,
        attempts=(*run.attempts, ended),
        due_at=at + timedelta(seconds=delay_seconds),
        assigned_at=None,
        assigned_by="",
        assigned_term=0,
        claimed_at=None,
        claimed_by="",
        started_at=None,
        finished_at=None,
        ended_by="",
        ended_term=0,
        exit_code=None,
        signal=None,
        excerpt="",
        log=LogInfo() if state.level >= 2 else run.log,
        messages=Messages(),
        files=NO_FILES,
        detail="",
    )
    state.lost.pop(run.id, None)
    state.put_run(fresh)
    return []


def _next_attempt_in(state: ClusterState, run: Run) -> float | None:
    """Return the seconds until the next attempt, or None if this was the last.

    A run that was finalized as lost is not retried: its late result only corrects the record.
    """
    job = state.job_version(run.job_id, run.job_version)
    now = state.jobs.get(run.job_id)
    if job is None or now is None or run.kill is not None or run.id not in state.open_runs:
        return None
    if not may_try_again(state, now, run):
        return None
    if run.state in _RETRIED_STATES:
        return retry_delay_seconds(job.spec.retries, run.attempt)
    if run.state is RunState.LOST and job.spec.delivery == "at_least_once":
        return 0.0
    return None
