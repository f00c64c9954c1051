"""The job list: its search, filters and order."""

from typing import Final

import msgspec
from aiohttp import web
from multidict import MultiDict

from croncord.errors import Invalid
from croncord.operations.jobs import JobPage
from croncord.service.auth.rbac import Caller
from croncord.web import auth
from croncord.web.pages.frame import LIST_FILTERS, Frame
from croncord.web.pages.job_list.rows import rows_of
from croncord.web.pages.job_list.state_menu import state_menu
from croncord.web.pages.paging import POSITION, SIZE, shown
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

_SORTS: Final = ("name", "next_run", "last_run")
"""Without one of these, the jobs that need attention come first."""
_CHOSEN_ELSEWHERE: Final = ("state", "tag", "sort")
"""The parameters that have controls of their own, so the search box keeps them as they are."""
_TERMS_MAX: Final = 8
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
        query = request.query
        search = job_search(query.items())
        typed = search_box(MultiDict(it for it in query.items() if it[0] != "tag"))
        sort = next((it for it in _SORTS if it == query.get("sort")), "")
        problem = ""
        answer = JobPage(items=[], next_cursor=None, total=0, states={})
        try:
            wanted = search.query(sort=sort or "name", limit=SIZE, cursor=query.get("cursor", ""))
            answer = await self._frame.services.jobs.list_for_people(
                caller, wanted, attention_first=not sort
            )
        except Invalid as error:
            problem = error.message
        context = {
            "rows": await rows_of(self._frame, request, answer.items),
            "total": answer.total,
            "search": search,
            "typed": typed,
            "kept_fields": [it for it in query.items() if it[0] in _CHOSEN_ELSEWHERE],
            "search_fields": [it for it in query.items() if it[0] in ("q", *JOB_FILTERS)],
            "first_page": MultiDict(it for it in query.items() if it[0] not in POSITION),
            "any_state": {
                "q": without_filter(typed, "state"),
                "tag": query.getall("tag", ()),
                "sort": sort,
            },
            "states": state_menu(answer, search.values("state")),
            "tag_bar": await tag_bar(self._frame, request, _tags_as_parameters(request, search)),
            "without": [] if answer.total or problem else await self._without(caller, search),
            "sort": sort,
            "filtered": any(search),
            "problem": problem,
            "filter_links": await self._frame.slot(request, LIST_FILTERS, "jobs"),
            "pages": shown("/jobs", query, msgspec.structs.asdict(answer)),
        }
        return await self._frame.page(request, "jobs.html", context)

    async def _without(self, caller: Caller, search: JobSearch) -> list[tuple[str, str, int]]:
        """Return each search term, the search without it, and the number of matches then."""
        found = []
        for term, rest in search.terms()[:_TERMS_MAX]:
            page = await self._frame.services.jobs.list_for_people(
                caller, parse_search(rest).query(limit=1, stale=True)
            )
            found.append((term, rest, page.total))
        return found


def _tags_as_parameters(request: web.Request, search: JobSearch) -> Pairs:
    """Return the URL's parameters with typed `tag:` terms as `tag=`, for the Tags menu to toggle."""
    return [
        ("q", without_filter(request.query.get("q", ""), "tag")),
        *(it for it in request.query.items() if it[0] not in ("q", "tag")),
        *(("tag", it) for it in search.values("tag")),
    ]
