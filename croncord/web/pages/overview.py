"""The overview page: failures, active runs and upcoming runs."""

from datetime import UTC, datetime, timedelta

from aiohttp import web

from croncord.clock.pacing import checkpoint, paced
from croncord.domain.jobs.result import FAILURE_STATES
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import Run
from croncord.operations import Input, ReadInput
from croncord.operations.health_checks import voters_in
from croncord.operations.jobs import JobAnswer, JobsQuery
from croncord.operations.nodes import NodeView
from croncord.operations.runs import RunsQuery
from croncord.operations.timeline import AheadAnswer, PastAnswer
from croncord.protocol.ports import RunFilter
from croncord.schedule import zone_info
from croncord.service.alert_routing import reports_failures
from croncord.service.jobs.attention import FAILURE_WINDOW
from croncord.web import auth
from croncord.web.charts import Quorum, stacks
from croncord.web.format import instant, stamp
from croncord.web.pages.attention import attention, failures_by_job
from croncord.web.pages.first_steps import first_steps
from croncord.web.pages.frame import Frame, utc_now_text
from croncord.web.pages.jobs.durations import usual
from croncord.web.pages.jobs.history import history

_LIMIT = 200
_RUNNING, _LATEST, _STRIP = 8, 8, 30
_LOOKED_AT = 50
"""Jobs examined for the latest runs. Paused or blocked jobs keep producing skipped runs."""


class Overview:
    """Handler for `GET /`."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame

    def routes(self) -> list[web.RouteDef]:
        return [web.get("/", self.show)]

    async def show(self, request: web.Request) -> web.Response:
        caller = auth.caller(request)
        services = self._frame.services
        now = services.clock.now()
        running = await services.runs.list(caller, RunsQuery(state=("running",), limit=_RUNNING))
        active = services.runs.active_counts(caller)
        failures: list[Run] = []
        async for state in paced(FAILURE_STATES):
            where = RunFilter(state=state, since=now - FAILURE_WINDOW)
            failures += await services.runs.rows(
                services.replica.state, caller, where, limit=_LIMIT
            )
        jobs_total = (await services.jobs.list(caller, JobsQuery(limit=1, stale="allow"))).total
        coming = await services.timeline.coming(caller, Input())
        soonest = [*coming.seldom, *(job for pace in coming.often for job in pace.jobs)]
        newest = await services.jobs.list(
            caller, JobsQuery(sort="-last_run", limit=_LOOKED_AT, stale="allow")
        )
        latest = [job for job in newest.items if _has_run(job)][:_LATEST]
        failed = failures_by_job(failures)
        shown = [run.job_id for run in running.items]
        shown += [job.id for job in latest]
        recent = await services.runs.recent(caller, dict.fromkeys(shown), _STRIP)
        await checkpoint()
        cluster = await services.cluster.show(caller, ReadInput(stale="allow"))
        unhealthy = await services.cluster.failing_jobs.ids(caller)
        voters = voters_in(cluster.nodes)
        answering = sum(1 for node in voters if node.state != "down")
        zone = self._frame.choices(request).zone
        past, ahead = (
            await services.timeline.past(caller, Input()),
            await services.timeline.ahead(caller, Input()),
        )
        steps = half_hours(past, ahead, now)
        context = {
            "stacks": stacks(steps, title=lambda at: stamp(at, zone)),
            "hours": hour_marks([at for at, _ in steps], zone),
            "step_minutes": past.step_minutes,
            "now_at": now_at(past, now),
            "cluster": cluster,
            "fullest": fullest_disk(cluster.nodes),
            "quorum": Quorum(len(voters) or 1, answering),
            "running": running.items,
            "running_total": active[RunState.RUNNING],
            "usual": {job_id: usual(rows) for job_id, rows in recent.items()},
            "queued": active[RunState.PENDING],
            "approvals": [
                (run, services.approvals.may_approve(caller, run.id))
                for run in services.approvals.waiting(caller)
            ],
            "failing": await attention(services, caller, failed),
            "failing_total": len(unhealthy),
            "failed_runs": sum(it.runs for it in failed.values()),
            "recovered": [it for job_id, it in failed.items() if job_id not in unhealthy],
            "next_job": min(soonest, key=lambda job: job.at, default=None),
            "coming": coming,
            "jobs_total": jobs_total,
            "latest": latest,
            "strips": {
                job_id: await history(services, caller, job_id, rows, _STRIP)
                for job_id, rows in recent.items()
            },
            "reports_failures": reports_failures(services.replica.state),
            "first_steps": first_steps(
                services.replica.state,
                caller,
                jobs=jobs_total,
                has_run=any(job.last_run for job in newest.items),
                nodes=len(cluster.nodes),
            ),
        }
        return await self._frame.page(request, "overview.html", context)


def _has_run(job: JobAnswer) -> bool:
    """Return whether the job has a last run that was not skipped."""
    return job.last_run is not None and job.last_run.state != "skipped"


def half_hours(
    past: PastAnswer, ahead: AheadAnswer, now: datetime
) -> list[tuple[str, dict[str, int]]]:
    """Join twelve hours of results and twelve hours of scheduled runs into one timeline.

    The current half-hour has both finished and scheduled runs.
    """
    steps = [(step.at, dict(step.states)) for step in past.steps]
    last, since = instant(steps[-1][0]), instant(ahead.since)
    assert last is not None
    assert since is not None
    size = past.step_minutes
    for number in range(len(past.steps) + 1):
        at = last + timedelta(minutes=size * number)
        end = int((at - since).total_seconds()) // 60 + size
        start = max(end - size, int((now - since).total_seconds()) // 60 + 1, 0)
        planned = sum(ahead.minutes[start : max(start, end)])
        if number:
            steps.append((utc_now_text(at), {}))
        if planned:
            steps[-1][1]["planned"] = planned
    return steps


def hour_marks(steps: list[str], zone: str) -> list[tuple[float, str]]:
    """Return the position in percent and the label of every third local hour on the axis."""
    found = []
    for index, at in enumerate(steps):
        local = (instant(at) or datetime.now(UTC)).astimezone(zone_info(zone))
        if index and local.minute == 0 and local.hour % 3 == 0:
            word = f"{local:%H:%M}" if local.hour else f"{local:%a}"
            found.append((round(100 * index / len(steps), 2), word))
    return found


def now_at(past: PastAnswer, now: datetime) -> float:
    """Return the position of the current time on the timeline, at ten units per step."""
    since = instant(past.since)
    assert since is not None
    return round((now - since).total_seconds() / 60 / past.step_minutes * 10, 2)


def fullest_disk(nodes: list[NodeView]) -> tuple[float, str] | None:
    """Return the used fraction of the fullest disk and the name of its node."""
    disks = [(node.disk, node.name) for node in nodes if node.disk]
    return max(((disk.used_bytes / disk.total_bytes, name) for disk, name in disks), default=None)
