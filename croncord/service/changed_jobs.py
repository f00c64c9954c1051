"""Keeps an index of a reader in step with the jobs, at the cost of the jobs that have changed."""

from collections.abc import AsyncIterator

from croncord.clock.pacing import checkpoint
from croncord.domain.model import Job
from croncord.service.changed_keys import ChangedKeys
from croncord.service.state_client import StateClient


class ChangedJobs:
    """The jobs that an index has not examined since they changed. At first, these are all jobs."""

    def __init__(self, client: StateClient) -> None:
        self._client = client
        self._keys = ChangedKeys()
        self._pending: list[str] = []

    def skip(self) -> None:
        """Ignore the changes so far."""
        self._keys.since_last(self._client.state.jobs.stamps)

    async def each(self) -> AsyncIterator[tuple[str, Job | None]]:
        """Yield each ID with its job, or with None if that was deleted.

        Concurrent callers share the work. If they await something in their loop, they need a lock.
        """
        self._pending += self._keys.since_last(self._client.state.jobs.stamps)
        while self._pending:
            job_id = self._pending[-1]
            yield job_id, self._client.state.jobs.get(job_id)
            self._pending.pop()  # only now, because the caller may be cancelled
            await checkpoint()
