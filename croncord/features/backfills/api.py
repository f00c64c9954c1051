"""The endpoint that starts a backfill, whose idempotency key may be in a header."""

from aiohttp import web

from croncord.features.backfills.operations import START_BACKFILL, BackfillStart
from croncord.features.backfills.service import BackfillService
from croncord.web.api.endpoint import Call, handles, json_response


@handles(START_BACKFILL)
async def start(call: Call[BackfillStart]) -> web.Response:
    body = call.input.body
    started = await call.services.get(BackfillService).start(
        call.caller,
        call.input.job,
        since=body.since,
        until=body.until,
        max_parallel=body.max_parallel,
        fire_dependents=body.fire_dependents,
        idempotency_key=body.idempotency_key or call.request.headers.get("Idempotency-Key", ""),
    )
    return json_response(started, status=202)
