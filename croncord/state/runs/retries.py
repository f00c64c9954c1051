# Replicated state: CONTRIBUTING.md says how to change it.
"""Retries: whether a run gets another attempt, and the record of that attempt."""

from datetime import datetime, timedelta

import msgspec

from croncord.domain.feature_level import Rule
from croncord.domain.model import Job
from croncord.domain.runs.exit_codes import forbids_retry
from croncord.domain.runs.gates import gates_of, stopping_pause
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import NO_FILES, Attempt, LogInfo, Messages, Run
from croncord.domain.runs.retries import retry_delay_seconds
from croncord.state.state import ClusterState

RETRIED_STATES = frozenset({RunState.FAILED, RunState.TIMED_OUT})


def queue_retry(state: ClusterState, run: Run, at: datetime) -> bool:
    """Queue the next attempt of a run whose attempt has ended, if the job's policy allows one."""
    delay_seconds = _next_attempt_in(state, run)
    if delay_seconds is None:
        return False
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
        image_digest=run.image_digest,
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
        log=LogInfo() if state.has(Rule.RETRY_RESETS_LOG) else run.log,
        messages=Messages(),
        files=NO_FILES,
        image_digest="",
        detail="",
    )
    state.lost.pop(run.id, None)
    state.put_run(fresh)
    return True


def _next_attempt_in(state: ClusterState, run: Run) -> float | None:
    """Return the seconds until the next attempt, or None if this was the last.

    A run that was finalized as lost is not retried: its late result only corrects the record.
    """
    job = state.job_version(run.job_id, run.job_version)
    now = state.jobs.get(run.job_id)
    if job is None or now is None or run.kill is not None or run.id not in state.open_runs:
        return None
    if not _may_try_again(state, now, run) or forbids_retry(job.spec.exit_codes, run):
        return None
    if run.state in RETRIED_STATES:
        return retry_delay_seconds(job.spec.retries, run.attempt)
    if run.state is RunState.LOST and job.spec.delivery == "at_least_once":
        return 0.0
    return None


def as_last_attempt(run: Run) -> Run:
    """Revert a run that is waiting for a retry to the result of its last attempt."""
    *before, last = run.attempts
    return msgspec.structs.replace(
        run,
        state=last.state,
        reason=last.reason,
        node=last.node or None,
        attempt=last.number,
        attempts=tuple(before),
        replicas=last.replicas,
        due_at=last.due_at or run.nominal_time,
        assigned_at=None,
        assigned_by="",
        assigned_term=0,
        claimed_at=last.claimed_at,
        started_at=last.started_at,
        finished_at=last.finished_at,
        exit_code=last.exit_code,
        signal=last.signal,
        log=last.log,
        files=last.files,
        image_digest=last.image_digest,
    )


def _may_try_again(state: ClusterState, job: Job, run: Run) -> bool:
    """Check that no pause blocks a retry. Manual runs are exempt from pauses."""
    return stopping_pause(gates_of(run), job, is_cluster_paused=state.paused) is None
