"""Handlers for the ping URLs of external jobs."""

import re
from functools import partial
from typing import Final

from aiohttp import web

from croncord.features.heartbeats import operations as ops
from croncord.features.heartbeats.service import BODY_BYTES_MAX, Body, PingService
from croncord.web import auth
from croncord.web.api.endpoint import Call, handles
from croncord.web.bodies.incoming import BODY

_RELEASED_EVENTS: Final = re.compile(r"start|success|failure|0*(1?\d?\d|2[0-4]\d|25[0-5])")


@handles(ops.POST_PING)
@handles(ops.GET_PING)
async def report_success(call: Call[ops.Ping]) -> web.Response:
    return await _report(call, "success")


@handles(ops.POST_EVENT)
@handles(ops.GET_EVENT)
async def report_event(call: Call[ops.EventPing]) -> web.Response:
    return await _report(call, call.input.event)


async def _report(call: Call[ops.P], event: str) -> web.Response:
    request = call.request
    await call.services.get(PingService).report(
        call.input.job_id,
        call.input.key,
        auth.address_of(request),
        event=event,
        rid=call.input.rid,
        read_body=partial(_read_end, request),
    )
    headers = {"Ping-Body-Limit": str(BODY_BYTES_MAX)}
    if _expects_no_content(request, event):
        return web.Response(status=204, headers=headers)
    return web.Response(text="OK", headers=headers)


def _expects_no_content(request: web.Request, event: str) -> bool:
    """Return whether earlier releases accepted the request, and responded with 204.

    Healthchecks clients need 200.
    For existing scripts, 204 remains for a POST without a query or trailing slash to the ping URL
    itself, `/start`, `/success`, `/failure` or `/0` to `/255`.
    """
    is_plain = not any(request.query.values()) and not request.path.endswith("/")
    return request.method == "POST" and is_plain and bool(_RELEASED_EVENTS.fullmatch(event))


async def _read_end(request: web.Request) -> Body:
    """Return the tail of the body, even if incomplete: a broken body must not lose the ping."""
    return Body(*await request[BODY].read_tail(BODY_BYTES_MAX))
