"""The overview page: open problems, active runs and upcoming runs."""

from collections.abc import Mapping
from datetime import UTC, datetime, timedelta
from typing import Any, NamedTuple

import msgspec
from aiohttp import web

from croncord.clock.pacing import checkpoint, paced
from croncord.domain.feature_level import Rule
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.record import Run
from croncord.domain.totals import Total
from croncord.operations import ReadInput
from croncord.operations.failures import FailuresQuery
from croncord.operations.health_checks import judge, voters_in
from croncord.operations.jobs import JobAnswer, JobsQuery
from croncord.operations.nodes import NodeView
from croncord.operations.problems import ProblemsQuery
from croncord.operations.runs import RunsQuery
from croncord.operations.timeline import AheadAnswer, PastAnswer, TimelineQuery
from croncord.protocol.ports import RunHistory
from croncord.schedule import zone_info
from croncord.service.alert_routing import alert_coverage
from croncord.service.auth.rbac import Caller
from croncord.service.filters import values_of
from croncord.service.jobs.timeline import TimelineService
from croncord.service.lookup import job_ids_with_tags, open_runs_of
from croncord.service.problems.service import ProblemService
from croncord.service.problems.summary import count, title
from croncord.service.runs.approvals import ApprovalService
from croncord.service.runs.totals import job_name, last_failed_run
from croncord.state.state import ClusterState
from croncord.web import auth
from croncord.web.charts import Quorum
from croncord.web.format import instant
from croncord.web.pages.attention import attention
from croncord.web.pages.first_steps import first_steps
from croncord.web.pages.frame import Frame, utc_now_text
from croncord.web.pages.jobs.history import strip_of
from croncord.web.pages.runs.waiting import waiting_runs
from croncord.web.pages.tag_bar import tag_bar

_GROUPS, _PROBLEMS, _RUNNING, _LATEST = 6, 10, 8, 8
_LOOKED_AT = 50
"""Jobs examined for the latest runs. Paused or blocked jobs keep producing skipped runs."""


class Failures(NamedTuple):
    """A job's failed runs in the last 24 hours. Records are read only for the jobs on the page."""

    state: ClusterState
    history: RunHistory
    job_id: str
    total: Total

    def name(self) -> str:
        return job_name(self.state, self.history, self.job_id)

    def latest(self) -> Run | None:
        return last_failed_run(self.history, self.job_id, self.total)


class Overview:
    """Handler for `GET /`. `?tag=` narrows everything but the status of the cluster and sources."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame
        self._services = frame.services

    def routes(self) -> list[web.RouteDef]:
        return [web.get("/", self.show)]

    async def show(self, request: web.Request) -> web.Response:
        caller, state = auth.caller(request), self._services.replica.state
        tags = values_of(request.query.getall("tag", ()))
        jobs = await self._services.jobs.list(
            caller, JobsQuery(tag=tags, sort="-last_run", limit=_LOOKED_AT)
        )
        cluster = await self._services.cluster.show(caller, ReadInput(stale="allow"))
        voters = voters_in(cluster.nodes)
        has_run = any(job.last_run for job in jobs.items)
        coverage = await alert_coverage(self._services.state_client, caller)
        steps = first_steps(
            state,
            caller,
            jobs=cluster.jobs,
            has_run=has_run,
            nodes=len(cluster.nodes),
            has_alerts=coverage.is_set_up,
        )
        context = {
            "tags": tags,
            "tag_bar": await tag_bar(self._frame, request),
            "cluster": cluster,
            # The page counts the open problems itself, by tag.
            "health": judge(msgspec.structs.replace(cluster, troubled_jobs=[], problems=())),
            "fullest": fullest_disk(cluster.nodes),
            "quorum": Quorum(len(voters) or 1, sum(node.state != "down" for node in voters)),
            "jobs_total": jobs.total,
            # The note would name jobs that the filter leaves out.
            "coverage": coverage._replace(without_channel=[]) if tags else coverage,
            "first_steps": None if tags else steps,
            **await self._attention(caller, tags),
            **await self._runs(
                caller, tags, [job for job in jobs.items if _has_run(job)][:_LATEST]
            ),
            **await self._timeline(caller, tags, self._frame.choices(request).zone),
        }
        return await self._frame.page(request, "overview.html", context)

    async def _attention(self, caller: Caller, tags: tuple[str, ...]) -> dict[str, Any]:
        services, state = self._services, self._services.replica.state
        job_ids = job_ids_with_tags(state, caller, tags)
        failed = await services.get(TimelineService).failed_jobs(caller, tags)
        current = await services.failures.current(caller, tags, stale=True)
        groups = await services.failures.grouped(caller, current, FailuresQuery(limit=_GROUPS))
        listed = {it.job.id for it in current}
        others = {job_id: it for job_id, it in failed.items() if job_id not in listed}
        problems = await services.get(ProblemService).find(
            caller, ProblemsQuery(tag=tags, stale="allow")
        )
        ungrouped = {group: it for group, it in problems.items() if group.kind != "failure"}
        failing = count(problems, "failure")
        return {
            "problems_title": title(problems),
            "problems": await services.get(ProblemService).page(caller, ungrouped, _PROBLEMS),
            "rows": await attention(services, caller, groups.items),
            "causes": groups.total,
            "failing": failing,
            "unacknowledged": count(problems, "failure", acknowledged=False),
            "acknowledged": count(problems, "failure", acknowledged=True),
            "has_acknowledged": any(it.entry.acknowledgment for it in current),
            "failed_jobs": len(failed),
            "failed_runs": sum(it.failures for it in failed.values()),
            **_closed_failures(state, services.run_history, others),
            "waiting": waiting_runs(state, caller, open_runs_of(state, job_ids)),
            "approvals": [
                (run, services.get(ApprovalService).may_approve(caller, run.id))
                for run in services.get(ApprovalService).waiting(caller)
                if job_ids is None or run.job_id in job_ids
            ],
        }

    async def _runs(
        self, caller: Caller, tags: tuple[str, ...], latest: list[JobAnswer]
    ) -> dict[str, Any]:
        services = self._services
        query = RunsQuery(state=("running",), tag=tags, limit=_RUNNING, stale="allow")
        running = (await services.runs.list(caller, query)).items
        active = services.runs.active_counts(caller, tags)
        shown = [run.job_id for run in running] + [job.id for job in latest]
        return {
            "running": running,
            "running_total": active[RunState.RUNNING],
            "queued": active[RunState.PENDING],
            "latest": latest,
            "strips": {it: await strip_of(services, caller, it) async for it in paced(shown)},
        }

    async def _timeline(self, caller: Caller, tags: tuple[str, ...], zone: str) -> dict[str, Any]:
        timeline, query = self._services.get(TimelineService), TimelineQuery(tag=tags)
        now = self._services.clock.now()
        coming = await timeline.coming(caller, query)
        upcoming = [(job, None) for job in coming.seldom] + [
            (it.jobs[0], it) for it in coming.often
        ]
        past = await timeline.past(caller, query)
        steps = half_hours(past, await timeline.ahead(caller, query), now)
        await checkpoint()
        return {
            "steps": steps,
            "hours": hour_marks([at for at, _ in steps], zone),
            "step_minutes": past.step_minutes,
            "now_at": now_at(past, now),
            "upcoming": sorted(upcoming, key=lambda it: it[0].at),
        }


def _closed_failures(
    state: ClusterState, history: RunHistory, failed: Mapping[str, Total]
) -> dict[str, list[Failures]]:
    """Sort the jobs that have failed, but have no open failure, by the reason for that."""
    found: dict[str, list[Failures]] = {
        "recovered": [],
        "partly_failed": [],
        "deleted": [],
        "still_late": [],
    }
    for job_id, total in failed.items():
        it = Failures(state, history, job_id, total)
        success = state.result_of(job_id).succeeded_at
        if job_id not in state.jobs:
            found["deleted"].append(it)
        elif state.jobs[job_id].spec.heartbeat and not (
            success and success >= total.last_failure_at
        ):
            found["still_late"].append(it)
        elif _has_recovered(state, it):
            found["recovered"].append(it)
        else:
            found["partly_failed"].append(it)
    return found


def _has_recovered(state: ClusterState, failures: Failures) -> bool:
    """Return False for a member of a group that is active, or whose failures were tolerated."""
    # With that rule, each member has an open failure of its own.
    if state.has(Rule.OPEN_FAILURES) or (failed := failures.latest()) is None:
        return True
    last = state.result_of(failed.job_id).worst
    is_tolerated = last is not None and last.reason is Reason.WARNING
    return not failed.group or not (is_tolerated or failed.group in state.group_index.members)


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
