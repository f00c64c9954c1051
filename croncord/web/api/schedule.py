"""`/api/v1/schedule`."""

import asyncio
from datetime import datetime

from aiohttp import web

from croncord.domain.jobs.schedule_preview import Preview
from croncord.domain.model import DstPolicy, Value
from croncord.web.api.endpoint import Call, Endpoint, json_answer


class PreviewQuery(Value, frozen=True, kw_only=True):
    """Which schedule, and from when on."""

    expr: str
    tz: str = "UTC"
    after: datetime | None = None
    n: int = 10
    dst: DstPolicy = "cron"


async def preview(call: Call[PreviewQuery]) -> web.Response:
    """GET /schedule/preview."""
    query = call.query
    # The first look at a time zone's distant years takes long.
    told = await asyncio.to_thread(
        call.services.jobs.preview,
        query.expr,
        query.tz,
        after=query.after,
        n=query.n,
        dst=query.dst,
    )
    return json_answer(told)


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
