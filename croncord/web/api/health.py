"""Unauthenticated health checks for supervisors and load balancers: `/healthz`, `/readyz`."""

from aiohttp import web

from croncord.web.api.answers import Alive, Ready
from croncord.web.api.endpoint import Call, Endpoint, NoQuery, json_response


async def healthz(call: Call[NoQuery]) -> web.Response:  # noqa: ARG001  # every handler takes a call
    return json_response({"status": "ok"})


async def readyz(call: Call[NoQuery]) -> web.Response:
    reason = call.services.cluster.not_ready()
    ready = {
        "ready": not reason,
        "reason": reason,
        "cluster": call.services.cluster.health().verdict,
    }
    return json_response(ready, status=503 if reason else 200)


ENDPOINTS = (
    Endpoint(
        method="GET",
        path="/healthz",
        handler=healthz,
        summary="Liveness check. Returns 200 while the daemon is running",
        role=None,
        answer=Alive,
    ),
    Endpoint(
        method="GET",
        path="/readyz",
        handler=readyz,
        summary="Readiness check. Returns 200 if the node has a leader and has caught up on "
        "replication, and 503 otherwise",
        role=None,
        answer=Ready,
    ),
)
