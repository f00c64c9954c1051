"""Quick search for pages, jobs, nodes and runs. Also used by the Ctrl+K palette."""

import re
from typing import NamedTuple

from aiohttp import web

from croncord.domain.auth.credentials import Role
from croncord.operations.jobs import JobAnswer, JobsQuery
from croncord.service.auth.rbac import Caller
from croncord.web import auth
from croncord.web.format import job_state
from croncord.web.pages.frame import Frame, Link
from croncord.web.pages.paging import NODES_SIZE
from croncord.web.query import address, job_path

_JOBS, _NODES = 8, 8
_RUN_ID = re.compile(r"[0-9a-v]{24}")


class SearchResult(NamedTuple):
    """A search result."""

    kind: str
    name: str
    href: str
    state: str = ""


_CORE_LINKS: tuple[Link, ...] = (
    ("Overview", "/", "viewer"),
    ("Jobs", "/jobs", "viewer"),
    ("New job", "/jobs/new", "operator"),
    ("Runs", "/runs", "viewer"),
    ("Failures by cause", "/failures", "viewer"),
    ("Acknowledged failures", "/failures?acknowledged=true", "viewer"),
    ("Failed jobs", "/jobs?state=failed", "viewer"),
    ("Failed runs", "/runs?state=failed", "viewer"),
    ("Running now", "/runs?state=running", "viewer"),
    ("Paused jobs", "/jobs?state=paused", "viewer"),
    ("Next 24 hours", "/day", "viewer"),
    ("Nodes", "/nodes", "viewer"),
    ("Cluster", "/cluster", "viewer"),
    ("Settings", "/settings", "viewer"),
)


class FindPage:
    """Handler for `GET /find`."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame

    def routes(self) -> list[web.RouteDef]:
        return [web.get("/find", self.show)]

    async def show(self, request: web.Request) -> web.Response:
        """Show the matches, best first."""
        caller = auth.caller(request)
        typed = request.query.get("q", "").strip()[:200]
        words = typed.lower().split()
        places = [
            SearchResult("Page", name, href)
            for name, href, role in (*_CORE_LINKS, *self._frame.links)
            if _may_go(caller, role) and all(word in name.lower() for word in words)
        ]
        jobs: list[JobAnswer] = []
        total = 0
        if words:
            answer = await self._frame.services.jobs.list(
                caller, JobsQuery(q=typed, limit=_JOBS, stale="allow")
            )
            jobs, total = answer.items, answer.total
        found = [
            SearchResult("Job", job.name, job_path(job.name, job.id), job_state(job))
            for job in jobs
        ]
        found += places
        if words:
            nodes = await self._frame.services.cluster.nodes(stale=True)
            fitting = [n for n in nodes if all(word in n.name.lower() for word in words)]
            for node in fitting[:_NODES]:
                # With many nodes, this one may not be on the first page of the list.
                listed = address("/nodes", {}, q=node.name if len(nodes) > NODES_SIZE else "")
                href = f"{listed}#node-{node.name}"
                found.append(SearchResult("Node", node.name, href, node.state))
            if more := len(fitting[_NODES:]):
                found.append(SearchResult("Nodes", f"{more} more", address("/nodes", {}, q=typed)))
        if _RUN_ID.fullmatch(typed):
            found.insert(0, SearchResult("Run", typed, f"/runs/{typed}"))
        context = {
            "typed": typed,
            "found": found,
            "more": total - len(jobs),
            "all_jobs": address("/jobs", {}, q=typed),
        }
        return await self._frame.page(request, "find.html", context)


def _may_go(caller: Caller, role: Role) -> bool:
    return caller.may(role) or (role == "operator" and caller.may_some_job("edit"))
