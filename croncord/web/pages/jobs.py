"""The list of jobs: search, filter by state, a strip of the last runs, run and pause from the row."""

from typing import Any

from aiohttp import web

from croncord.errors import Invalid
from croncord.service.caller import Caller
from croncord.service.jobs import JOB_STATES
from croncord.web import auth
from croncord.web.durations import usual
from croncord.web.pages.frame import Frame
from croncord.web.pages.paging import SIZE, shown
from croncord.web.pages.saved_views import views_of
from croncord.web.query import JobSearch, job_search, parse_search

_SORTS = ("name", "next_run", "last_run")
_STRIP = 30


class JobList:
    """`GET /jobs`."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame

    def routes(self) -> list[web.RouteDef]:
        """Return the routes of this page."""
        return [web.get("/jobs", self.show)]

    async def show(self, request: web.Request) -> web.Response:
        """Show a hundred jobs; the live filter asks for the same page and takes the list out."""
        caller = auth.caller(request)
        search = job_search(request.query)
        sort = request.query.get("sort", "name")
        problem = ""
        answer: dict[str, Any] = {"items": [], "next_cursor": None, "total": 0, "states": {}}
        try:
            answer = await self._frame.services.jobs.list(
                caller,
                **search._asdict(),
                sort=sort if sort in _SORTS else "name",
                limit=SIZE,
                cursor=request.query.get("cursor", ""),
            )
        except Invalid as error:
            problem = error.message
        ids = [job["id"] for job in answer["items"]]
        recent = await self._frame.services.runs.recent(caller, ids, _STRIP) if ids else {}
        context = {
            "jobs": answer["items"],
            "total": answer["total"],
            "recent": recent,
            "running": {
                job_id: [row for row in rows if row["state"] == "running"]
                for job_id, rows in recent.items()
            },
            "usual": {job_id: usual(rows) for job_id, rows in recent.items()},
            "search": search,
            "typed": request.query.get("q", ""),
            "states": [
                (state, answer["states"].get(state, 0))
                for state in JOB_STATES
                if state in answer["states"] or state == search.state
            ],
            "without": [] if answer["total"] or problem else await self._without(caller, search),
            "sort": sort,
            "filtered": any(search),
            "problem": problem,
            "views": await views_of(self._frame, caller, "jobs", request.query),
            "pages": shown("/jobs", request.query, answer),
        }
        return await self._frame.page(request, "jobs.html", context)

    async def _without(self, caller: Caller, search: JobSearch) -> list[tuple[str, str, int]]:
        """Return each term of a search that found nothing, the rest, and how many jobs that finds."""
        found = []
        for term, rest in search.terms():
            fields = parse_search(rest)._asdict()
            page = await self._frame.services.jobs.list(caller, **fields, limit=1, stale=True)
            found.append((term, rest, page["total"]))
        return found
