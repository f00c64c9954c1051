"""The job list: search, state filters, history strips, and run and pause buttons."""

from collections.abc import Sequence
from itertools import accumulate

import msgspec
from aiohttp import web
from markupsafe import Markup

from croncord.clock.pacing import paced
from croncord.domain.runs.summary import RunSummary
from croncord.errors import Invalid
from croncord.operations.jobs import JobAnswer, JobPage
from croncord.service.auth.rbac import Caller
from croncord.service.jobs.service import JOB_STATES
from croncord.web import auth, charts
from croncord.web.pages.frame import LIST_FILTERS, Frame
from croncord.web.pages.jobs.durations import usual
from croncord.web.pages.jobs.history import history, history_stamp
from croncord.web.pages.kept import Inputs, KeptTemplates
from croncord.web.pages.paging import SIZE, shown
from croncord.web.pages.tag_bar import tag_bar
from croncord.web.query import (
    JOB_FILTERS,
    JobSearch,
    Pairs,
    job_search,
    parse_search,
    search_box,
    without_filter,
)

_SORTS = ("name", "next_run", "last_run")
_STRIP = 30
_NAME_COLUMN = 35
"""The characters of a name and its tags that fit on one line."""
_TERMS_MAX = 8
"""Each suggestion for a search without results costs a pass over all jobs."""


class JobList:
    """Handler for `GET /jobs`."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame

    def routes(self) -> list[web.RouteDef]:
        return [web.get("/jobs", self.show)]

    async def show(self, request: web.Request) -> web.Response:
        """Show a page of jobs. The live filter requests the same page and extracts the list."""
        caller = auth.caller(request)
        search, typed = job_search(request.query.items()), search_box(request.query)
        sort = request.query.get("sort", "name")
        problem = ""
        answer = JobPage(items=[], next_cursor=None, total=0, states={})
        try:
            answer = await self._frame.services.jobs.list(
                caller,
                search.query(
                    sort=sort if sort in _SORTS else "name",
                    limit=SIZE,
                    cursor=request.query.get("cursor", ""),
                ),
            )
        except Invalid as error:
            problem = error.message
        kept, killable = self._frame.kept(request), await self._killable(caller, answer.items)
        context = {
            "jobs": [
                await self._row(kept, caller, job, killable.get(job.name, []))
                async for job in paced(answer.items)
            ],
            "killable": killable,
            "total": answer.total,
            "search": search,
            "typed": typed,
            "stateless": without_filter(typed, "state"),
            "tag_bar": await tag_bar(self._frame, request, _tags_as_parameters(request, search)),
            "chosen_states": search.values("state"),
            "search_fields": [it for it in request.query.items() if it[0] in ("q", *JOB_FILTERS)],
            "states": [
                (state, answer.states.get(state, 0))
                for state in JOB_STATES
                if state in answer.states or state in search.values("state")
            ],
            "without": [] if answer.total or problem else await self._without(caller, search),
            "sort": sort,
            "filtered": any(search),
            "problem": problem,
            "filter_links": await self._frame.slot(request, LIST_FILTERS, "jobs"),
            "pages": shown("/jobs", request.query, msgspec.structs.asdict(answer)),
        }
        return await self._frame.page(request, "jobs.html", context)

    async def _killable(
        self, caller: Caller, jobs: Sequence[JobAnswer]
    ) -> dict[str, list[RunSummary]]:
        """Return the running runs in the jobs' strips that the caller may kill, by job name."""
        runs = self._frame.services.runs
        names = {job.id: job.name for job in jobs if job.running}
        return {
            names[job_id]: [
                row
                for row in rows
                if row["state"] == "running" and runs.may_kill(caller, row["id"])
            ]
            for job_id, rows in (await runs.recent(caller, names, _STRIP)).items()
        }

    async def _row(
        self, kept: KeptTemplates, caller: Caller, job: JobAnswer, killable: list[RunSummary]
    ) -> Markup:
        services = self._frame.services
        may_run = caller.may_job("run", job.tags)
        is_after_hidden = services.jobs.checks.has_hidden_upstream(caller, job.id)

        async def inputs() -> Inputs:
            recent = (await services.runs.recent(caller, [job.id], _STRIP)).get(job.id, ())
            return {
                "job": job,
                "tags_shown": _tags_that_fit(job),
                "strip": charts.strip(await history(services, caller, job.id, recent, _STRIP)),
                "takes": usual(recent),
                "killable": killable,
                "may_run": may_run,
                "has_hidden_upstream": lambda _job_id: is_after_hidden,
            }

        stamp = (job, killable, is_after_hidden, history_stamp(services, job.id))
        return await kept.by_stamp("job_row.html", (job.id, may_run), stamp, inputs)

    async def _without(self, caller: Caller, search: JobSearch) -> list[tuple[str, str, int]]:
        """Return each search term, the search without it, and the number of matches then."""
        found = []
        for term, rest in search.terms()[:_TERMS_MAX]:
            page = await self._frame.services.jobs.list(
                caller, parse_search(rest).query(limit=1, stale=True)
            )
            found.append((term, rest, page.total))
        return found


def _tags_as_parameters(request: web.Request, search: JobSearch) -> Pairs:
    """Return the URL's parameters with typed `tag:` terms as `tag=`, for the tag bar to toggle."""
    return [
        ("q", without_filter(request.query.get("q", ""), "tag")),
        *(it for it in request.query.items() if it[0] not in ("q", "tag")),
        *(("tag", it) for it in search.values("tag")),
    ]


def _tags_that_fit(job: JobAnswer) -> int:
    """Return how many tags to show, at least one. A tag's padding is as wide as two characters."""
    ends = accumulate(len(tag) + 2 for tag in job.tags)
    return max(1, sum(len(job.name) + end <= _NAME_COLUMN for end in ends))
