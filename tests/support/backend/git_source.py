"""A source with a real git repository, in the services of `services.Backend`."""

from croncord.features.sources import operations as ops
from croncord.features.sources.service import SourceService
from croncord.features.sources.sync import SourceSync
from tests.support.backend.services import ADMIN
from tests.support.servers.git_servers import Repository


def job_files(**jobs: str | None) -> dict[str, str | None]:
    """Return a file for each job with these additional lines, from line 3 on; None deletes it."""
    return {
        f"jobs/{name}.toml": None
        if more is None
        else f'name = "{name}"\nscript = "true {name}"\n{more}\n'
        for name, more in jobs.items()
    }


class GitSource:
    def __init__(self, backend, name="shop"):
        self.name = name
        self.repository = Repository(backend.path / "repositories" / name)
        self.service = backend.services.get(SourceService)
        self.syncing = backend.services.get(SourceSync)

    async def create(self, **settings):
        """Commit the job `report`, and add the source without syncing it."""
        self.first = self.push(report="")
        await self.set(**settings)
        return self

    def push(self, **jobs) -> str:
        return self.repository.commit(job_files(**jobs))

    async def set(self, **settings):
        body = ops.SourceBody(**{"repository": self.repository.url, "path": "jobs/"} | settings)
        return await self.service.put(ADMIN, ops.SourceDefinition(source=self.name, body=body))

    async def show(self, caller=ADMIN):
        return await self.service.get(caller, ops.SourceQuery(source=self.name))

    async def poll(self):
        await self.syncing.poll(self.name)
        return await self.show()

    async def sync(self, caller=ADMIN, **options):
        request = ops.SyncRequest(source=self.name, body=ops.SyncBody(**options))
        return await self.service.sync(caller, request)

    async def delete(self):
        await self.service.delete(ADMIN, ops.SourceRef(source=self.name))
