# Replicated state: CONTRIBUTING.md says how to change it.
"""What the cluster keeps of a deleted job, so that it can be restored."""

from datetime import datetime, timedelta
from typing import Final

from msgspec.structs import replace

from croncord.domain.auth.credentials import JobAddress
from croncord.domain.jobs.failures import OpenFailure
from croncord.domain.jobs.result import JobResult
from croncord.domain.model import AHEAD, Job, Value
from croncord.domain.notifications.model import AlertState
from croncord.domain.runs.record import Run
from croncord.domain.source_model import ManagedJob

KEPT_FOR: Final = timedelta(days=30)
DELETED_JOBS_MAX: Final = 10_000
DELETED_SCRIPT_CHARACTERS_MAX: Final = 64 * 2**20
"""Of the newest versions together. Above either limit, the earliest deletions are purged."""


class LinkedJob(Value, frozen=True, kw_only=True):
    """An upstream or downstream job at the time of the deletion."""

    id: str
    name: str
    tags: tuple[str, ...] = ()

    @classmethod
    def of(cls, job: Job) -> "LinkedJob":
        return cls(id=job.id, name=job.name, tags=job.spec.tags)

    def has_same_access(self, job: Job | None) -> bool:
        """Whether the permission check that once allowed the dependency still covers that job."""
        return job is not None and (job.id, job.spec.tags) == (self.id, self.tags)


class DeletedJob(Value, frozen=True, kw_only=True):
    """A job as it was when it was deleted. Its versions stay in their own table."""

    job: Job
    at: datetime
    by: str
    deletion: str
    """The same for all jobs that were deleted together."""
    addresses: tuple[JobAddress, ...] = ()
    """Its webhooks and ping URLs, which do not work until it is restored."""
    managed: ManagedJob | None = None
    upstream: tuple[LinkedJob, ...] = ()
    suspended: tuple[LinkedJob, ...] = ()
    """The downstream jobs whose dependency the deletion suspended."""

    @property
    def purge_at(self) -> datetime:
        return self.at + KEPT_FOR

    def job_at(self, at: datetime) -> Job:
        """Return the job to continue from, also if the clock has been set back since."""
        job = self.job
        if job.decided_until is not None and job.decided_until > at + AHEAD:
            job = replace(job, decided_until=None)
        return replace(job, anchor=min(job.anchor, at))


class RunSummary(Value, frozen=True, kw_only=True):
    """What the state knew about the runs of a deleted job."""

    recent: tuple[Run, ...] = ()
    result: JobResult | None = None
    failures: tuple[OpenFailure, ...] = ()
    watch: AlertState | None = None
    ended_since: tuple[Run, ...] = ()
    """Runs that ended after the deletion. They count once the job is restored."""
