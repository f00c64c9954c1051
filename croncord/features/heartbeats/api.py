"""Ping URLs of external jobs: `/api/v1/ping`, compatible with the pinging API of Healthchecks."""

import asyncio
import re
from contextlib import suppress
from functools import partial
from typing import Final

from aiohttp import web
from aiohttp.http import HttpProcessingError

from croncord.clock.pacing import checkpoint
from croncord.domain.model import Value
from croncord.features.heartbeats.service import BODY_BYTES_MAX, Body, PingService
from croncord.web import auth
from croncord.web.api.body import BODY_SECONDS
from croncord.web.api.endpoint import Call, Endpoint

_URL: Final = "/api/v1/ping/{job_id}/{key}"
_RELEASED_EVENTS: Final = re.compile(r"start|success|failure|0*(1?\d?\d|2[0-4]\d|25[0-5])")


class PingQuery(Value, frozen=True, kw_only=True):
    """Selects the run that a ping belongs to."""

    rid: str = ""
    """An ID that the client chooses for the run, such as a UUID."""


async def report(call: Call[PingQuery]) -> web.Response:
    request = call.request
    event = request.match_info.get("event", "success")
    await call.services.get(PingService).report(
        call.part("job_id"),
        call.part("key"),
        auth.address_of(request),
        event=event,
        rid=call.query.rid,
        read_body=partial(_read_end, request),
    )
    headers = {"Ping-Body-Limit": str(BODY_BYTES_MAX)}
    if _expects_no_content(request, event):
        return web.Response(status=204, headers=headers)
    return web.Response(text="OK", headers=headers)


def _expects_no_content(request: web.Request, event: str) -> bool:
    """Return whether earlier releases accepted the request, and responded with 204.

    Healthchecks clients need 200.
    """
    is_plain = not any(request.query.values()) and not request.path.endswith("/")
    return request.method == "POST" and is_plain and bool(_RELEASED_EVENTS.fullmatch(event))


async def _read_end(request: web.Request) -> Body:
    """Return the tail of the body, even if incomplete: a broken body must not lose the ping."""
    kept, size = bytearray(), 0
    with suppress(TimeoutError, ConnectionError, HttpProcessingError, web.RequestPayloadError):
        async with asyncio.timeout(BODY_SECONDS):
            async for piece in request.content.iter_any():
                size += len(piece)
                kept += piece
                del kept[:-BODY_BYTES_MAX]
                await checkpoint()
    return Body(bytes(kept), size - len(kept))


def _endpoints(path: str, summary: str) -> tuple[Endpoint, Endpoint]:
    endpoint = partial(
        Endpoint,
        path=path,
        handler=report,
        role=None,
        query=PingQuery,
        answer=bytes,
        media=("text/plain",),
        is_lenient=True,
    )
    with_body = f"{summary}. The request body, of any type, becomes the run's log"
    return (
        endpoint(method="POST", summary=with_body, body=bytes, status=204, other_status=200),
        endpoint(method="GET", summary=summary),
    )


ENDPOINTS = (
    *_endpoints(_URL, "Report a successful run of an external job to its ping URL"),
    *_endpoints(
        _URL + "/{event}",
        "Report an event of an external job's run to its ping URL. `event` is `start`, `log`, "
        "`success`, `fail`, `failure` or an exit code",
    ),
)
