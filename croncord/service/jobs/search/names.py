"""The job names with a prefix, from the index of names."""

from itertools import islice, takewhile
from typing import Final

from croncord.clock.pacing import checkpoint, paced
from croncord.domain.model import Job
from croncord.operations.jobs import NamedJob
from croncord.service.auth.rbac import Caller
from croncord.service.auth.redaction import redact_job
from croncord.service.auth.visibility import sees
from croncord.state.state import ClusterState

_BATCH: Final = 500
_SUMMARY_CHARACTERS: Final = 200


async def names_with_prefix(state: ClusterState, caller: Caller, prefix: str) -> list[NamedJob]:
    """Return the visible jobs whose names begin with `prefix`, sorted by name."""
    exact = state.job_named(prefix)
    found = [_named(state, caller, exact)] if exact and sees(caller, exact) else []
    after = prefix
    while batch := _next_batch(state, prefix, after):
        found += [_named(state, caller, it) async for it in paced(batch) if sees(caller, it)]
        after = batch[-1].name
        await checkpoint()
    return found


def _next_batch(state: ClusterState, prefix: str, after: str) -> list[Job]:
    jobs = takewhile(lambda job: job.name.startswith(prefix), state.jobs_by_name(after))
    return list(islice(jobs, _BATCH))


def _named(state: ClusterState, caller: Caller, job: Job) -> NamedJob:
    seen = redact_job(state, caller, job) if job.spec.description else job
    summary = seen.spec.description[:_SUMMARY_CHARACTERS].partition("\n")[0]
    return NamedJob(name=job.name, summary=summary)
