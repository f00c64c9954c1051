"""Schedule preview endpoint: `/api/v1/schedule/preview`."""

import asyncio
from datetime import datetime

from aiohttp import web

from croncord.domain.jobs.schedule_preview import Preview
from croncord.domain.model import DstPolicy, Value
from croncord.web.api.endpoint import Call, Endpoint, json_response


class PreviewQuery(Value, frozen=True, kw_only=True):
    """The schedule to preview and the time to start from."""

    expr: str
    tz: str = "UTC"
    after: datetime | None = None
    n: int = 10
    dst: DstPolicy = "cron"


async def preview(call: Call[PreviewQuery]) -> web.Response:
    query = call.query
    # The first lookup of a time zone's distant years is slow.
    result = await asyncio.to_thread(
        call.services.jobs.preview,
        query.expr,
        query.tz,
        after=query.after,
        n=query.n,
        dst=query.dst,
    )
    return json_response(result)


ENDPOINTS = (
    Endpoint(
        method="GET",
        path="/api/v1/schedule/preview",
        handler=preview,
        summary="Preview a schedule: its next run times, a description in English, and notes",
        query=PreviewQuery,
        answer=Preview,
    ),
)
