"""The job page: its state, a status card, tabs and actions."""

from collections.abc import Sequence
from typing import Any, Final, NamedTuple
from urllib.parse import unquote

from aiohttp import web
from markupsafe import Markup

from croncord.domain.model import Job
from croncord.operations import STOP_THE_HOST
from croncord.operations.job_plans import RUNS_TWICE
from croncord.operations.jobs import JobAnswer, JobQuery, JobReclaim
from croncord.operations.runs import RunsQuery
from croncord.schedule import zone_info
from croncord.service import Caller
from croncord.service.adoption_status import handover_text
from croncord.service.autonomous.nodes import down_owners, with_unconfirmed
from croncord.service.jobs.next_run import next_run_awaits
from croncord.service.lookup import find_job
from croncord.service.runs.retained import FINISHED
from croncord.web import auth, charts, format  # noqa: A004  # the module's name says it best
from croncord.web.app_keys import is_refresh
from croncord.web.forms import form_of
from croncord.web.pages.frame import Frame, Slot, see_other
from croncord.web.pages.jobs.durations import TypicalDuration, usual
from croncord.web.pages.jobs.history import STRIP_RUNS, history, history_stamp
from croncord.web.pages.jobs.tabs.choice import Tab, tabs
from croncord.web.pages.jobs.tabs.node_grid import node_grid
from croncord.web.pages.jobs.tabs.settings import settings
from croncord.web.pages.jobs.tabs.trends import trends
from croncord.web.pages.kept import Inputs
from croncord.web.pages.live import ZONE_HEADER
from croncord.web.pages.runs.start_form import needs_values
from croncord.web.pages.status.entries import time_left
from croncord.web.pages.status.of_job import job_status
from croncord.web.query import address, job_path, local_path
from croncord.web.request_origin import visit_of

_SHOWN: Final = 25


JOB_NOTES = Slot[JobAnswer]()
"""Below the job's status card."""
JOB_HISTORY = Slot[JobAnswer]()
"""The tab "Year"."""
JOB_CARDS = Slot[JobAnswer]()
"""Parts of the tab "Script and settings"."""
JOB_LINKS = Slot[JobAnswer]()
"""Items of the job's menu."""
DELETION_WARNING = Slot[Sequence[JobAnswer]]()
"""On the page that deletes these jobs."""
RESUME_WARNING = Slot[Sequence[JobAnswer]]()
"""On the page that resumes these jobs. A single job needs that page only if the slot is filled."""


class Past(NamedTuple):
    """What every tab shows of the job's last runs."""

    runs: int
    typical: TypicalDuration | None
    svg: Markup


class JobPage:
    """Handlers for `/jobs/{job}` and its actions."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame

    def routes(self) -> list[web.RouteDef]:
        return [
            web.get("/jobs/{job}", self.show),
            web.post("/jobs/{job}/pause", self.pause),
            web.post("/jobs/{job}/resume", self.resume),
            web.post("/jobs/{job}/reclaim", self.reclaim),
        ]

    async def show(self, request: web.Request) -> web.Response:
        """Show the job with the tab in `?tab=`."""
        caller = auth.caller(request)
        services = self._frame.services
        job = await services.jobs.get(caller, request.match_info["job"])
        page = job_path(job.name, job.id)
        is_canonical = request.match_info["job"] == unquote(page.removeprefix("/jobs/"))
        if not is_canonical and not is_refresh(request):
            raise web.HTTPSeeOther(address(page, request.query))
        state = services.replica.state
        stored = find_job(state, caller, job.id)
        past = await self._past(request, job.id, page)
        was_trimmed = services.run_history.cutoffs.of(job.id, FINISHED) is not None
        has_runs = bool(past.runs or job.last_run or job.running or was_trimmed)
        chosen = tabs(page, request.query, has_runs=has_runs, has_trends=past.runs > 1)
        context = {
            "job": job,
            "status": await job_status(services, caller, job, has_runs=has_runs),
            "time_left": time_left,
            "past": past,
            "tabs": chosen,
            "no_next_run": handover_text(state, stored) or next_run_awaits(state, stored),
            "links": await self._frame.slot(request, JOB_LINKS, job),
            "notes": await self._frame.slot(request, JOB_NOTES, job),
            "warnings": await self._warnings(caller, job.id),
            "down_owners": down_owners(state, job.id),
            "stop_the_host": STOP_THE_HOST,
            "needs_values": needs_values(job),
        }
        context |= await self._tab(request, chosen.current, job, stored)
        return await self._frame.page(request, "job.html", context)

    async def _tab(
        self, request: web.Request, tab: Tab, job: JobAnswer, stored: Job
    ) -> dict[str, Any]:
        frame = self._frame
        caller = auth.caller(request)
        match tab:
            case Tab.RUNS:
                query = RunsQuery(job=job.id, skipped="series", limit=_SHOWN, stale="allow")
                newest = await frame.services.runs.list(caller, query)
                has_grid = job.target.every_node
                grid = await node_grid(frame.services, caller, job.id) if has_grid else None
                return {"newest": newest, "grid": grid}
            case Tab.YEAR:
                return {"year": await frame.slot(request, JOB_HISTORY, job)}
            case Tab.TRENDS:
                return {"trends": await self._trends(request, stored)}
            case Tab.SETTINGS:
                context = await settings(frame.services, caller, job, frame.kept(request))
                return context | {"cards": await frame.slot(request, JOB_CARDS, job)}

    async def _past(self, request: web.Request, job_id: str, page: str) -> Past:
        services = self._frame.services
        caller = auth.caller(request)
        zone = self._frame.choices(request).zone
        key = ("job history", job_id, zone, visit_of(request).root)
        stamp = (page, history_stamp(services, job_id))
        past: Past | None = services.cache.find(key, stamp)
        if past is not None:
            return past
        runs = (await services.runs.recent(caller, [job_id], STRIP_RUNS)).get(job_id, ())
        rows = await history(services, caller, job_id, runs, STRIP_RUNS)
        find_job(services.replica.state, caller, job_id)  # without access, the runs were left out
        cells = [
            _cell(row, format.stamp(row["nominal_time"], zone), STRIP_RUNS - 1 - index, page)
            for index, row in enumerate(rows)
        ]
        width = STRIP_RUNS * charts.STEP - charts.GAP
        context = {"cells": cells, "strip_width": width, "tally": charts.tally(rows)}
        svg = await self._frame.render(request, "job_strip.html", context)
        past = Past(len(rows), usual(rows), svg)
        services.cache.put(key, stamp, past, len(svg))
        return past

    async def _trends(self, request: web.Request, job: Job) -> Markup:
        services = self._frame.services
        zone = self._frame.choices(request).zone
        if is_refresh(request) and request.headers.get(ZONE_HEADER, "") in ("", zone):
            return Markup()
        now = services.clock.now()
        query = request.query
        page = job_path(job.name, job.id)

        async def inputs() -> Inputs:
            return {"at": page, "trends": await trends(services, job, query, now, zone)}

        # A range of days ends now. The latest runs only name the zone as it is called now.
        days = query.get("days")
        time = (days, now) if days else now.astimezone(zone_info(zone)).tzname()
        stamp = (job.spec, page, services.run_history.revision(job.id), time, query.get("metric"))
        return await self._frame.kept(request).by_stamp("job_trends.html", job.id, stamp, inputs)

    async def _warnings(self, caller: Caller, job_id: str) -> list[str]:
        """Omit the warning that the note about a released entry already gives."""
        query = JobQuery(job=job_id, stale="allow")
        found = await self._frame.services.jobs.checks.warnings(caller, query)
        return [it for it in found.warnings if not it.startswith(RUNS_TWICE)]

    async def pause(self, request: web.Request) -> web.Response:
        job = await self._frame.services.jobs.pause(auth.caller(request), request.match_info["job"])
        note = f"Job {job.name} paused."
        note += "" if job.unconfirmed_nodes else " Its scheduled runs will be skipped."
        if (await form_of(request)).get("next"):  # the job's own page has the warning
            client = self._frame.services.state_client
            note = await with_unconfirmed(note, client, auth.caller(request), [job.id])
        return await go_back(request, job, note)

    async def reclaim(self, request: web.Request) -> web.Response:
        caller = auth.caller(request)
        jobs = self._frame.services.jobs
        nodes = str((await form_of(request)).get("nodes", "")).split()
        wanted = JobReclaim(job=request.match_info["job"], node=tuple(nodes))
        reclaimed = await jobs.reclaim(caller, wanted)
        return await go_back(request, await jobs.get(caller, wanted.job), reclaimed.text)

    async def resume(self, request: web.Request) -> web.Response:
        caller = auth.caller(request)
        post = await form_of(request)
        jobs = self._frame.services.jobs
        name = request.match_info["job"]
        caller.require_some_job("run")
        job = await jobs.get(caller, name)
        needs_check = caller.may_job("run", job.tags) and post.get("confirmed") != "yes"
        if needs_check and (warning := await self._frame.slot(request, RESUME_WARNING, [job])):
            back = local_path(str(post.get("next", "")), job_path(job.name, job.id))
            context = {"job": job, "warning": warning, "back": back}
            return await self._frame.page(request, "resume.html", context)
        job = await jobs.resume(caller, name)
        return await go_back(request, job, f"Job {job.name} resumed.")


def _cell(row: charts.Row, title: str, place: int, page: str) -> charts.Cell:
    """Return a cell of the history strip. A skipped or missed run links to its explanation."""
    cell = charts.cell(row, title, place)
    if row["state"] not in {"skipped", "missed"}:
        return cell
    return cell._replace(href=address(f"{page}/why", {}, at=row["nominal_time"]))


async def go_back(request: web.Request, job: JobAnswer, note: str) -> web.Response:
    post = await form_of(request)
    page = job_path(job.name, job.id)
    return see_other(local_path(str(post.get("next", "")), page), note)
