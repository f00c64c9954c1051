"""The page that explains why a job did or did not run, and what blocks its next run."""

from datetime import datetime
from typing import Any

from aiohttp import web

from croncord.errors import Invalid
from croncord.operations.jobs import JobQuery, WhyQuery
from croncord.schedule import zone_info
from croncord.service.jobs.why import WhyService
from croncord.web import auth
from croncord.web.format import instant
from croncord.web.pages.frame import Frame
from croncord.web.pages.time_range import for_job


class WhyPage:
    """Handler for `GET /jobs/{job}/why?at=`."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame

    def routes(self) -> list[web.RouteDef]:
        return [web.get("/jobs/{job}/why", self.show)]

    async def show(self, request: web.Request) -> web.Response:
        """Explain the scheduled time nearest to `at`, which is in `zone` or the job's time zone."""
        caller = auth.caller(request)
        at = request.query.get("at", "").strip()
        services = self._frame.services
        job = await services.jobs.get(caller, request.match_info["job"])
        problem = ""
        explanation = None
        try:
            wanted = for_job(at, request.query.get("zone") or job.timezone, job.timezone)
            explanation = await services.get(WhyService).explain(
                caller, WhyQuery(job=job.id, at=wanted)
            )
        except Invalid as error:
            problem = "; ".join(it.message for it in error.errors)
        asked = instant(explanation.asked) if explanation else None
        warnings = (await services.jobs.checks.warnings(caller, JobQuery(job=job.id))).warnings
        explained = {it.text for it in explanation.now} if explanation else set()
        zone = self._frame.choices(request).zone
        context: dict[str, Any] = {
            "job": job,
            "explanation": explanation,
            "warnings": [it for it in warnings if it not in explained],
            "problem": problem,
            "is_now": not at,
            "typed": _local_time(asked, zone) if asked and at else "",
        }
        return await self._frame.page(
            request, "why.html", context, status=Invalid.status if problem else 200
        )


def _local_time(at: datetime, zone: str) -> str:
    """Format a time in `zone` for a `datetime-local` input."""
    return f"{at.astimezone(zone_info(zone)):%Y-%m-%dT%H:%M:%S}"
