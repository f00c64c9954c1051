# Replicated state: CONTRIBUTING.md says how to change it.
"""The retained versions of each job, oldest first.

Old versions are packed, and on a member they are on disk. Starting and finishing a run reads neither:
the newest version of each job stays in memory, and so do older ones while active runs use them.
"""

from collections.abc import Collection
from datetime import datetime
from typing import Final

from croncord.domain.model import Job
from croncord.state.tables.packed_table import PackedTable, Store, Stored

VERSIONS_KEPT: Final = 20


class JobVersions(PackedTable[tuple[Job, ...]]):
    """By job ID, the last `VERSIONS_KEPT` versions and those that active runs need."""

    def __init__(self, store: Store) -> None:
        super().__init__(tuple[Job, ...], store)
        self._newest: dict[str, Job] = {}
        self._over_limit: set[str] = set()
        self._in_use: dict[str, dict[int, Job | None]] = {}

    def __setitem__(self, key: str, value: tuple[Job, ...]) -> None:
        super().__setitem__(key, value)
        self._forget(key)
        if value:
            self._newest[key] = self[key][-1]
        if len(value) > VERSIONS_KEPT:
            self._over_limit.add(key)

    def __delitem__(self, key: str) -> None:
        super().__delitem__(key)
        self._forget(key)

    def find(self, job_id: str, version: int, *, is_active: bool) -> Job | None:
        """Return a version if it is retained. For an active job, it stays in memory until `release`."""
        newest = self._newest.get(job_id)
        if newest is None or newest.version == version:
            return newest
        found = self._in_use.setdefault(job_id, {}) if is_active else {}
        if version not in found:
            matches = (job for job in reversed(self[job_id]) if job.version == version)
            found[version] = next(matches, None)
        return found[version]

    def release(self, job_id: str) -> None:
        """Drop the old versions from memory that `find` kept for a job's active runs."""
        self._in_use.pop(job_id, None)

    def current_at(self, job_id: str, at: datetime) -> Job | None:
        """Return the newest retained version that was saved by that time."""
        newest = self._newest.get(job_id)
        if newest is None or newest.updated_at <= at:
            return newest
        return next((job for job in reversed(self[job_id]) if job.updated_at <= at), None)

    def needs_pruning(self, job_id: str) -> bool:
        """Whether an existing job's entry may change: it is empty, or over `VERSIONS_KEPT`."""
        return job_id in self._over_limit or job_id not in self._newest

    def _packed(self, value: tuple[Job, ...]) -> tuple[Job, ...] | bytes | Stored:
        """Leave a single version decoded: as the newest one, it is in memory anyway."""
        return value if len(value) < 2 else super()._packed(value)

    def _forget(self, job_id: str) -> None:
        self._newest.pop(job_id, None)
        self._over_limit.discard(job_id)
        self.release(job_id)


def needed_versions(
    versions: tuple[Job, ...], pinned: Collection[int], *, job_exists: bool
) -> tuple[Job, ...]:
    """Return the versions to retain: the pinned ones, and the last ones unless the job was deleted."""
    recent = {job.version for job in versions[-VERSIONS_KEPT:]} if job_exists else set()
    return tuple(job for job in versions if job.version in recent or job.version in pinned)
