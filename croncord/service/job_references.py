"""The jobs that use each calendar, secret or channel."""

from collections.abc import Callable, Iterable

from croncord.clock.pacing import checkpoint, paced
from croncord.domain.model import JobSpec
from croncord.service.auth.rbac import Caller
from croncord.service.lookup import seen_jobs
from croncord.state.state import ClusterState

_BATCH = 500


async def job_names_by(
    state: ClusterState, caller: Caller, references: Callable[[JobSpec], Iterable[str]]
) -> dict[str, list[str]]:
    """Map each referenced name to the sorted names of the caller's jobs, in one pass."""
    found: dict[str, set[str]] = {}
    for number, job in enumerate(seen_jobs(state, caller), 1):
        for name in references(job.spec):
            found.setdefault(name, set()).add(job.name)
        if number % _BATCH == 0:
            await checkpoint()
    return {name: sorted(jobs) async for name, jobs in paced(found.items())}
