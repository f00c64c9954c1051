# Replicated state: CONTRIBUTING.md says how to change it.
"""Retries: whether a run gets another attempt, and the record of that attempt."""

from datetime import datetime, timedelta
from typing import Any, Final

import msgspec

from croncord.domain.model import Job
from croncord.domain.runs.delays import retry_delay_seconds
from croncord.domain.runs.exit_codes import forbids_retry
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.record import NO_DETAILS, Attempt, AttemptDetails, Run
from croncord.domain.runs.status import status
from croncord.state.runs.holds import fields_in_conflict, follows_edits, held, pause_of
from croncord.state.runs.starting import with_version
from croncord.state.state import ClusterState

_ARCHIVED: Final = tuple(it for it in Attempt.__struct_fields__ if it not in ("number", "details"))
_DETAILS: Final = AttemptDetails.__struct_fields__
_DISCARDED: Final = (
    "assigned_at",
    "assigned_by",
    "assigned_term",
    "claimed_by",
    "ended_by",
    "ended_term",
    "messages",
    "excerpt",
    "detail",
)
ATTEMPT_FIELDS: Final = frozenset({*_ARCHIVED, *_DETAILS, *_DISCARDED})
"""The fields of `Run` that describe its current attempt."""
_DEFAULTS: Final = {
    it.name: it.default for it in msgspec.structs.fields(Run) if it.name in ATTEMPT_FIELDS
}


def queue_retry(state: ClusterState, run: Run, at: datetime) -> bool:
    """Queue the next attempt of a run whose attempt has ended, if the job's policy allows one."""
    delay_seconds = next_attempt_in(state, run)
    if delay_seconds is None or run.id not in state.open_runs:
        return False
    fields = _DEFAULTS | {
        "state": RunState.PENDING,
        "due_at": at + timedelta(seconds=delay_seconds),
        "attempt": run.attempt + 1,
        "attempts": (*run.attempts, _archived(run)),
    }
    state.lost.pop(run.id, None)
    run = msgspec.structs.replace(run, **fields)
    if pause := pause_of(state, run):
        run = held(run, pause)
    state.put_run(with_version(run, state.jobs[run.job_id]) if follows_edits(run) else run)
    return True


def _archived(run: Run) -> Attempt:
    fields = _values(run, _ARCHIVED)
    fields["node"] = run.node or ""
    fields["details"] = AttemptDetails(**_values(run, _DETAILS))
    return Attempt(number=run.attempt, **fields)


def _values(source: Run | Attempt | AttemptDetails, names: tuple[str, ...]) -> dict[str, Any]:
    return {name: getattr(source, name) for name in names}


def next_attempt_in(state: ClusterState, run: Run) -> float | None:
    """Return the seconds until the next attempt, or None if this was the last."""
    job = state.job_version(run.job_id, run.job_version)
    now = state.jobs.get(run.job_id)
    if job is None or now is None or run.kill is not None or run.late_report == "older":
        return None
    if not _may_try_again(state, now, run) or forbids_retry(job.spec.exit_codes, run):
        return None
    is_cut_off = run.state is RunState.LOST or run.reason is Reason.NODE_STOPPED
    if is_cut_off and job.spec.delivery == "at_least_once":
        return 0.0
    if status(run).broke == "retried":
        return retry_delay_seconds(job.spec.retries, run.attempt)
    return None


def as_last_attempt(run: Run) -> Run:
    """Revert a run that is waiting for a retry to the result of its last attempt."""
    *before, last = run.attempts
    fields = _values(last, _ARCHIVED) | {
        "node": last.node or None,
        "due_at": last.due_at or run.nominal_time,
        "attempt": last.number,
        "attempts": tuple(before),
    }
    if last.details != NO_DETAILS:  # an old record has them in the run itself
        fields |= _values(last.details, _DETAILS)
    return msgspec.structs.replace(run.unassigned(), **fields)


def _may_try_again(state: ClusterState, job: Job, run: Run) -> bool:
    """Check that no pause applies to the retry, or that the pause can hold it."""
    if pause_of(state, run) is None:
        return True
    return not fields_in_conflict(state, run, job.spec)
