"""The job version page: compare an earlier version with the current one, and restore it."""

from aiohttp import web
from msgspec import to_builtins

from croncord.errors import NotFound
from croncord.operations.jobs import JobRef, JobVersion
from croncord.web import auth
from croncord.web.forms import form_of
from croncord.web.pages.frame import Frame, see_other
from croncord.web.pages.jobs.diff import compare
from croncord.web.query import job_path


class VersionPage:
    """Handlers for `/jobs/{job}/versions/{version}` and its restore action."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame

    def routes(self) -> list[web.RouteDef]:
        path = r"/jobs/{job}/versions/{version:\d{1,9}}"
        return [web.get(path, self.show), web.post(f"{path}/restore", self.restore)]

    async def show(self, request: web.Request) -> web.Response:
        """Show what restoring the version would change, or its changes from version `?from=`."""
        caller = auth.caller(request)
        ref = request.match_info["job"]
        number = int(request.match_info["version"])
        job = await self._frame.services.jobs.get(caller, ref)
        kept = await self._frame.services.jobs.versions(caller, JobRef(job=job.id))
        version = _find(job.name, kept.items, str(number))
        base = (
            _find(job.name, kept.items, request.query["from"]) if "from" in request.query else None
        )
        before = base.definition if base else job
        context = {
            "job": job,
            "version": version,
            "base": base,
            "is_current": number == job.version,
            "comparison": compare(to_builtins(before), to_builtins(version.definition)),
        }
        template = "version_diff.html" if base else "version.html"
        return await self._frame.page(request, template, context)

    async def restore(self, request: web.Request) -> web.Response:
        """Save the old definition as the newest version."""
        number = int(request.match_info["version"])
        post = await form_of(request)
        seen = str(post.get("if_match", ""))
        caller = auth.caller(request).overriding(str(post.get("override", "")))
        jobs = self._frame.services.jobs
        ref = request.match_info["job"]
        caller.require_some_job("edit")
        before = await jobs.get(caller, ref)
        job = await jobs.restore(
            caller, ref, number, if_match=int(seen) if seen.isdecimal() else None
        )
        note = f"Version {number} restored as version {job.version}."
        if job.version == before.version:
            note = f"Nothing was changed: the job already has the definition of version {number}."
        return see_other(job_path(job.name, job.id), note)


def _find(job: str, kept: list[JobVersion], number: str) -> JobVersion:
    version = next((it for it in kept if str(it.version) == number), None)
    if version is None:
        raise NotFound(
            f"version {number[:64]} of {job!r} was not found",
            hint="The job's page lists the retained versions.",
        )
    return version
