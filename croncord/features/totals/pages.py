"""The tab "Year" of a job's page, as a calendar or a table, and the page of one day."""

from datetime import date, datetime
from itertools import groupby
from typing import Final, NamedTuple

from aiohttp import web
from markupsafe import Markup

from croncord.domain.runs.status import FAILURE_STATES
from croncord.errors import NotFound
from croncord.features.totals.operations import DayCounts, JobTotals, TotalsQuery
from croncord.features.totals.service import DAY, TotalsService, kept_days, start_of
from croncord.operations.jobs import JobAnswer
from croncord.operations.runs import RunsQuery
from croncord.schedule import zone_info
from croncord.text.timestamps import iso_utc
from croncord.web import auth
from croncord.web.pages.frame import Frame, Part, see_other
from croncord.web.pages.jobs.detail import JOB_HISTORY
from croncord.web.pages.kept import Inputs
from croncord.web.query import address, job_path

_RUNS_SHOWN: Final = 50
_LEGEND: Final = (
    ("ok", "succeeded"),
    ("mixed", "some failed or missed"),
    ("bad", "failed or missed"),
    ("warn", "warning or killed"),
    ("skipped", "only skipped"),
    ("none", "no runs"),
    ("unknown", "unknown"),
)


class Month(NamedTuple):
    first: date
    days: list[DayCounts | None]
    """None before the job existed."""


class TotalsPages:
    def __init__(self, frame: Frame) -> None:
        self._frame = frame

    def routes(self) -> list[web.RouteDef]:
        return [
            web.get("/jobs/{job}/days", self.table),
            web.get("/jobs/{job}/days/{date}", self.day),
        ]

    async def table(self, request: web.Request) -> web.Response:
        job = await self._frame.services.jobs.get(auth.caller(request), request.match_info["job"])
        return see_other(address(job_path(job.name, job.id), {}, tab="year", view="table"))

    async def day(self, request: web.Request) -> web.Response:
        services = self._frame.services
        caller = auth.caller(request)
        job = await services.jobs.get(caller, request.match_info["job"])
        zone = zone_info(job.timezone)
        try:
            day = date.fromisoformat(request.match_info["date"])
            since = start_of(day, zone)
            until = start_of(day + DAY, zone)
        except (ValueError, OverflowError):
            raise NotFound(f"{request.match_info['date']!r} is not a date") from None
        period = {"since": iso_utc(since), "until": iso_utc(until)}
        query = RunsQuery(job=job.id, since=since, until=until, limit=_RUNS_SHOWN, stale="allow")
        context = {
            "job": job,
            "day": day,
            "previous": day - DAY if datetime.fromisoformat(job.created_at) < since else None,
            "following": day + DAY if until <= services.clock.now() else None,
            "totals": await _totals(self._frame, request, job, **period),
            "runs": await services.runs.list(caller, query),
            "period": period,
        }
        return await self._frame.page(request, "job_day.html", context)


def kind_of(day: DayCounts) -> str:
    """Return the CSS class of a day. It is green only if no run went wrong."""
    if day.has_unrecorded_misses or any(getattr(day, state) for state in FAILURE_STATES):
        return "mixed" if day.succeeded else "bad"
    if day.warnings or day.killed:
        return "warn"
    if day.succeeded:
        return "ok"
    if not day.is_complete:
        return "unknown"
    return "skipped" if day.skipped else "none"


async def _totals(
    frame: Frame, request: web.Request, job: JobAnswer, since: str = "", until: str = ""
) -> JobTotals:
    query = TotalsQuery(job=job.id, since=since, until=until, stale="allow")
    return await frame.services.get(TotalsService).get(auth.caller(request), query)


async def _year(frame: Frame, request: web.Request, job: JobAnswer) -> Part:
    if request.query.get("view") == "table":
        totals = await _totals(frame, request, job)
        return "year_table.html", {"job": job, "totals": totals, "kind": kind_of}
    return "year_card.html", {"card": await _calendar(frame, request, job)}


async def _calendar(frame: Frame, request: web.Request, job: JobAnswer) -> Markup:
    history = frame.services.run_history
    page = job_path(job.name, job.id)
    today = frame.services.clock.now().astimezone(zone_info(job.timezone)).date()

    async def inputs() -> Inputs:
        totals = await _totals(frame, request, job)
        by_date = {it.day: it for it in totals.items}
        months = ([*days] for _, days in groupby(kept_days(today), key=lambda it: it.month))
        kinds = {*map(kind_of, totals.items)}
        return {
            "at": page,
            "totals": totals,
            "months": [Month(days[0], [*map(by_date.get, days)]) for days in months],
            "kind": kind_of,
            "legend": [it for it in _LEGEND if it[0] in kinds],
        }

    counted = (history.totals.failure_revision, history.totals.complete_since())
    stamp = (page, job.timezone, today, history.revision(job.id), counted)
    return await frame.kept(request).by_stamp("year_calendar.html", job.id, stamp, inputs)


PAGES = (TotalsPages,)
SLOTS = {JOB_HISTORY: _year}
