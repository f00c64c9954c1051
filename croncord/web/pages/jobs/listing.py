"""The job list: search, state filters, history strips, and run and pause buttons."""

from heapq import nlargest
from typing import Any

import msgspec
from aiohttp import web

from croncord.clock.pacing import paced
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import Run
from croncord.errors import Invalid
from croncord.operations.jobs import JobAnswer, JobPage
from croncord.service.auth.rbac import Caller
from croncord.service.jobs.listing import JOB_STATES
from croncord.service.problems.kinds import JOB_STATE_KINDS
from croncord.web import auth
from croncord.web.pages.frame import LIST_FILTERS, Frame
from croncord.web.pages.jobs.history import STRIP_RUNS, strip_of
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
_FAILED_FIRST = tuple(dict.fromkeys(("failed", *JOB_STATE_KINDS, *JOB_STATES)))
"""A phone has room for only the first few filters."""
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
        killable = {job.name: self._killable(caller, job) for job in answer.items if job.running}
        counts = answer.states | answer.problems
        context = {
            "jobs": [
                await self._row(caller, job, killable.get(job.name, []))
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
                (state, counts.get(state, 0))
                for state in _FAILED_FIRST
                if state in counts or state in search.values("state")
            ],
            "in_any_state": sum(answer.states.values()),
            "without": [] if answer.total or problem else await self._without(caller, search),
            "sort": sort,
            "filtered": any(search),
            "problem": problem,
            "filter_links": await self._frame.slot(request, LIST_FILTERS, "jobs"),
            "pages": shown("/jobs", request.query, msgspec.structs.asdict(answer)),
        }
        return await self._frame.page(request, "jobs.html", context)

    def _killable(self, caller: Caller, job: JobAnswer) -> list[Run]:
        """Return the job's newest running runs that the caller may kill."""
        services = self._frame.services
        active = services.replica.state.runs_with_node(job.id)
        running = (run for run in active if run.state is RunState.RUNNING and not run.kill)
        newest = nlargest(STRIP_RUNS, running, key=lambda run: run.id)
        return [run for run in newest if services.runs.may_kill(caller, run.id)]

    async def _row(self, caller: Caller, job: JobAnswer, killable: list[Run]) -> dict[str, Any]:
        """Return the inputs of `job_row.html`."""
        services = self._frame.services
        return {
            "job": job,
            "recent": await strip_of(services, caller, job.id),
            "killable": killable,
            "may_run": caller.may_job("run", job.tags),
            "is_after_hidden": services.jobs.checks.has_hidden_upstream(caller, job.id),
        }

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
