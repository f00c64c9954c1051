"""Ping URLs of external jobs: `/api/v1/ping`."""

from aiohttp import web

from croncord.web import auth
from croncord.web.api.endpoint import Call, Endpoint, NoQuery, no_content


async def report(call: Call[NoQuery]) -> web.Response:
    """POST /ping/{job_id}/{key} and /ping/{job_id}/{key}/{event}."""
    event = call.request.match_info.get("event", "success")
    remote = auth.address_of(call.request)
    await call.services.pings.report(call.part("job_id"), call.part("key"), remote, event)
    return no_content()


ENDPOINTS = (
    Endpoint(
        method="POST",
        path="/api/v1/ping/{job_id}/{key}",
        handler=report,
        summary="Report a successful run of an external job to its ping URL",
        role=None,
        status=204,
    ),
    Endpoint(
        method="POST",
        path="/api/v1/ping/{job_id}/{key}/{event}",
        handler=report,
        summary="Report the start or result of an external job's run to its ping URL. `event` is "
        "`start`, `success`, `failure` or an exit code",
        role=None,
        status=204,
    ),
)
