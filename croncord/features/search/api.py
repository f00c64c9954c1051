"""`/api/v1/logs/search`: search in the logs of many runs."""

from collections.abc import AsyncGenerator
from contextlib import aclosing
from datetime import datetime
from typing import Literal

import msgspec
from aiohttp import web

from croncord.features.search.service import SearchService
from croncord.operations import Json, Time, View
from croncord.web.api.endpoint import Call, Endpoint, ReadQuery, json_response
from croncord.web.stream import send_bytes

NDJSON = "application/x-ndjson"


class SearchQuery(ReadQuery, frozen=True, kw_only=True):
    """Search pattern, run filters and pagination."""

    q: str = ""
    """Text to find, or a regular expression if `regex` is set."""
    regex: bool = False
    job: str = ""
    """Name or ID."""
    run: str = ""
    node: str = ""
    """The node that executed the run."""
    stream: Literal["", "stdout", "stderr"] = ""
    since: datetime | None = None
    """Scheduled time, inclusive."""
    until: datetime | None = None
    """Scheduled time, exclusive."""
    limit: int = 100
    cursor: str = ""


class Hit(View, frozen=True, kw_only=True):
    """A log line that matches a search, with up to two lines of context before and after it."""

    run: str
    job: str
    attempt: int
    node: str | None
    nominal_time: Time
    offset: int
    """Byte offset of the line, as used by `GET …/log?offset=`."""
    line: int
    text: str
    """The first 500 bytes of the line."""
    before: list[str]
    """Up to two preceding lines, oldest first, each truncated to 160 bytes."""
    after: list[str]
    """Up to two following lines, truncated in the same way."""


class Found(View, frozen=True, kw_only=True):
    """Log search results, newest run first.

    `runs_not_searched` counts the logs that were skipped because all copies are unreachable or
    damaged.
    """

    items: list[Hit]
    next_cursor: str | None
    runs_searched: int
    runs_not_searched: int
    nodes_not_answering: list[str]


async def search(call: Call[SearchQuery]) -> web.StreamResponse:
    """Return a JSON page, or one line per hit with `Accept: application/x-ndjson`."""
    query = call.query
    hits = call.services.get(SearchService).search(
        call.caller,
        pattern=query.q,
        regex=query.regex,
        job=query.job,
        node=query.node,
        run=query.run,
        stream=query.stream,
        since=query.since,
        until=query.until,
        limit=query.limit,
        cursor=query.cursor,
        stale=bool(query.stale),
    )
    async with aclosing(hits):
        first = await anext(hits)  # an invalid query fails before streaming starts
        if NDJSON in call.request.headers.get("Accept", ""):
            response = web.StreamResponse(headers={"Content-Type": NDJSON})
            return await send_bytes(call.request, response, _lines(first, hits))
        found = [first, *[hit async for hit in hits]]
    return json_response({"items": found[:-1], **found[-1]})


async def _lines(first: Json, hits: AsyncGenerator[Json, None]) -> AsyncGenerator[bytes, None]:
    """Yield each hit as a line; the last line is the summary."""
    yield msgspec.json.encode(first) + b"\n"
    async for hit in hits:
        yield msgspec.json.encode(hit) + b"\n"


ENDPOINTS = (
    Endpoint(
        method="GET",
        path="/api/v1/logs/search",
        handler=search,
        summary="Search the logs of many runs, newest run first",
        query=SearchQuery,
        answer=Found,
        media=(NDJSON,),
    ),
)
