"""Download of job definitions, as the file that `croncord job export` prints."""

from collections.abc import Sequence
from urllib.parse import quote

import msgspec
from aiohttp import web

from croncord.clock.pacing import paced
from croncord.jobfiles.export import write_jobs
from croncord.operations.jobs import JobAnswer
from croncord.web import auth
from croncord.web.forms import form_of
from croncord.web.pages.frame import Frame
from croncord.web.pages.jobs.selection import Selection


class ExportPages:
    """Handlers for `/jobs/{job}/export` and `/jobs/bulk/export`."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame
        self._jobs = frame.services.jobs

    def routes(self) -> list[web.RouteDef]:
        return [web.post("/jobs/bulk/export", self.many), web.get("/jobs/{job}/export", self.one)]

    async def one(self, request: web.Request) -> web.Response:
        job = await self._jobs.get(auth.caller(request), request.match_info["job"])
        return await _download([job], job.name)

    async def many(self, request: web.Request) -> web.Response:
        selection = Selection.of(await form_of(request))
        jobs, _ = await selection.jobs(self._jobs, auth.caller(request), limit=None, scripts=True)
        if not jobs:
            return await self._frame.page(request, "bulk_reselect.html", {"back": selection.back})
        return await _download(jobs, "jobs")


async def _download(jobs: Sequence[JobAnswer], name: str) -> web.Response:
    tables = [write_jobs([msgspec.to_builtins(job)], as_json=False) async for job in paced(jobs)]
    return web.Response(
        text="\n".join(tables),
        content_type="application/toml",
        headers={"Content-Disposition": f"attachment; filename*=UTF-8''{quote(name)}.toml"},
    )
