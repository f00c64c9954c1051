"""The run page: a status card, live logs, details and actions."""

from collections.abc import Sequence
from typing import NamedTuple

from aiohttp import web

from croncord.clock.pacing import checkpoint
from croncord.domain.fields import read_fields
from croncord.domain.runs.lifecycle import OPEN_STATES
from croncord.errors import CronCordError, Invalid, NotFound
from croncord.operations.jobs import JobAnswer
from croncord.operations.problems import OpenProblem, ProblemsQuery
from croncord.operations.runs import (
    FilesView,
    KillBody,
    RefuseBody,
    ResolveBody,
    RunKill,
    RunRead,
    RunRef,
    RunRejection,
    RunResolution,
    RunView,
)
from croncord.protocol.artifacts import Listing
from croncord.service.problems.service import ProblemService
from croncord.service.runs.approvals import ApprovalService
from croncord.service.runs.context import RunContextService
from croncord.web import auth
from croncord.web.app_keys import is_refresh
from croncord.web.format import sentence
from croncord.web.forms import form_of
from croncord.web.log_reader import Output
from croncord.web.pages.frame import Frame, see_other
from croncord.web.pages.jobs.durations import usual
from croncord.web.pages.runs.date_use import run_uses_date
from croncord.web.pages.runs.group_progress import group_progress
from croncord.web.pages.runs.log_stream import requested_attempt
from croncord.web.pages.runs.log_window import parse_window_query, read_window
from croncord.web.pages.runs.same_error import same_error
from croncord.web.pages.runs.timeline import kill_steps, steps
from croncord.web.pages.status.entries import time_left
from croncord.web.pages.status.of_run import rerun_of, run_entries
from croncord.web.pages.submission import once_per_submission
from croncord.web.query import address, job_path


class Artifacts(NamedTuple):
    """The artifacts of an attempt, or the error that prevents listing them."""

    summary: FilesView
    listing: Listing | None
    error: str = ""


class RunPage:
    """Handlers for `/runs/{run}` and its actions."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame

    def routes(self) -> list[web.RouteDef]:
        return [
            web.get("/runs/{run}", self.show),
            web.post("/runs/{run}/kill", self.kill),
            web.post("/runs/{run}/rerun", self.rerun),
            web.post("/runs/{run}/approve", self.approve),
            web.post("/runs/{run}/refuse", self.reject),
            web.post("/runs/{run}/resolve", self.resolve),
        ]

    async def show(self, request: web.Request) -> web.Response:
        """Show the run. `?attempt=`, `?first=` and `?find=` select the logs."""
        caller = auth.caller(request)
        services = self._frame.services
        run = await services.runs.get(caller, request.match_info["run"])
        # After the read above, the local state is current, so skip another request to the leader.
        output = await Output.find(
            services, caller, run.id, attempt=requested_attempt(request), stale=True
        )
        attempt = output.key.attempt
        wanted = parse_window_query(dict(request.query))
        job = await self._job(request, run)
        is_open = run.state in OPEN_STATES
        window = await read_window(output, wanted, is_brief=is_refresh(request))
        progress = window.progress if window.progress is not None else run.messages.progress
        recent = await services.runs.recent(caller, [run.job_id]) if run.state == "running" else {}
        await checkpoint()  # after a change, the next calls process all records of a run group
        group = services.flows.group(run.id)
        await checkpoint()
        group_action = services.reruns.group_action(run.id)
        await checkpoint()
        has_flow = services.flows.is_in_workflow(caller, run.id)
        await checkpoint()
        state = services.replica.state
        record = services.runs.row(state, caller, run.id)
        problems = await self._problems(request, run) if job else ()
        context = {
            "run": run,
            "entries": run_entries(run, attempt, problems),
            "rerun": rerun_of(run, job, group_action, is_step=has_flow),
            "time_left": time_left,
            "same_error": await same_error(services, caller, record),
            "related": await services.get(RunContextService).get(
                caller, RunRead(run=run.id, stale="allow")
            ),
            "may_resolve": services.runs.may_resolve(caller, run.id),
            "group": group,
            "run_group": group_progress(services, caller, run.id, request.query.get("members", "")),
            "group_action": group_action,
            "has_flow": has_flow,
            "usual": usual(recent.get(run.job_id, [])),
            "progress": None if progress is None else round(progress),
            "job": job,
            "has_business_date": run_uses_date(state, record),
            "is_open": is_open,
            "may_release": services.get(ApprovalService).may_release(caller, run.id),
            "may_approve": services.get(ApprovalService).may_approve(caller, run.id),
            "is_live": output.is_open,
            "is_killable": (is_open and not record.is_unreported)
            or (run.state, run.reason) == ("lost", "node_down"),
            "attempt": attempt,
            "steps": list(steps(run)),
            "scheduler_steps": list(steps(run, with_scheduler=True)),
            "kill_steps": list(kill_steps(run)),
            "window": window,
            "files": await self._files(request, run, attempt),
            "wanted": wanted,
            "attempt_query": attempt if attempt != run.attempt else None,
        }
        return await self._frame.page(request, "run.html", context)

    async def kill(self, request: web.Request) -> web.Response:
        """Request a kill. Repeating the request is harmless."""
        body = KillBody(group=(await form_of(request)).get("group") == "true")
        run = await self._frame.services.runs.kill(
            auth.caller(request), RunKill(run=request.match_info["run"], body=body)
        )
        return see_other(f"/runs/{run.id}")

    async def approve(self, request: web.Request) -> web.Response:
        approvals = self._frame.services.get(ApprovalService)
        run = await approvals.approve(auth.caller(request), RunRef(run=request.match_info["run"]))
        return see_other(f"/runs/{run.id}", "Run approved.")

    async def reject(self, request: web.Request) -> web.Response:
        approvals = self._frame.services.get(ApprovalService)
        form = await form_of(request)
        body = RefuseBody(note=str(form.get("note", "")).strip())
        rejection = RunRejection(run=request.match_info["run"], body=body)
        run = await approvals.reject(auth.caller(request), rejection)
        return see_other(f"/runs/{run.id}", "Run rejected.")

    async def resolve(self, request: web.Request) -> web.Response:
        form = await form_of(request)
        body = read_fields(
            ResolveBody, {it: str(form.get(it, "")).strip() for it in ("state", "note")}
        )
        resolution = RunResolution(run=request.match_info["run"], body=body)
        run = await self._frame.services.runs.resolve(auth.caller(request), resolution)
        return see_other(f"/runs/{run.id}", f"Run closed as {run.state}.")

    async def rerun(self, request: web.Request) -> web.Response:
        """Rerun the job, or open the run form if the old parameters are no longer valid."""
        caller = auth.caller(request)
        runs = self._frame.services.runs
        try:
            with once_per_submission(request, await form_of(request)) as repeated:
                run = await self._frame.services.reruns.rerun(caller, request.match_info["run"])
        except Invalid as error:
            old = await runs.get(caller, request.match_info["run"])
            form = f"{job_path(old.job, old.job_id)}/run"
            return see_other(address(form, {}, run=old.id), sentence(error.message))
        return see_other(f"/runs/{run.id}", repeated or "New run created.")

    async def _files(self, request: web.Request, run: RunView, attempt: int) -> Artifacts | None:
        """Return an attempt's artifacts, or None if it has none."""
        ended = next((each for each in run.attempts if each.number == attempt), run)
        if not (ended.files.count or ended.files.left_out):
            return None
        stored, _ = await self._frame.services.runs.files(
            auth.caller(request), run.id, attempt=attempt, stale=True
        )
        try:
            return Artifacts(ended.files, await stored.listing())
        except CronCordError as error:
            return Artifacts(ended.files, None, error.message)

    async def _problems(self, request: web.Request, run: RunView) -> Sequence[OpenProblem]:
        if run.trigger == "trial":
            return ()
        query = ProblemsQuery(job=run.job_id, stale="allow")
        try:
            found = await self._frame.services.get(ProblemService).list(auth.caller(request), query)
        except NotFound:
            return ()  # the job has just been deleted
        return found.items

    async def _job(self, request: web.Request, run: RunView) -> JobAnswer | None:
        """Return the run's job, or None if it was deleted."""
        try:
            return await self._frame.services.jobs.get(auth.caller(request), run.job_id, stale=True)
        except NotFound:
            return None
