"""`/api/v1/timeline/…`: recent and upcoming runs over time."""

from aiohttp import web

from croncord.service.jobs.upcoming import Coming
from croncord.web.api.answers import AheadAnswer, PastAnswer
from croncord.web.api.endpoint import Call, Endpoint, NoQuery, json_response


async def past(call: Call[NoQuery]) -> web.Response:
    return json_response(await call.services.timeline.past(call.caller))


async def ahead(call: Call[NoQuery]) -> web.Response:
    return json_response(await call.services.timeline.ahead(call.caller))


async def coming(call: Call[NoQuery]) -> web.Response:
    return json_response(await call.services.timeline.coming(call.caller))


ENDPOINTS = (
    Endpoint(
        method="GET",
        path="/api/v1/timeline/past",
        handler=past,
        summary="Count the finished runs of the last 12 hours by state",
        answer=PastAnswer,
    ),
    Endpoint(
        method="GET",
        path="/api/v1/timeline/ahead",
        handler=ahead,
        summary="Count the scheduled runs in each minute of the next 24 hours",
        answer=AheadAnswer,
    ),
    Endpoint(
        method="GET",
        path="/api/v1/timeline/coming",
        handler=coming,
        summary="List upcoming runs. Jobs that run hourly or more often are grouped by how often they run",
        answer=Coming,
    ),
)
