"""Bulk actions on the selected jobs or on all jobs that match a filter."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Final, NamedTuple

from aiohttp import web

from croncord.clock.pacing import paced
from croncord.errors import Conflict, CronCordError
from croncord.operations import QuietBody
from croncord.operations.bulk_edit import BulkEditBody, BulkTarget
from croncord.operations.jobs import JobAnswer
from croncord.service import Caller
from croncord.service.autonomous.nodes import with_unconfirmed
from croncord.service.jobs.service import JobService
from croncord.service.plans.bulk_edit import BulkEditService
from croncord.web import auth
from croncord.web.format import sentence
from croncord.web.forms import form_of
from croncord.web.pages.frame import Frame
from croncord.web.pages.jobs.detail import RESUME_WARNING
from croncord.web.pages.jobs.quiet import read_quiet
from croncord.web.pages.jobs.selection import Selection
from croncord.web.pages.submission import once_per_submission
from croncord.web.query import spread

JOBS_MAX: Final = 5000
_CONCURRENCY: Final = 32
NAMED: Final = 10


class Action(NamedTuple):
    """A bulk action and its texts."""

    verb: str
    done: str
    """Past participle, as in `3 jobs were paused`."""
    warning: str
    do: Callable[[JobService, Caller, JobAnswer, QuietBody], Awaitable[object]] | None = None
    """For an action that is done job by job."""
    is_edit: bool = False
    takes_end: bool = False


async def _pause(jobs: JobService, caller: Caller, job: JobAnswer, body: QuietBody) -> None:
    if body.has_end and job.paused and not job.paused_until:
        raise Conflict("the job was already paused, and stays paused without an end time")
    await jobs.pause(caller, job.id, body)


ACTIONS: Final[Mapping[str, Action]] = {
    "run": Action(
        "Run",
        "started",
        "Each job starts one run now.",
        lambda jobs, caller, job, _: jobs.run(caller, job.id),
    ),
    "pause": Action(
        "Pause",
        "paused",
        "During the pause, pending runs are held and due times skipped. Running scripts continue.",
        _pause,
        takes_end=True,
    ),
    "resume": Action(
        "Resume",
        "resumed",
        "The jobs will run on their schedules again.",
        lambda jobs, caller, job, _: jobs.resume(caller, job.id),
    ),
    "spread": Action(
        "Spread",
        "spread",
        "The minute field of each schedule changes to H, a fixed minute derived from the job ID,"
        " so the jobs start at different times. Hours and days do not change.",
        is_edit=True,
    ),
}


class Outcome(NamedTuple):
    """The result of a bulk action for one job."""

    name: str
    id: str
    refusal: str


class BulkPages:
    """Handlers for `/jobs/bulk/{action}`."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame

    def routes(self) -> list[web.RouteDef]:
        names = "|".join(ACTIONS)
        return [
            web.post(f"/jobs/bulk/{{action:{names}}}", self.show),
            web.get(f"/jobs/bulk/{{action:{names}|delete|edit|export}}", self.begin),
        ]

    async def begin(self, _request: web.Request) -> web.Response:
        """Redirect a GET request, such as a page reload, to the job list."""
        raise web.HTTPSeeOther("/jobs")

    async def show(self, request: web.Request) -> web.Response:
        """Ask for confirmation, or run the action if the form confirms it."""
        caller = auth.caller(request)
        caller.require_some_job("run")
        post = await form_of(request)
        name = request.match_info["action"]
        action = ACTIONS[name]
        selection = Selection.of(post)
        jobs, total = await selection.jobs(self._frame.services.jobs, caller, limit=JOBS_MAX)
        if not jobs:
            return await self._frame.page(request, "bulk_reselect.html", {"back": selection.back})
        override = str(post.get("override", ""))
        context = {
            "action": action,
            "path": f"/jobs/bulk/{name}",
            "jobs": jobs,
            "named": jobs[:NAMED],
            "total": total,
            "override": override,
            "selection": selection,
            "back": selection.back,
            "limit": JOBS_MAX,
            "after": {job.id: _after(name, job) for job in jobs[:NAMED]},
        }
        if post.get("confirmed") != "yes":
            is_resume = name == "resume"
            warning = await self._frame.slot(request, RESUME_WARNING, jobs) if is_resume else ""
            return await self._frame.page(request, "bulk.html", context | {"warning": warning})
        caller, notes = caller.overriding(override), list[str]()
        if name == "spread":
            outcomes, notes = await self._spread(caller, jobs)
        else:
            outcomes = await self._do(request, caller, action, jobs)
        client = self._frame.services.state_client
        notes += filter(None, [await with_unconfirmed("", client, caller, [it.id for it in jobs])])
        refused = [outcome for outcome in outcomes if outcome.refusal]
        context |= {"done": len(outcomes) - len(refused), "refused": refused, "notes": notes}
        return await self._frame.page(request, "bulk_done.html", context)

    async def _spread(
        self, caller: Caller, jobs: Sequence[JobAnswer]
    ) -> tuple[list[Outcome], list[str]]:
        """Replace the fixed minute of each schedule with `H`. Returns the outcomes and notes."""
        targets = tuple(
            BulkTarget(
                job=it.id, version=it.version, patch={"schedule": [*map(spread, it.schedules)]}
            )
            for it in jobs
        )
        report = await self._frame.services.get(BulkEditService).run(
            caller, BulkEditBody(jobs=targets), skips_rejected=True
        )
        outcomes = [
            Outcome(job.name, job.id, sentence(it.error) if it.error else "")
            for job, it in zip(jobs, report.items, strict=True)
        ]
        return outcomes, report.notes

    async def _do(
        self, request: web.Request, caller: Caller, action: Action, jobs: Sequence[JobAnswer]
    ) -> list[Outcome]:
        post = await form_of(request)
        body = read_quiet(post)
        outcomes = [Outcome(job.name, job.id, "") for job in jobs]
        remaining = enumerate(jobs)

        async def work() -> None:
            assert action.do is not None
            async for index, job in paced(remaining):
                try:
                    with once_per_submission(request, post, job.id):
                        await action.do(self._frame.services.jobs, caller, job, body)
                except CronCordError as error:
                    outcomes[index] = Outcome(job.name, job.id, sentence(error.message))

        await asyncio.gather(*(work() for _ in range(_CONCURRENCY)))
        return outcomes


def _after(action: str, job: JobAnswer) -> str:
    """Return the job's new schedule, or empty if the action does not change it."""
    if action != "spread":
        return ""
    return "; ".join(spread(expr) for expr in job.schedules)
