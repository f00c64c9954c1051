"""The job page: status, upcoming and past runs, definition, versions and actions."""

from collections.abc import Sequence
from typing import NamedTuple
from urllib.parse import unquote

import msgspec
from aiohttp import web
from markupsafe import Markup

from croncord.domain.model import Job, JobSpec
from croncord.domain.runs.placement import matches
from croncord.domain.runs.record import Run
from croncord.errors import NotFound
from croncord.operations import STOP_THE_HOST
from croncord.operations.job_plans import RUNS_TWICE
from croncord.operations.jobs import JobAnswer, JobQuery, JobReclaim, JobRef
from croncord.operations.problems import ProblemsQuery
from croncord.operations.runs import RunsQuery, RunView
from croncord.schedule import zone_info
from croncord.service import Caller
from croncord.service.adoption_status import handover_text
from croncord.service.alert_routing import recipients
from croncord.service.auth.visibility import sees_all, visibility_key
from croncord.service.autonomous.nodes import contact_warnings, down_owners, with_unconfirmed
from croncord.service.jobs.next_run import next_run_awaits
from croncord.service.lookup import external_secrets, find_job
from croncord.service.problems.service import ProblemService
from croncord.service.runs.views import run_view
from croncord.state.failures.reading import failures_of
from croncord.state.sources.managed_jobs import VERSION_COMMITS
from croncord.web import auth, charts, format  # noqa: A004  # the module's name says it best
from croncord.web.app_keys import is_refresh
from croncord.web.forms import form_of
from croncord.web.pages.frame import Frame, Slot, see_other
from croncord.web.pages.jobs.diff import comparison_of
from croncord.web.pages.jobs.durations import TypicalDuration, usual
from croncord.web.pages.jobs.history import history, history_stamp
from croncord.web.pages.jobs.node_grid import node_grid
from croncord.web.pages.jobs.policies import policies
from croncord.web.pages.jobs.trends import trends
from croncord.web.pages.kept import Inputs, KeptTemplates
from croncord.web.pages.live import ZONE_HEADER
from croncord.web.pages.runs.group_progress import GroupProgress, group_progress
from croncord.web.pages.runs.same_error import same_error
from croncord.web.pages.runs.start_form import needs_values
from croncord.web.pages.runs.waiting import waiting_runs
from croncord.web.query import address, job_path, local_path
from croncord.web.request_origin import visit_of

_STRIP, _PLACES_MIN = 90, 60
_SHOWN = 25


JOB_NOTES = Slot[JobAnswer]()
"""Below the job's heading and buttons."""
JOB_HISTORY = Slot[JobAnswer]()
"""Cards between the job's last runs and its trends."""
JOB_CARDS = Slot[JobAnswer]()
"""Cards between the job's definition and its versions."""
JOB_LINKS = Slot[JobAnswer]()
"""Entries of the card "More", for features that need no card of their own."""
DELETION_WARNING = Slot[Sequence[JobAnswer]]()
"""On the page that deletes these jobs."""
RESUME_WARNING = Slot[Sequence[JobAnswer]]()
"""On the page that resumes these jobs. A single job needs that page only if the slot is filled."""


class Past(NamedTuple):
    """What the page shows of the job's last runs."""

    runs: int
    tally: str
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
        caller = auth.caller(request)
        jobs = self._frame.services.jobs
        job = await jobs.get(caller, request.match_info["job"])
        page = job_path(job.name, job.id)
        is_canonical = request.match_info["job"] == unquote(page.removeprefix("/jobs/"))
        if not is_canonical and not is_refresh(request):
            raise web.HTTPSeeOther(page)
        newest = await self._frame.services.runs.list(
            caller, RunsQuery(job=job.id, skipped="series", limit=_SHOWN, stale="allow")
        )
        kept = self._frame.kept(request)
        state = self._frame.services.replica.state
        failure = self._latest_failure(caller, job.id)
        problems = ProblemsQuery(job=job.id, stale="allow")
        context = {
            "job": job,
            "problems": (
                await self._frame.services.get(ProblemService).list(caller, problems)
            ).items,
            "drift": job.managed_by and comparison_of(job.managed_by.diff),
            "failure": failure and run_view(failure),
            "same_error": failure and await same_error(self._frame.services, caller, failure),
            "run_group": self._latest_group(job.id, newest.items),
            "grid": await node_grid(self._frame.services, caller, job.id)
            if job.target.every_node
            else None,
            "links": await self._frame.slot(request, JOB_LINKS, job),
            "notes": await self._frame.slot(request, JOB_NOTES, job),
            "definition": msgspec.to_builtins(job),
            "handover": handover_text(state, find_job(state, caller, job.id)),
            "next_run_awaits": next_run_awaits(state, find_job(state, caller, job.id)),
            "past": await self._past(request, job.id, page),
            "shown": newest.items,
            "retention": newest.retention,
            "skipped": newest.skipped,
            "trends": await self._trends(request, kept, find_job(state, caller, job.id), page),
            "waiting": waiting_runs(state, caller, state.runs_of_job(job.id)),
            "recipients": recipients(state, find_job(state, caller, job.id)),
            "history_cards": await self._frame.slot(request, JOB_HISTORY, job),
            "cards": await self._frame.slot(request, JOB_CARDS, job),
            "warnings": await self._warnings(caller, job.id),
            "contact_warnings": [*contact_warnings(state, find_job(state, caller, job.id))],
            "down_owners": down_owners(state, job.id),
            "stop_the_host": STOP_THE_HOST,
            "versions": await self._versions(caller, kept, job.id, page),
            "policies": policies(job),
            "default_user": self._default_user(find_job(state, caller, job.id).spec),
            "needs_values": needs_values,
            "external_secrets": external_secrets(state, job.secrets),
        }
        return await self._frame.page(request, "job.html", context)

    async def _past(self, request: web.Request, job_id: str, page: str) -> Past:
        services, caller = self._frame.services, auth.caller(request)
        zone = self._frame.choices(request).zone
        key = ("job history", job_id, zone, visit_of(request).root)
        stamp = (page, history_stamp(services, job_id))
        past: Past | None = services.cache.find(key, stamp)
        if past is not None:
            return past
        runs = (await services.runs.recent(caller, [job_id], _STRIP)).get(job_id, ())
        rows = await history(services, caller, job_id, runs, _STRIP)
        find_job(services.replica.state, caller, job_id)  # without access, the runs were left out
        places = max(len(rows), _PLACES_MIN)
        cells = [
            _cell(row, format.stamp(row["nominal_time"], zone), places - 1 - index, page)
            for index, row in enumerate(rows)
        ]
        width = places * charts.STEP - charts.GAP
        svg = await self._frame.render(
            request, "job_strip.html", {"cells": cells, "strip_width": width}
        )
        past = Past(len(rows), charts.tally(rows), usual(rows), svg)
        services.cache.put(key, stamp, past, len(svg))
        return past

    async def _trends(
        self, request: web.Request, kept: KeptTemplates, job: Job, page: str
    ) -> Markup:
        services, zone = self._frame.services, self._frame.choices(request).zone
        if is_refresh(request) and request.headers.get(ZONE_HEADER, "") in ("", zone):
            return Markup()
        now, query = services.clock.now(), request.query

        async def inputs() -> Inputs:
            return {"at": page, "trends": await trends(services, job, query, now, zone)}

        # A range of days ends now. The latest runs only name the zone as it is called now.
        days = query.get("days")
        time = (days, now) if days else now.astimezone(zone_info(zone)).tzname()
        stamp = (job.spec, page, services.run_history.revision(job.id), time, query.get("metric"))
        return await kept.by_stamp("job_trends.html", job.id, stamp, inputs)

    async def _versions(
        self, caller: Caller, kept: KeptTemplates, job_id: str, page: str
    ) -> Markup:
        services, state = self._frame.services, self._frame.services.replica.state

        async def inputs() -> Inputs:
            found = await services.jobs.versions(caller, JobRef(job=job_id))
            return {"at": page, "versions": found.items}

        # The changes that a limited user sees depend on the tags of the job's upstream jobs.
        upstream = None if sees_all(caller) else state.definitions_digest
        commits = VERSION_COMMITS.of(state).stamp(job_id)
        stamp = (page, state.versions.stamp(job_id), commits, upstream)
        return await kept.by_stamp(
            "job_versions.html", (job_id, visibility_key(caller)), stamp, inputs
        )

    async def _warnings(self, caller: Caller, job_id: str) -> list[str]:
        """Omit the warning that the note about a released entry already gives."""
        query = JobQuery(job=job_id, stale="allow")
        found = await self._frame.services.jobs.checks.warnings(caller, query)
        return [it for it in found.warnings if not it.startswith(RUNS_TWICE)]

    def _default_user(self, spec: JobSpec) -> str:
        """Describe the user of a job without `user`, from the nodes that it can run on."""
        if spec.container.user:
            return f"{spec.container.user} (in the image)"
        client = self._frame.services.state_client
        users = set()
        for report in client.node_reports():
            node = client.state.nodes.get(report.vitals.name)
            if node and report.vitals.daemon_user and matches(spec.target, node):
                users.add(report.vitals.daemon_user)
        if spec.container.image and users == {"root"}:
            return "the image's user"
        if not users:
            return "the daemon's user"
        return f"{' or '.join(sorted(users))} (the daemon's user)"

    def _latest_group(self, job_id: str, newest: Sequence[RunView]) -> GroupProgress | None:
        """Return the job's oldest running group, or else its newest one."""
        services = self._frame.services
        running = services.replica.state.group_index.running.get(job_id)
        runs = running[min(running)].runs.values() if running else newest
        try:
            for run in runs:
                if run.group:
                    return group_progress(services, run.id)
        except NotFound:
            return None  # retention has just deleted the record
        return None

    def _latest_failure(self, caller: Caller, job_id: str) -> Run | None:
        """Return the run of the newest open failure."""
        state = self._frame.services.replica.state
        failures = failures_of(state, find_job(state, caller, job_id))
        if not failures:
            return None
        latest = max((it.run for it in failures), key=lambda run: run.order)
        try:
            return self._frame.services.runs.row(state, caller, latest.id)
        except NotFound:
            return None  # retention has deleted the record

    async def pause(self, request: web.Request) -> web.Response:
        job = await self._frame.services.jobs.pause(auth.caller(request), request.match_info["job"])
        note = f"Job {job.name} paused."
        note += "" if job.unconfirmed_nodes else " Its scheduled runs will be skipped."
        if (await form_of(request)).get("next"):  # the job's own page has the warning
            client = self._frame.services.state_client
            note = await with_unconfirmed(note, client, auth.caller(request), [job.id])
        return await go_back(request, job, note)

    async def reclaim(self, request: web.Request) -> web.Response:
        caller, jobs = auth.caller(request), self._frame.services.jobs
        nodes = str((await form_of(request)).get("nodes", "")).split()
        wanted = JobReclaim(job=request.match_info["job"], node=tuple(nodes))
        reclaimed = await jobs.reclaim(caller, wanted)
        return await go_back(request, await jobs.get(caller, wanted.job), reclaimed.text)

    async def resume(self, request: web.Request) -> web.Response:
        caller, post = auth.caller(request), await form_of(request)
        jobs, name = self._frame.services.jobs, request.match_info["job"]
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
