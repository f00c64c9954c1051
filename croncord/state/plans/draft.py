# Replicated state: CONTRIBUTING.md says how to change it.
"""A private draft of the jobs, on which changes are tried without affecting the state."""

from collections.abc import Iterable

from msgspec.structs import replace

from croncord.domain.model import Job, JobSpec
from croncord.state.adoptions.table import ADOPTIONS
from croncord.state.jobs import DeleteJob, PutJob
from croncord.state.sources.managed_jobs import MANAGED_JOBS
from croncord.state.state import ClusterState, Outcome
from croncord.state.tables.table import Table

Step = PutJob | DeleteJob


class _UnhashedJobs(Table[Job]):
    def __setitem__(self, key: str, value: Job) -> None:
        self._digest.hashes[key] = 0
        self._entries[key] = value


class DraftState(ClusterState):
    """Has only the jobs that the changes refer to, so its cost does not grow with the cluster.

    It has no runs, scheduled times or old versions. Anything else that a step's `check` reads must
    be shared or copied here.
    """

    def __init__(self, real: ClusterState) -> None:
        super().__init__(level=real.level)
        self._real = real
        self._copied_names: set[str] = set()
        self.originals: dict[str, Job] = {}
        """The copied jobs by ID, as they were in the real state."""
        self.jobs = _UnhashedJobs(Job)
        # Steps only read these tables.
        self.calendars = real.calendars
        self.secrets = real.secrets
        self.channels = real.channels

    def attempt(self, step: Step) -> Outcome[Job]:
        """Apply or reject a step, ignoring the scheduler's progress."""
        self.copy_related(step.job_id, step.spec if isinstance(step, PutJob) else None)
        return step.check(self) or step.store(self)

    def put_version(self, job: Job) -> None:
        """Keep no versions."""

    def copy_related(self, job_id: str, spec: JobSpec | None) -> None:
        """Copy the jobs that matter for saving a job or, without `spec`, for deleting it."""
        old = self._real.jobs.get(job_id)
        deleted = self._real.deleted_jobs.get(job_id)
        if deleted is not None and job_id not in self.jobs:
            self.deleted_jobs[job_id] = deleted
        names = [it.name for it in (old, spec) if it is not None]
        self.copy_jobs([*names, *(spec.upstream_jobs if spec else ())])
        is_moved = old and (spec is None or (old.name, old.spec.tags) != (spec.name, spec.tags))
        if is_moved or (spec and spec.autonomous):
            for name in names:
                downstream = self._real.downstream_jobs(name, with_suspended=True)
                self.copy_jobs(job.name for job in downstream)

    def copy_jobs(self, names: Iterable[str]) -> None:
        """Copy these jobs and all jobs upstream of them, each at most once."""
        todo = list(names)
        while todo:
            name = todo.pop()
            job = None if name in self._copied_names else self._real.job_named(name)
            self._copied_names.add(name)
            if job is not None and job.id not in self.originals:
                self.originals[job.id] = job
                self.put_job(replace(job, next_due=None, decided_until=None))
                if record := MANAGED_JOBS.of(self._real).get(job.id):
                    MANAGED_JOBS.of(self)[job.id] = record
                if adoption := ADOPTIONS.of(self._real).get(job.id):
                    ADOPTIONS.of(self)[job.id] = adoption
                todo += job.spec.upstream_jobs
