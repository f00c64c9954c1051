"""A source whose commits are given as job definitions, without git."""

from croncord.domain.source_model import SourceSpec
from croncord.operations.job_plans import DesiredJobs, Location
from croncord.operations.jobs import JobsQuery
from croncord.service.plans.source_rules import SyncOptions, source_caller
from croncord.state.sources.apply import ApplySource
from croncord.state.sources.commands import PutSource
from croncord.state.sources.table import SOURCES
from tests.support.backend.services import ADMIN


def job(name, **fields):
    return {"name": name, "script": f"echo {name}\n", **fields}


class SampleSource:
    def __init__(self, backend, name):
        self._backend = backend
        self._name = name
        self._commits = 0

    @classmethod
    async def add(cls, backend, name="shop", **settings):
        spec = SourceSpec(repository="file:///srv/jobs.git", **settings)
        await backend.do(PutSource(at=backend.clock.now(), name=name, new_id=name, spec=spec))
        return cls(backend, name)

    @property
    def _source(self):
        return SOURCES.of(self._backend.replica.state)[self._name]

    async def plan(self, *jobs, file="jobs/shop.toml", **options):
        """Plan the next commit. Commits are named c1, c2 and so on."""
        self._commits += 1
        desired = DesiredJobs(jobs=jobs, locations=(Location(file=file, line=1),) * len(jobs))
        return await self._backend.services.plans.prepare_source(
            self._source, f"c{self._commits}", desired, SyncOptions(**options)
        )

    async def apply(self, planned):
        assert (planned.plan.errors, planned.held) == ([], "")
        source = self._source

        def build(at, batch):
            return ApplySource(
                at=at,
                by=source.actor,
                name=source.name,
                seen=source.stamp,
                commit=f"c{self._commits}",
                batch=batch,
                records=tuple(planned.records),
            )

        await self._backend.services.plans.commit(
            source_caller(self._backend.replica.state, source), planned.changes, build=build
        )

    async def sync(self, *jobs, **options):
        """Apply a commit, check that repeating it writes nothing, and return its changes by job."""
        planned = await self.plan(*jobs, **options)
        await self.apply(planned)
        again = await self.plan(*jobs, **options)
        self._commits -= 1
        assert (again.plan.errors, again.changes, again.records) == ([], [], [])
        return {it.job: it.change for it in planned.plan.items if it.change != "unchanged"}

    async def errors(self, *jobs, **options):
        return [it.message for it in (await self.plan(*jobs, **options)).plan.errors]

    async def states(self):
        """Return the state of every job in the cluster; None for an unmanaged one."""
        page = await self._backend.services.jobs.list(ADMIN, JobsQuery())
        return {it.name: it.managed_by and it.managed_by.state for it in page.items}
