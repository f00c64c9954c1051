"""What the pages of jobs say about adopted entries, and the page of a changed entry."""

from collections.abc import Callable, Iterable, Sequence

from aiohttp import web

from croncord.errors import FieldError, Invalid
from croncord.features.discovery import operations as ops
from croncord.features.discovery.changes.comparison import is_outdated
from croncord.features.discovery.pages_inventory import PATH, ROWS
from croncord.features.discovery.service import DiscoveryService
from croncord.operations.jobs import JobAnswer
from croncord.service.adoption_status import adoption_as_seen
from croncord.service.lookup import find_job
from croncord.state.adoptions.table import ADOPTIONS, Adoption, scheduler_of
from croncord.web import auth
from croncord.web.forms import form_of
from croncord.web.pages.frame import Frame, Part, see_other
from croncord.web.query import address


class ChangePage:
    """Shows how a job's entry has changed, and offers to keep, update or pause the job."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame
        self._service = frame.services.get(DiscoveryService)

    def routes(self) -> list[web.RouteDef]:
        return [web.get(f"{PATH}/changes", self.show), web.post(f"{PATH}/changes", self.choose)]

    async def show(self, request: web.Request, refusal: str = "") -> web.Response:
        caller = auth.caller(request)
        jobs = (request.query.get("job", ""),)
        caller.require("admin")
        job = find_job(self._frame.services.replica.state, caller, jobs[0])
        update = ops.JobsUpdate(body=ops.UpdateRequest(jobs=jobs, dry_run=True))
        keep = ops.ChangeResponse(body=ops.ChangedJobs(jobs=jobs, dry_run=True))
        context = {
            "job": job,
            "update": (await self._service.update(caller, update)).items[0],
            "keep": (await self._service.keep(caller, keep)).items[0],
            "refusal": refusal,
        }
        status = 409 if refusal else 200
        return await self._frame.page(request, "discover_changes.html", context, status=status)

    async def choose(self, request: web.Request) -> web.Response:
        caller = auth.caller(request)
        post = await form_of(request)
        caller.require("admin")
        state = self._frame.services.replica.state
        job = find_job(state, caller, request.query.get("job", ""))
        jobs = (job.name,)
        versions = {str(post.get("id", "")): str(post.get("version", ""))}
        given = ops.ChangeResponse(body=ops.ChangedJobs(jobs=jobs, versions=versions))
        match post.get("choice"):
            case "keep":
                done = "Kept"
                moves = await self._service.keep(caller, given)
            case "pause":
                done = "Paused"
                moves = await self._service.pause(caller, given)
            case "update":
                accept = tuple(map(str, post.getall("accept", ())))
                body = ops.UpdateRequest(jobs=jobs, versions=versions, accept=accept)
                done = "Updated"
                moves = await self._service.update(caller, ops.JobsUpdate(body=body))
            case _:
                raise Invalid([FieldError("choice", "must be keep, update or pause")])
        adoption = ADOPTIONS.of(state).get(job.id)
        if adoption is not None and adoption.is_moving:
            return see_other(f"{PATH}/requests/{adoption.request}")
        [item] = moves.items
        if item.result == "refused":
            return await self.show(request, _refusal(item, post.getall("accept", ())))
        return see_other(f"/jobs/{job.id}", f"{done} {job.name}.")


def _refusal(item: ops.PlannedMove, accepted: Iterable[object]) -> str:
    if not item.is_unconfirmed:
        return item.reason
    if not item.kinds.issuperset(map(str, accepted)):
        return "the job was edited after the preview; review the differences again"
    return "accept each difference first"


async def adoption_note(frame: Frame, request: web.Request, job: JobAnswer) -> Part | None:
    adoption = adoption_as_seen(frame.services.replica.state, auth.caller(request), job.id)
    if adoption is None:
        return None
    return "adoption_note.html", {
        "job": job,
        "adoption": adoption,
        "scheduler": scheduler_of(adoption.entry.kind),
        "is_outdated": is_outdated(adoption),
        "entry_id": _entry_id(adoption),
    }


async def deletion_warning(
    frame: Frame, _request: web.Request, jobs: Sequence[JobAnswer]
) -> Part | None:
    def is_only_owner(it: Adoption) -> bool:
        return it.phase in ("adopting", "adopted") and not (it.is_canceled or it.has_returned)

    return _warning(frame, "release", jobs, is_only_owner)


async def resume_warning(
    frame: Frame, _request: web.Request, jobs: Sequence[JobAnswer]
) -> Part | None:
    paused = [job for job in jobs if job.paused]
    return _warning(frame, "adopt", paused, lambda it: it.phase in ("released", "failed"))


def _warning(
    frame: Frame, action: str, jobs: Sequence[JobAnswer], applies: Callable[[Adoption], bool]
) -> Part | None:
    """Name the jobs to which the warning applies, and offer the `action` that removes the risk."""
    table = ADOPTIONS.of(frame.services.replica.state)
    found = {job.name: it for job in jobs if (it := table.get(job.id)) and applies(it)}
    if not found:
        return None
    fits = len(found) <= ROWS
    preview = address(f"{PATH}/{action}", {"id": [*map(_entry_id, found.values())]}) if fits else ""
    return "adoption_warning.html", {"action": action, "adoptions": found, "preview": preview}


def _entry_id(adoption: Adoption) -> str:
    return f"{adoption.node}:{adoption.entry.id}"
