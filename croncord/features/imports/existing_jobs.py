"""The jobs that an import is compared with."""

from collections.abc import Iterator, Mapping
from typing import Self

from croncord.clock.pacing import paced
from croncord.domain.jobs.validation import composed
from croncord.domain.model import Job, script_sha256
from croncord.features.imports.crontab.origin import may_come_from
from croncord.operations import Json
from croncord.service.auth.rbac import Caller
from croncord.service.auth.redaction import redact_job
from croncord.service.jobs.views import spec_json
from croncord.service.lookup import seen_jobs
from croncord.state.state import ClusterState


class ExistingJobs(Mapping[str, Json]):
    """A thread-safe snapshot of the jobs that a caller can see, by name.

    A job is converted to its API form only when it is looked up.
    """

    def __init__(self, jobs: Mapping[str, Job], spellings: Mapping[str, str]) -> None:
        self._jobs = jobs
        self._spellings = spellings

    @classmethod
    async def read(cls, state: ClusterState, caller: Caller) -> Self:
        jobs: dict[str, Job] = {}
        spellings: dict[str, str] = {}
        async for job in paced(seen_jobs(state, caller)):
            name = job.name
            jobs[name] = redact_job(state, caller, job)
            spellings[composed(name)] = max(name, spellings.get(composed(name), name))
        return cls(jobs, spellings)

    def __getitem__(self, name: str) -> Json:
        job = self._jobs[name]
        facts = {"version": job.version, "script_sha256": script_sha256(job.spec.script)}
        return spec_json(job.spec, script=False) | facts

    def __iter__(self) -> Iterator[str]:
        return iter(self._jobs)

    def __len__(self) -> int:
        return len(self._jobs)

    def named(self, name: str) -> dict[str, Json]:
        """Return only the job of that name, however its accents are encoded."""
        found = self._spellings.get(composed(name))
        return {} if found is None else {found: self[found]}

    def of_crontab(self, source: str) -> list[Json]:
        """Return the jobs that may have been imported from that crontab, by name."""
        names = (name for name, job in self._jobs.items() if may_come_from(job.spec, source))
        return [self[name] for name in sorted(names)]
