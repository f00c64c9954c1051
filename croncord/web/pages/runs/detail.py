"""The run page: timeline, result, live logs and actions."""

from collections.abc import Iterator
from typing import NamedTuple

from aiohttp import web

from croncord.domain.runs.lifecycle import OPEN_STATES
from croncord.errors import CronCordError, Invalid, NotFound
from croncord.operations.jobs import JobAnswer
from croncord.operations.runs import FilesView, RefuseBody, RunKill, RunRef, RunRejection, RunView
from croncord.protocol.artifacts import Listing
from croncord.web import auth
from croncord.web.app_keys import is_refresh
from croncord.web.format import duration, instant, person, seconds_between, sentence
from croncord.web.forms import form_of
from croncord.web.log_reader import Output
from croncord.web.pages.frame import Frame, see_other
from croncord.web.pages.jobs.durations import usual
from croncord.web.pages.runs.log_stream import requested_attempt
from croncord.web.pages.runs.log_window import parse_window_query, read_window
from croncord.web.query import address, job_path


class Step(NamedTuple):
    """A past or expected event in the run's timeline."""

    word: str
    at: str | None
    """None if the event has not happened yet."""
    remark: str
    tone: str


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
        context = {
            "run": run,
            "group": services.flows.group(run.id),
            "has_flow": services.flows.is_in_workflow(caller, run.id),
            "usual": usual(recent.get(run.job_id, [])),
            "progress": None if progress is None else round(progress),
            "job": job,
            "job_zone": self._frame.choices(request).zone_for(job.timezone if job else None),
            "is_open": is_open,
            "may_approve": services.approvals.may_approve(caller, run.id),
            "is_live": output.is_open,
            "may_live": is_open or (run.state, run.reason) == ("lost", "node_down"),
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
        run = await self._frame.services.runs.kill(
            auth.caller(request), RunKill(run=request.match_info["run"])
        )
        return see_other(f"/runs/{run.id}")

    async def approve(self, request: web.Request) -> web.Response:
        approvals = self._frame.services.approvals
        run = await approvals.approve(auth.caller(request), RunRef(run=request.match_info["run"]))
        return see_other(f"/runs/{run.id}", "Run approved.")

    async def reject(self, request: web.Request) -> web.Response:
        approvals, form = self._frame.services.approvals, await form_of(request)
        body = RefuseBody(note=str(form.get("note", "")).strip())
        rejection = RunRejection(run=request.match_info["run"], body=body)
        run = await approvals.reject(auth.caller(request), rejection)
        return see_other(f"/runs/{run.id}", "Run rejected.")

    async def rerun(self, request: web.Request) -> web.Response:
        """Rerun the job, or open the run form if the old parameters are no longer valid."""
        caller, runs = auth.caller(request), self._frame.services.runs
        try:
            run = await self._frame.services.reruns.rerun(caller, request.match_info["run"])
        except Invalid as error:
            old = await runs.get(caller, request.match_info["run"])
            form = f"{job_path(old.job, old.job_id)}/run"
            return see_other(address(form, {}, run=old.id), sentence(error.message))
        return see_other(f"/runs/{run.id}", "New run created.")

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

    async def _job(self, request: web.Request, run: RunView) -> JobAnswer | None:
        """Return the run's job, or None if it was deleted."""
        try:
            return await self._frame.services.jobs.get(auth.caller(request), run.job_id, stale=True)
        except NotFound:
            return None


def steps(run: RunView, *, with_scheduler: bool = False) -> Iterator[Step]:
    """Yield the events of a run's timeline, each with the time since the previous one."""
    is_open = run.state in OPEN_STATES
    times = {
        "Scheduled": run.due_at,
        "Created": with_scheduler and run.decided_at,
        "Assigned": with_scheduler and run.assigned_at,
        "Claimed": with_scheduler and run.claimed_at,
        "Started": run.started_at,
        "Marked as lost": run.lost_at,
        "Node reconnected": run.reconnected_at,
    }
    past = [(word, at) for word, at in times.items() if at]
    if run.state == "running" and run.claimed_at and not (run.started_at or with_scheduler):
        past.append(("Started", run.claimed_at))  # the exact start is recorded later
    past.sort(key=lambda step: step[1])
    before = None
    for word, at in past:
        remark = "" if before is None else _since(before, at)
        if word == "Assigned" and run.node:
            remark = f"to {run.node}, {remark}".removesuffix(", ")
        yield Step(word, at, remark, "mute" if word == "Scheduled" else "run" if is_open else "ok")
        before = at
    if run.finished_at:
        tone = "ok" if run.state == "succeeded" else "bad" if _is_bad(run) else "warn"
        yield Step("Finished", run.finished_at, _since(before, run.finished_at), tone)
    elif is_open:
        is_running = run.state == "running"
        yield Step(
            "Running" if is_running else "Not started", None, "", "run" if is_running else "mute"
        )


def kill_steps(run: RunView) -> Iterator[Step]:
    """Yield the progress of a kill: requested, signal sent, stop confirmed."""
    kill = run.kill
    if not kill:
        return
    by = f"by {person(kill.by)}" if kill.by else kill.reason.replace("_", " ")
    yield Step("Kill requested", kill.requested_at, by, "warn")
    grace = kill.grace_seconds
    if kill.signalled_at:
        left = "" if kill.confirmed_at else f"SIGKILL follows after {grace} s"
        yield Step("SIGTERM sent", kill.signalled_at, left, "warn")
    elif run.state == "lost" or not run.finished_at:
        where = run.node or "the cluster"
        yield Step("SIGTERM", None, f"will be sent as soon as {where} responds", "mute")
    if kill.confirmed_at and kill.survivors:
        pids = ", ".join(map(str, kill.survivors))
        yield Step("Not stopped", kill.confirmed_at, f"PIDs still running: {pids}", "bad")
    elif kill.confirmed_at:
        yield Step("Stopped", kill.confirmed_at, "no processes remain", "ok")
    elif run.state == "lost" or not run.finished_at:
        yield Step("Stopping", None, "waiting for the node to confirm", "mute")


def _since(before: str | None, at: str) -> str:
    passed = seconds_between(before, at)
    return "" if passed is None or instant(before) is None else f"+{duration(passed)}"


def _is_bad(run: RunView) -> bool:
    return run.state in {"failed", "timed_out", "lost"}
