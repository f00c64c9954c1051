"""`/api/v1/logs/search`: search in the logs of many runs."""

from collections.abc import AsyncGenerator
from contextlib import aclosing

import msgspec
from aiohttp import web

from croncord.features.search.operations import NDJSON, SEARCH_LOGS, Found, SearchQuery
from croncord.features.search.service import Result, SearchService
from croncord.web.api.endpoint import Call, handles, json_response
from croncord.web.stream import send_bytes


@handles(SEARCH_LOGS)
async def search(call: Call[SearchQuery]) -> web.StreamResponse:
    """Return a JSON page, or one line per hit with `Accept: application/x-ndjson`."""
    hits = call.services.get(SearchService).search(call.caller, call.input)
    async with aclosing(hits):
        first = await anext(hits)  # an invalid query fails before streaming starts
        if NDJSON in call.request.headers.get("Accept", ""):
            response = web.StreamResponse(headers={"Content-Type": NDJSON})
            return await send_bytes(call.request, response, _lines(first, hits))
        found = [first, *[hit async for hit in hits]]
    return json_response(Found.of(found[-1], items=found[:-1]))


async def _lines(first: Result, hits: AsyncGenerator[Result, None]) -> AsyncGenerator[bytes, None]:
    """Yield each hit as a line; the last line is the summary."""
    yield msgspec.json.encode(first) + b"\n"
    async for hit in hits:
        yield msgspec.json.encode(hit) + b"\n"
