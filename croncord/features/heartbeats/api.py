"""Handlers for the ping URLs of external jobs."""

from functools import partial

from aiohttp import web

from croncord.features.heartbeats import operations as ops
from croncord.features.heartbeats.service import BODY_BYTES_MAX, Body, PingService
from croncord.web import auth
from croncord.web.api.endpoint import Call, handles
from croncord.web.bodies.incoming import BODY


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
    return web.Response(text="OK", headers={"Ping-Body-Limit": str(BODY_BYTES_MAX)})


async def _read_end(request: web.Request) -> Body:
    """Return the tail of the body, even if incomplete: a broken body must not lose the ping."""
    return Body(*await request[BODY].read_tail(BODY_BYTES_MAX))
