"""Endpoints for backfills and for explaining why a job did or did not run."""

from datetime import datetime

from aiohttp import web

from croncord.domain.model import Value
from croncord.features.backfills.service import BackfillService, BackfillView
from croncord.web.api.answers import BackfillList, WhyAnswer
from croncord.web.api.endpoint import Call, Endpoint, NoQuery, ReadQuery, json_response
from croncord.web.api.jobs import JOB


class WhyQuery(ReadQuery, frozen=True, kw_only=True):
    """Selects the scheduled time to explain."""

    at: str = ""
    """A timestamp, in the job's time zone unless it has an offset. Empty means now."""


class BackfillBody(Value, frozen=True, kw_only=True):
    """Request to run a job for its past scheduled times from `since` (inclusive) to `until` (exclusive).

    Set `fire_dependents` to also trigger downstream jobs.
    """

    since: datetime
    until: datetime
    max_parallel: int = 1
    fire_dependents: bool = False
    idempotency_key: str = ""


class CancelQuery(Value, frozen=True, kw_only=True):
    """Options for cancelling a backfill."""

    kill: bool = False
    """Also kill the running runs."""


async def backfill(call: Call[NoQuery]) -> web.Response:
    body = await call.body(BackfillBody)
    key = body.idempotency_key or call.request.headers.get("Idempotency-Key", "")
    created = await call.services.get(BackfillService).start(
        call.caller,
        call.part("job"),
        since=body.since,
        until=body.until,
        max_parallel=body.max_parallel,
        fire_dependents=body.fire_dependents,
        idempotency_key=key,
    )
    return json_response(created, status=202)


async def list_backfills(call: Call[ReadQuery]) -> web.Response:
    stale = bool(call.query.stale)
    found = await call.services.get(BackfillService).list(
        call.caller, call.part("job"), stale=stale
    )
    return json_response({"items": found})


async def cancel_backfill(call: Call[CancelQuery]) -> web.Response:
    left = await call.services.get(BackfillService).cancel(
        call.caller, call.part("job"), call.part("backfill"), kill=call.query.kill
    )
    return json_response(left, status=202)


async def why(call: Call[WhyQuery]) -> web.Response:
    query = call.query
    stale = bool(query.stale)
    return json_response(
        await call.services.why.explain(call.caller, call.part("job"), query.at, stale=stale)
    )


ENDPOINTS = (
    Endpoint(
        method="POST",
        path=JOB + "/backfill",
        handler=backfill,
        summary="Start a backfill: run a job for past scheduled times, at most `max_parallel` "
        "runs at once",
        role="operator",
        body=BackfillBody,
        answer=BackfillView,
        status=202,
    ),
    Endpoint(
        method="GET",
        path=JOB + "/backfill",
        handler=list_backfills,
        summary="List a job's active backfills",
        query=ReadQuery,
        answer=BackfillList,
    ),
    Endpoint(
        method="DELETE",
        path=JOB + "/backfill/{backfill}",
        handler=cancel_backfill,
        summary="Cancel the queued runs of a backfill. Set `kill` to also kill its running runs",
        role="operator",
        query=CancelQuery,
        answer=BackfillView,
        status=202,
    ),
    Endpoint(
        method="GET",
        path=JOB + "/why",
        handler=why,
        summary="Explain why a job did or did not run at the scheduled time nearest to `at`",
        query=WhyQuery,
        answer=WhyAnswer,
    ),
)
