"""Since when the run history is complete, and the notice for a query that reaches further back."""

from collections.abc import Collection
from datetime import datetime, timedelta
from typing import Final

from croncord.clock.pacing import paced
from croncord.domain.model import Job
from croncord.domain.retention import Cutoff
from croncord.domain.runs.lifecycle import OPEN_STATES, RunState
from croncord.operations.runs import RetentionNotice
from croncord.protocol.ports import RunHistory
from croncord.service.auth.rbac import Caller
from croncord.service.auth.visibility import sees_job_id
from croncord.service.runs.history import job_ids_of
from croncord.service.runs.job_selection import JobSelection
from croncord.service.state_client import StateClient
from croncord.state.cluster.retention import retention_limits
from croncord.state.state import ClusterState
from croncord.text.format import count
from croncord.text.parsing import size_text
from croncord.text.timestamps import iso_utc

FINISHED: Final = frozenset(RunState) - OPEN_STATES
STARTED: Final = FINISHED - {RunState.SKIPPED, RunState.MISSED}


def complete_since(
    state: ClusterState,
    history: RunHistory,
    job_id: str,
    now: datetime,
    states: Collection[RunState] = FINISHED,
) -> Cutoff | None:
    """Return since when a job's records in these states are complete; None if none was deleted.

    Each retention pass notes what it deletes, so the result stays true after a limit is raised.
    """
    if noted := history.cutoffs.of(job_id, states):
        return noted
    # A stored history can lack both the note and the last run.
    days = retention_limits(state, job_id).days
    expired = now - timedelta(days=days)
    for run in state.result_of(job_id).entries.values():
        if run.state in states and run.nominal_time < expired and history.get(run.id) is None:
            return Cutoff(expired, "days", days)
    return None


async def retention_notice(
    client: StateClient,
    history: RunHistory,
    caller: Caller,
    selection: JobSelection,
    states: Collection[RunState],
    *,
    since: datetime | None,
) -> RetentionNotice | None:
    """Return a notice if retention has reached the part of the history that a query has read.

    The API returns it in the field `retention` of run lists and log searches. The CLI prints it to
    stderr.
    """
    state = client.state
    ref, job_ids = selection
    if ref:
        cutoffs = [
            (cutoff, job_id)
            for job_id in job_ids_of(state, ref)
            if (cutoff := complete_since(state, history, job_id, client.now(), states))
        ]
    elif not states or (since is not None and since >= history.cutoffs.newest):
        return None
    else:
        candidates = history.cutoffs.by_job if job_ids is None else job_ids
        cutoffs = [
            (cutoff, job_id)
            async for job_id in paced(list(candidates))
            if (cutoff := history.cutoffs.of(job_id, states))
        ]
    reached = [
        (cutoff, job)
        async for cutoff, job_id in paced(cutoffs)
        if (since is None or since < cutoff.at)
        and (job_ids is None or job_id in job_ids)
        and (job := state.job_or_deleted(job_id))
        and sees_job_id(state, caller, job_id)
    ]
    if not reached:
        return None
    cutoff, job = max(reached, key=lambda it: it[0].at)
    return RetentionNotice(
        complete_since=iso_utc(cutoff.at),
        job=job.name,
        jobs=len(reached),
        field=f"retention.{cutoff.cause}",
        limit=cutoff.limit,
        message=_message(state, job, cutoff, others=len(reached) - 1),
    )


def limit_text(field: str, limit: int) -> str:
    return size_text(limit) if field == "bytes" else f"{limit:,}"


def _message(state: ClusterState, job: Job, cutoff: Cutoff, *, others: int) -> str:
    at, cause, limit = cutoff
    keep = retention_limits(state, job.id)
    current = keep.by_field()[cause]
    text = (
        f"The history of job {job.name} is complete only since {iso_utc(at)}, because "
        f"retention.{cause} {'is' if current == limit else 'was'} {limit_text(cause, limit)}."
    )
    if others:
        text += f" Older runs of {count(others, 'other job')} can be missing too."
    if current > limit or job.id not in state.jobs:
        return text
    is_own = getattr(job.spec.retention, cause) is not None
    where = "the job" if is_own else "the job or the cluster"
    text += f" To keep more from now on, raise that limit (--keep-{cause}) for {where}."
    if cause == "days" and keep.has_age_exemptions:
        text += " It then also applies to the last runs and to open failures."
    return text
