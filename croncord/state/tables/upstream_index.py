# Replicated state: CONTRIBUTING.md says how to change it.
"""Index of the jobs upstream of awaited jobs, so that a command does not search a workflow."""

from collections.abc import Collection, Sequence


class UpstreamIndex:
    """Complete only while `outdated` is empty. It may retain jobs that are no longer awaited."""

    def __init__(self) -> None:
        self.outdated: set[str] = set()
        """IDs of the awaited jobs that need a `put`."""
        self._steps: dict[str, Sequence[str]] = {}
        self._awaited: dict[str, set[str]] = {}

    def require(self, awaited_id: str) -> None:
        if awaited_id not in self._steps:
            self.outdated.add(awaited_id)

    def put(self, awaited_id: str, step_ids: Sequence[str]) -> None:
        """Store the IDs of an awaited job and of all jobs upstream of it."""
        self._steps[awaited_id] = step_ids
        for step_id in step_ids:
            self._awaited.setdefault(step_id, set()).add(awaited_id)

    def awaited_after(self, job_id: str) -> Collection[str]:
        return self._awaited.get(job_id, ())

    def invalidate(self, job_id: str) -> None:
        """Drop the entries that depend on the job's `after`."""
        for awaited_id in list(self.awaited_after(job_id)):
            self.outdated.add(awaited_id)
            for step_id in self._steps.pop(awaited_id):
                self._awaited[step_id].remove(awaited_id)
                if not self._awaited[step_id]:
                    del self._awaited[step_id]
