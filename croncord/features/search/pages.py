"""The log search page, for one run, one job or all jobs.

The page is streamed, so results appear without JavaScript: first the form, then one block per run
with matches, and finally a summary that names any unreachable nodes.
"""

import re
from collections.abc import AsyncGenerator, Mapping
from contextlib import aclosing, suppress
from typing import Any, Literal, NamedTuple

from aiohttp import web

from croncord.errors import CronCordError, NotFound
from croncord.features.search.operations import Hit, SearchQuery
from croncord.features.search.service import Result, SearchService, Summary
from croncord.service.auth.rbac import Caller
from croncord.service.filters import values_of
from croncord.text.ansi import plain_text
from croncord.web import auth
from croncord.web.errors import invalid_fields
from croncord.web.pages.frame import Frame
from croncord.web.pages.tag_bar import tag_bar
from croncord.web.pages.time_range import TimeRange, time_range
from croncord.web.query import address
from croncord.web.stream import send_bytes

SIZE = 100
_NAMES_OFFERED = 500
_RESULTS = "<!-- results -->"
"""Marker at which the page is split. User input is escaped, so it occurs only once."""
_STREAMS = ("stdout", "stderr")


class Scope(NamedTuple):
    """A link that changes the search scope and keeps the other search options."""

    label: str
    href: str
    is_chosen: bool


class Line(NamedTuple):
    """A matching line, or a context line, which has no link."""

    number: int
    href: str
    parts: list[str]
    """The line's text, split so that every second part is a match."""


class LogSearch:
    """Handler for `GET /logs`."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame

    def routes(self) -> list[web.RouteDef]:
        return [web.get("/logs", self.show)]

    async def show(self, request: web.Request) -> web.StreamResponse:
        """Show the form, and stream the results below it."""
        caller = auth.caller(request)
        query = request.query
        zone = self._frame.choices(request).zone
        period = TimeRange()
        try:
            period = time_range(query, zone, self._frame.services.clock.now())
            if not query.get("q"):
                return await self._page(request, caller, period)
            hits = self._search(request, period)
            first = await anext(hits)  # an invalid query fails before streaming starts
        except CronCordError as error:
            return await self._page(request, caller, period, error)
        page = await self._page(request, caller, period)
        assert page.text is not None
        before, _, after = page.text.partition(_RESULTS)
        response = web.StreamResponse(headers={"Content-Type": "text/html; charset=utf-8"})
        response.cookies.update(page.cookies)
        return await send_bytes(
            request, response, self._parts(request, first, hits, period, before=before, after=after)
        )

    async def _page(
        self,
        request: web.Request,
        caller: Caller,
        period: TimeRange,
        error: CronCordError | None = None,
    ) -> web.Response:
        query = request.query
        nodes = await self._frame.services.cluster.nodes(stale=True)
        runs = self._frame.services.runs
        job = query.get("job", "").strip()
        context = {
            "period": period,
            "tag_bar": await tag_bar(self._frame, request),
            "job_names": await runs.job_names(caller, "", query.getall("tag", ()), _NAMES_OFFERED),
            "is_unknown_job": bool(job) and not await runs.job_names(caller, job, (), 1),
            "q": query.get("q", ""),
            "nodes": {node.name: node.name for node in nodes},
            "streams": {name: name for name in _STREAMS},
            "scopes": await self._scopes(caller, query),
            "error": error,
            "problems": _problems(error),
            "is_searching": bool(query.get("q")) and error is None,
        }
        status = error.status if error else 200
        return await self._frame.page(request, "logs.html", context, status=status)

    def _search(self, request: web.Request, period: TimeRange) -> AsyncGenerator[Result, None]:
        caller = auth.caller(request)
        query = request.query
        wanted = SearchQuery(
            q=query.get("q", ""),
            regex=bool(query.get("regex")),
            job=query.get("job", "").strip(),
            job_match="partial",
            tag=values_of(query.getall("tag", ())),
            ignore_case=not query.get("case"),
            node=query.get("node", ""),
            run=query.get("run", ""),
            stream=_stream_named(query.get("stream", "")),
            since=period.since,
            until=period.until,
            limit=SIZE,
            cursor=query.get("cursor", ""),
        )
        return self._frame.services.get(SearchService).search(caller, wanted)

    async def _scopes(self, caller: Caller, query: Mapping[str, str]) -> list[Scope]:
        """Return the scopes of a search in one run: that run, its job, and all jobs."""
        if not (run := query.get("run", "")):
            return []
        scopes = [("This run", {"job": "", "run": run})]
        with suppress(NotFound):  # the search itself reports the missing run
            job = (await self._frame.services.runs.get(caller, run, stale=True)).job
            scopes.append((f"All runs of {job}", {"job": job, "run": ""}))
        scopes.append(("All jobs", {"job": "", "run": ""}))
        return [
            Scope(
                label,
                address("/logs", query, cursor=None, as_of=None, **where),
                is_chosen=number == 0,
            )
            for number, (label, where) in enumerate(scopes)
        ]

    async def _parts(
        self,
        request: web.Request,
        first: Result,
        hits: AsyncGenerator[Result, None],
        period: TimeRange,
        *,
        before: str,
        after: str,
    ) -> AsyncGenerator[bytes, None]:
        """Yield the page: head, one block per attempt with matches, summary, tail."""
        yield before.encode()
        block = [first] if isinstance(first, Hit) else []
        summary = first if isinstance(first, Summary) else None
        search_error: CronCordError | None = None
        try:
            async with aclosing(hits):
                async for hit in hits:
                    if isinstance(hit, Summary):
                        summary = hit
                        continue
                    if (hit.run, hit.attempt) != (block[0].run, block[0].attempt):
                        yield await self._block(request, block)
                        block = []
                    block.append(hit)
        except CronCordError as error:
            search_error = error  # shown after the partial results
        if block:
            yield await self._block(request, block)
        cursor = summary and summary.next_cursor
        onward = address("/logs", period.pinned(request.query), cursor=cursor) if cursor else ""
        end = {
            "found": bool(block),
            "summary": summary,
            "search_error": search_error,
            "onward": onward,
        }
        yield await self._render(request, "logs_end.html", end)
        yield after.encode()

    async def _block(self, request: web.Request, hits: list[Hit]) -> bytes:
        stream = request.query.get("stream", "")
        where = {"attempt": str(hits[0].attempt), "stream": stream if stream in _STREAMS else ""}
        path = f"/runs/{hits[0].run}"
        wanted = "" if request.query.get("regex") else request.query["q"]
        lines: dict[int, Line] = {}
        for hit in hits:
            lines |= {line.number: line for line in _around(hit) if line.number not in lines}
        for hit in hits:
            lines[hit.line] = Line(
                hit.line,
                f"{address(path, where, at=hit.offset)}#output",
                _parts_of(
                    plain_text(hit.text.encode()),
                    wanted,
                    match_case=bool(request.query.get("case")),
                ),
            )
        shown = [lines[number] for number in sorted(lines)]
        return await self._render(request, "logs_hits.html", {"lines": shown, "run": hits[0]})

    async def _render(
        self, request: web.Request, template: str, context: Mapping[str, Any]
    ) -> bytes:
        return (await self._frame.render(request, template, context)).encode()


def _stream_named(name: str) -> Literal["", "stdout", "stderr"]:
    """Return the stream to search. Any other name selects both."""
    match name:
        case "stdout" | "stderr":
            return name
        case _:
            return ""


def _problems(error: CronCordError | None) -> dict[str, str]:
    """Return the validation errors by field."""
    return {each.field: each.message for each in invalid_fields(error)}


def _around(hit: Hit) -> list[Line]:
    """Return a match's line with its context lines."""
    first = hit.line - len(hit.before)
    texts = [*hit.before, hit.text, *hit.after]
    return [
        Line(first + index, "", [plain_text(text.encode())]) for index, text in enumerate(texts)
    ]


def _parts_of(text: str, wanted: str, *, match_case: bool) -> list[str]:
    """Split a line into alternating non-matching and matching parts."""
    flags = re.NOFLAG if match_case else re.IGNORECASE
    return re.split(f"({re.escape(wanted)})", text, flags=flags) if wanted else [text]


PAGES = (LogSearch,)
LINKS = (("Search logs", "/logs", "viewer", "output stdout stderr"),)
