"""Pages for deleting jobs, and for listing, restoring and purging deleted ones."""

from collections import Counter
from collections.abc import Sequence
from typing import Final, NamedTuple

from aiohttp import web

from croncord.domain.deleted_job import KEPT_FOR, DeletedJob
from croncord.features.deleted_jobs import operations as ops
from croncord.features.deleted_jobs.definition_text import settings_text
from croncord.features.deleted_jobs.deleting import Deleter, undo_text
from croncord.features.deleted_jobs.restoring import Restorer
from croncord.features.deleted_jobs.service import DeletedJobService, deleted_view
from croncord.operations import STOP_THE_HOST
from croncord.service import Caller
from croncord.service.autonomous.nodes import contact_warnings, with_unconfirmed
from croncord.service.lookup import find_job
from croncord.text.format import count
from croncord.web import auth
from croncord.web.forms import Form, form_of
from croncord.web.pages.frame import Frame, see_other
from croncord.web.pages.jobs.bulk import JOBS_MAX, NAMED
from croncord.web.pages.jobs.detail import DELETION_WARNING
from croncord.web.pages.jobs.selection import Selection
from croncord.web.pages.paging import SIZE, shown, sliced
from croncord.web.query import job_path, local_path

_PATH: Final = "/deleted-jobs"
_DELETIONS_SHOWN: Final = 20
_JOBS_SHOWN: Final = 5
"""Of each deletion, in a list of several."""
_CONSEQUENCES: Final = (
    "The jobs start no more runs, and their webhooks stop working. Runs in progress continue, and the "
    "run history is kept."
)


class DeletionPages:
    """Handlers for deleting one job or the selected ones."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame
        self._deleter = frame.services.get(Deleter)

    def routes(self) -> list[web.RouteDef]:
        return [
            web.post("/jobs/bulk/delete", self.delete_selected),
            web.get("/jobs/{job}/delete", self.confirm),
            web.post("/jobs/{job}/delete", self.delete),
        ]

    async def confirm(self, request: web.Request) -> web.Response:
        """Ask before deleting a job. `?next=` is the list to return to."""
        caller = auth.caller(request)
        services = self._frame.services
        job = await services.jobs.get(caller, request.match_info["job"])
        caller.require_job("edit", job.tags)
        state = services.replica.state
        origin = request.query.get("next", "")
        dependents, has_hidden = services.jobs.checks.blocking_dependents(caller, job.id)
        stored = find_job(state, caller, job.id)
        context = {
            "job": job,
            "dependents": dependents,
            "has_hidden_dependents": has_hidden,
            "contact_warnings": [*contact_warnings(state, stored)],
            "warning": await self._frame.slot(request, DELETION_WARNING, [job]),
            "undo": undo_text(caller, [stored], 1, 1),
            "back": local_path(origin, job_path(job.name, job.id)),
            "afterward": local_path(origin, "/jobs"),
        }
        return await self._frame.page(request, "job_delete.html", context)

    async def delete(self, request: web.Request) -> web.Response:
        post = await form_of(request)
        body = ops.DeletionBody(jobs=(request.match_info["job"],), kill=bool(post.get("kill")))
        result = await self._deleter.delete(_editor(request, post), body)
        job = result.items[0]
        note = " ".join([f"Job {job.name} deleted.", *job.warnings, result.undo])
        afterward = local_path(str(post.get("next", "")), "/jobs")
        return see_other(afterward, note, undo=result.deletion or "")

    async def delete_selected(self, request: web.Request) -> web.Response:
        """Ask for confirmation, or delete the jobs if the form has their number."""
        post = await form_of(request)
        caller = _editor(request, post)
        services = self._frame.services
        caller.require_some_job("edit")
        selection = Selection.of(post)
        jobs, total = await selection.jobs(services.jobs, caller, limit=JOBS_MAX)
        if not jobs:
            return await self._frame.page(request, "bulk_reselect.html", {"back": selection.back})
        confirmed = str(post.get("confirmed", "")).replace(",", "").strip()
        is_confirmed = confirmed == str(len(jobs))
        body = ops.DeletionBody(jobs=tuple(job.id for job in jobs))
        # The confirmation page asks for the reason, so managed jobs are no obstacle yet.
        checked_as = caller if is_confirmed else caller.overriding("not given yet")
        plan = await self._deleter.plan(checked_as, body)
        if plan.rejections:
            report = {"rejections": plan.rejections, "total": len(jobs), "back": selection.back}
            return await self._frame.page(request, "deletion_rejected.html", report, status=409)
        if is_confirmed:
            result = await self._deleter.commit(caller, plan)
            note = f"{count(len(jobs), 'job was', 'jobs were')} deleted. {result.undo}"
            note = await with_unconfirmed(note, services.state_client, caller, body.jobs)
            return see_other(selection.back, note, undo=result.deletion or "")
        undo = self._deleter.preview(caller, plan).undo
        context = {
            "action": {"verb": "Delete", "warning": f"{_CONSEQUENCES} {undo}"},
            "warning": await self._frame.slot(request, DELETION_WARNING, jobs),
            "path": "/jobs/bulk/delete",
            "jobs": jobs,
            "named": jobs[:NAMED],
            "total": total,
            "override": caller.override,
            "selection": selection,
            "back": selection.back,
            "limit": JOBS_MAX,
            "wrong": bool(confirmed),
            "after": {},
        }
        status = 422 if confirmed else 200
        return await self._frame.page(request, "bulk_delete.html", context, status=status)


def _editor(request: web.Request, post: Form) -> Caller:
    return auth.caller(request).overriding(str(post.get("override", "")))


class Deletion(NamedTuple):
    """Jobs that were deleted together."""

    first: ops.DeletedJobView
    total: int
    jobs: list[ops.DeletedJobView]
    """Those on this page."""
    may_edit: bool
    is_unconfirmed: bool


class DeletedJobPages:
    """Handlers for `/deleted-jobs`."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame
        self._service = frame.services.get(DeletedJobService)
        self._restorer = frame.services.get(Restorer)

    def routes(self) -> list[web.RouteDef]:
        return [
            web.get(_PATH, self.show_list),
            web.post(f"{_PATH}/restore", self.restore),
            web.post(f"{_PATH}/purge", self.purge),
            web.get(f"{_PATH}/{{deleted_job}}", self.show_job),
        ]

    async def show_list(self, request: web.Request) -> web.Response:
        """Show a page of deletions, or a page of the jobs of one deletion."""
        caller = auth.caller(request)
        given = request.query
        query = ops.DeletedJobsQuery(q=given.get("q", ""), deletion=given.get("deletion", ""))
        groups: dict[str, list[DeletedJob]] = {}
        for deleted in reversed(await self._service.matching(caller, query)):
            groups.setdefault(deleted.deletion, []).append(deleted)
        if query.deletion and groups:
            jobs = _by_name(groups[query.deletion])
            size = SIZE
            page = sliced(jobs, given, size)
            deletions = [self._deletion(caller, jobs, page["items"])]
        else:
            size = _DELETIONS_SHOWN
            page = sliced(list(groups.values()), given, size)
            deletions = [
                self._deletion(caller, it, _by_name(it)[:_JOBS_SHOWN]) for it in page["items"]
            ]
        context = {
            "deletions": deletions,
            "search": query,
            "stop_the_host": STOP_THE_HOST,
            "days": KEPT_FOR.days,
            "pages": shown(_PATH, given, page, size),
        }
        return await self._frame.page(request, "deleted_jobs.html", context)

    def _deletion(
        self, caller: Caller, jobs: Sequence[DeletedJob], listed: Sequence[DeletedJob]
    ) -> Deletion:
        state = self._frame.services.replica.state
        return Deletion(
            first=deleted_view(state, jobs[0]),
            total=len(jobs),
            jobs=[deleted_view(state, it) for it in listed],
            may_edit=any(caller.may_job("edit", it.job.spec.tags) for it in jobs),
            is_unconfirmed=any(state.delegations.of_job(it.job.id) for it in jobs),
        )

    async def show_job(self, request: web.Request) -> web.Response:
        query = ops.DeletedJobQuery(deleted_job=request.match_info["deleted_job"])
        job = await self._service.get(auth.caller(request), query)
        context = {
            "job": job,
            "stop_the_host": STOP_THE_HOST,
            "warning": await with_unconfirmed(
                "", self._frame.services.state_client, auth.caller(request), [job.id]
            ),
            "settings": settings_text(job.definition),
            "is_name_taken": self._frame.services.replica.state.job_named(job.name) is not None,
        }
        return await self._frame.page(request, "deleted_job.html", context)

    async def restore(self, request: web.Request) -> web.Response:
        caller = auth.caller(request)
        post = await form_of(request)
        refs = await self._selected(caller, post)
        if not refs:
            return see_other("/jobs", "These jobs have already been restored or purged.")
        body = ops.RestoreBody(jobs=refs, name=str(post.get("name", "")).strip())
        plan = await self._restorer.plan(caller, body)
        if plan.rejections:
            context = {"rejections": plan.rejections, "others": [it.job_id for it in plan.saves]}
            return await self._frame.page(request, "restore_rejected.html", context, status=409)
        jobs = await self._restorer.commit(caller, plan)
        if len(jobs) == 1:
            note = " ".join([f"Job {jobs[0].name} restored.", *jobs[0].warnings])
            return see_other(job_path(jobs[0].name, jobs[0].id), note)
        warnings = Counter(it for job in jobs for it in job.warnings).most_common(5)
        remarks = (f"{text.removesuffix('.')} ({count(n, 'job')})." for text, n in warnings)
        return see_other("/jobs", " ".join([f"{len(jobs):,} jobs were restored.", *remarks]))

    async def purge(self, request: web.Request) -> web.Response:
        caller = auth.caller(request)
        refs = await self._selected(caller, await form_of(request))
        if not refs:
            return see_other(_PATH, "These jobs have already been restored or purged.")
        await self._service.purge(caller, ops.PurgeRequest(body=ops.PurgeBody(jobs=refs)))
        return see_other(_PATH, f"{count(len(refs), 'job was', 'jobs were')} purged.")

    async def _selected(self, caller: Caller, post: Form) -> tuple[str, ...]:
        """Return the IDs in `jobs`, or else those of the jobs in `deletion` that match `q`."""
        caller.require_some_job("edit")
        if deletion := str(post.get("deletion", "")):
            query = ops.DeletedJobsQuery(q=str(post.get("q", "")), deletion=deletion)
            return tuple(it.job.id for it in await self._service.matching(caller, query))
        await self._frame.services.state_client.read()
        return tuple(str(post.get("jobs", "")).split())


def _by_name(jobs: Sequence[DeletedJob]) -> list[DeletedJob]:
    return sorted(jobs, key=lambda it: it.job.name)


PAGES = (DeletionPages, DeletedJobPages)
LINKS = (("Deleted jobs", _PATH, "viewer", "undo restore undelete trash recycle bin"),)
