"""Endpoint that explains why a job did or did not run."""

from aiohttp import web

from croncord.web.api.answers import WhyAnswer
from croncord.web.api.endpoint import Call, Endpoint, ReadQuery, json_response
from croncord.web.api.jobs import JOB


class WhyQuery(ReadQuery, frozen=True, kw_only=True):
    """Selects the scheduled time to explain."""

    at: str = ""
    """A timestamp, in the job's time zone unless it has an offset. Empty means now."""


async def why(call: Call[WhyQuery]) -> web.Response:
    query = call.query
    stale = bool(query.stale)
    return json_response(
        await call.services.why.explain(call.caller, call.part("job"), query.at, stale=stale)
    )


ENDPOINTS = (
    Endpoint(
        method="GET",
        path=JOB + "/why",
        handler=why,
        summary="Explain why a job did or did not run at the scheduled time nearest to `at`",
        query=WhyQuery,
        answer=WhyAnswer,
    ),
)
