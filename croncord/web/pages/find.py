"""Quick search for pages, jobs, tags, nodes, runs and the manual. Also used by the Ctrl+K palette."""

import re
from typing import NamedTuple

from aiohttp import web

from croncord.domain.auth.credentials import Role
from croncord.operations.jobs import JobAnswer, JobsQuery, TagsQuery
from croncord.service.auth.rbac import Caller
from croncord.service.jobs.tags import TagService
from croncord.web import auth
from croncord.web.format import job_state
from croncord.web.pages.frame import Frame, Link
from croncord.web.pages.paging import NODES_SIZE
from croncord.web.query import address, job_path

_JOBS = 8
_TAGS = 3
_NODES = 8
_HEADINGS = 3
_RUN_ID = re.compile(r"[0-9a-v]{24}")


class SearchResult(NamedTuple):
    """A search result."""

    kind: str
    name: str
    href: str
    state: str = ""


_CORE_LINKS: tuple[Link, ...] = (
    ("Overview", "/", "viewer", "dashboard home"),
    ("Jobs", "/jobs", "viewer", "bulk edit export"),
    ("New job", "/jobs/new", "operator", "create add"),
    ("New heartbeat job", "/jobs/new?heartbeat=true", "operator", "monitor ping external"),
    ("Tags", "/tags", "viewer", "teams"),
    ("Runs", "/runs", "viewer", "history executions"),
    ("Runs of last night", "/runs?range=night", "viewer", ""),
    ("Problems", "/problems", "viewer", "open attention failures errors rerun"),
    ("Acknowledged problems", "/problems?acknowledged=true", "viewer", "failures"),
    ("Failed jobs", "/jobs?state=failed", "viewer", ""),
    ("Failed runs", "/runs?state=failed", "viewer", ""),
    ("Running now", "/runs?state=running", "viewer", "active kill"),
    ("Paused jobs", "/jobs?state=paused", "viewer", "disabled"),
    ("Next 24 hours", "/day", "viewer", "spread load"),
    ("Nodes", "/nodes", "viewer", "machines hosts workers drain"),
    ("Add node", "/cluster/join-token", "admin", "join token machine host worker"),
    ("Cluster", "/cluster", "viewer", "leader quorum upgrade"),
    ("Settings", "/settings", "viewer", "account password limits"),
    ("Manual", "/docs/", "viewer", "documentation docs help"),
    ("Help and API", "/help", "viewer", "openapi cli webhooks"),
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
        jobs: list[JobAnswer] = []
        total = 0
        if words:
            answer = await self._frame.services.jobs.list(
                caller, JobsQuery(q=typed, limit=_JOBS, stale="allow")
            )
            jobs = answer.items
            total = answer.total
        found = [
            SearchResult(
                "Job",
                job.name,
                job_path(job.name, job.id),
                job.problems[0].label if job.problems else job_state(job),
            )
            for job in jobs
        ]
        found += self._pages(caller, words)
        if words:
            tags = await self._frame.services.get(TagService).list(
                caller, TagsQuery(q=typed, limit=_TAGS, stale="allow")
            )
            for tag in tags.items:
                found.append(SearchResult("Tag", tag.name, address("/jobs", {}, tag=tag.name)))
            found.sort(key=lambda it: _rank(it, words))
            nodes = await self._frame.services.cluster.nodes(stale=True)
            fitting = [n for n in nodes if all(word in n.name.lower() for word in words)]
            for node in fitting[:_NODES]:
                # With many nodes, this one may not be on the first page of the list.
                listed = address("/nodes", {}, q=node.name if len(nodes) > NODES_SIZE else "")
                href = f"{listed}#node-{node.name}"
                found.append(SearchResult("Node", node.name, href, node.state))
            if more := len(fitting[_NODES:]):
                found.append(SearchResult("Nodes", f"{more} more", address("/nodes", {}, q=typed)))
            for it in await self._frame.manual.headings(typed, _HEADINGS):
                label = f"{it.page}: {it.heading}" if it.heading else it.page
                found.append(SearchResult("Manual", label, it.link))
        if _RUN_ID.fullmatch(typed):
            found.insert(0, SearchResult("Run", typed, f"/runs/{typed}"))
        context = {
            "typed": typed,
            "found": found,
            "more": total - len(jobs),
            "all_jobs": address("/jobs", {}, q=typed),
        }
        return await self._frame.page(request, "find.html", context)

    def _pages(self, caller: Caller, words: list[str]) -> list[SearchResult]:
        """Return the pages that the caller can use and whose label or keywords match."""
        pages = [
            (label, path, keywords)
            for label, path, role, keywords in (*_CORE_LINKS, *self._frame.links)
            if _may_go(caller, role)
        ]
        pages += [
            (it.label, it.path, f"settings {it.summary} {it.keywords}")
            for it in self._frame.settings_links
            if it.is_shown_to(caller)
        ]
        return [
            SearchResult("Page", label, path)
            for label, path, keywords in pages
            if all(it in label.lower() or f" {it}" in f" {keywords.lower()}" for it in words)
        ]


def _rank(result: SearchResult, words: list[str]) -> tuple[bool, bool, bool]:
    """Sort exact names first, then matches in the name. Within these, pages come before jobs."""
    name = result.name.lower()
    is_exact = name.split() == words
    has_words = all(word in name for word in words)
    return not is_exact, not has_words, result.kind != ("Job" if is_exact else "Page")


def _may_go(caller: Caller, role: Role) -> bool:
    return caller.may(role) or (role == "operator" and caller.may_some_job("edit"))
