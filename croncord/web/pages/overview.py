"""The overview page: open problems, active and upcoming runs, and the last 24 hours."""

from collections import Counter
from collections.abc import Mapping
from datetime import UTC, datetime
from enum import StrEnum
from typing import Any, NamedTuple

from aiohttp import web

from croncord.domain.health import HealthCheck
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import Run
from croncord.domain.totals import Total
from croncord.operations import ReadInput
from croncord.operations.cluster import ClusterView
from croncord.operations.health_checks import has_leader, nodes_up, unlisted_checks
from croncord.operations.jobs import JobsQuery
from croncord.operations.runs import RunsQuery
from croncord.operations.timeline import NextJob, Pace, TimelineQuery
from croncord.protocol.ports import RunHistory
from croncord.schedule import zone_info
from croncord.service.alert_routing import alert_coverage
from croncord.service.auth.rbac import Caller
from croncord.service.filters import values_of
from croncord.service.jobs.timeline import TimelineService
from croncord.service.lookup import job_ids_with_tags, open_runs_of
from croncord.service.problems.rows import ProblemRows, RowCount
from croncord.service.runs.approvals import ApprovalService
from croncord.service.runs.totals import job_name, last_failed_run
from croncord.state.failures.reading import failing_job_set, has_succeeded_since
from croncord.state.state import ClusterState
from croncord.web import auth
from croncord.web.format import instant
from croncord.web.pages.first_steps import FirstSteps, first_steps, is_beginning
from croncord.web.pages.frame import Frame
from croncord.web.pages.problems.listing import header_count, heading
from croncord.web.pages.problems.rows import Filters, RowViews
from croncord.web.pages.runs.waiting import waiting_runs

_PROBLEMS = 6
_RUNNING = 8
_APPROVALS = 10
_UPCOMING = 5


class _Closed(StrEnum):
    """Why a job that has failed has no open failure, in the order of the page."""

    MISSED_PINGS = "Missed pings"
    RECOVERED = "Recovered"
    DELETED = "Deleted jobs and test runs"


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
        caller = auth.caller(request)
        services = self._services
        filters = Filters(values_of(request.query.getall("tag", ())))
        tags = filters.tags
        cluster = await services.cluster.show(caller, ReadInput())
        job_ids = job_ids_with_tags(services.replica.state, caller, tags)
        jobs = cluster.jobs if job_ids is None else len(job_ids)
        rows = await services.get(ProblemRows).of(caller, tags)
        views = RowViews(services, caller, filters)
        coverage = await alert_coverage(services.state_client, caller)
        checks = unlisted_checks(cluster)
        total = await header_count(services, caller, rows, filters)
        title = _other_heading(cluster, rows.counted, checks, jobs, tags)
        steps = await self._first_steps(caller, cluster, has_alerts=coverage.is_set_up)
        context = {
            "filters": filters,
            "tags": tags,
            "cluster": cluster,
            "heading": title or heading(rows.counted, total),
            "has_leader": has_leader(cluster),
            "jobs_total": jobs,
            "nodes_up": nodes_up(cluster),
            "checks": checks,
            "problem_list": await views.listing(rows.open[:_PROBLEMS], rows),
            "problems_total": len(rows.open),
            "problem_count": total,
            # The note would name jobs that the filter leaves out.
            "coverage": coverage._replace(without_channel=[]) if tags else coverage,
            "first_steps": None if tags else steps,
            **await self._active(caller, tags, job_ids),
            "upcoming": await self._upcoming(caller, tags),
            **await self._last_day(caller, tags, self._frame.choices(request).zone),
        }
        return await self._frame.page(request, "overview.html", context)

    async def _first_steps(
        self, caller: Caller, cluster: ClusterView, *, has_alerts: bool
    ) -> FirstSteps | None:
        if not is_beginning(caller, cluster.jobs):
            return None
        jobs = await self._services.jobs.list(caller, JobsQuery(stale="allow"))
        return first_steps(
            self._services.replica.state,
            has_run=any(job.last_run for job in jobs.items),
            nodes=len(cluster.nodes),
            has_alerts=has_alerts,
        )

    async def _active(
        self, caller: Caller, tags: tuple[str, ...], job_ids: frozenset[str] | None
    ) -> dict[str, Any]:
        services = self._services
        state = self._services.replica.state
        query = RunsQuery(state=("running",), tag=tags, limit=_RUNNING, stale="allow")
        running = (await services.runs.list(caller, query)).items
        active = services.runs.active_counts(caller, tags)
        approvals = services.get(ApprovalService)
        requested = [
            it for it in approvals.waiting(caller) if job_ids is None or it.job_id in job_ids
        ]
        others = (it for it in open_runs_of(state, job_ids) if not it.awaits_approval)
        return {
            "running": running,
            "running_total": active[RunState.RUNNING],
            "queued": active[RunState.PENDING],
            "approvals": [
                (it, approvals.may_approve(caller, it.id)) for it in requested[:_APPROVALS]
            ],
            "waiting": waiting_runs(services, caller, others),
        }

    async def _upcoming(
        self, caller: Caller, tags: tuple[str, ...]
    ) -> list[tuple[NextJob, Pace | None]]:
        """Frequent jobs leave a line for the next of the others."""
        coming = await self._services.get(TimelineService).coming(caller, TimelineQuery(tag=tags))
        often = sorted(((it.jobs[0], it) for it in coming.often), key=lambda it: it[0].at)
        often = often[: _UPCOMING - min(2, len(coming.seldom))]
        seldom = [(job, None) for job in coming.seldom[: _UPCOMING - len(often)]]
        return sorted((*often, *seldom), key=lambda it: it[0].at)

    async def _last_day(self, caller: Caller, tags: tuple[str, ...], zone: str) -> dict[str, Any]:
        services = self._services
        timeline = self._services.get(TimelineService)
        past = await timeline.last_day(caller, tags)
        steps = [(step.at, step.states) for step in past.steps]
        totals: Counter[str] = Counter()
        for _, states in steps:
            totals.update(states)
        late = (await services.state_client.problem_index.jobs_by_kind())["late"]
        listed = late.union(failing_job_set(services.replica.state))
        failed = await timeline.failed_jobs(caller, tags)
        others = {job_id: it for job_id, it in failed.items() if job_id not in listed}
        return {
            "steps": steps,
            "totals": totals,
            "hours": hour_marks([at for at, _ in steps], zone),
            "step_minutes": past.step_minutes,
            "closed": _closed_failures(services.replica.state, services.run_history, others),
        }


def _other_heading(
    cluster: ClusterView,
    counted: RowCount,
    checks: list[HealthCheck],
    jobs: int,
    tags: tuple[str, ...],
) -> str:
    """Return what is more important than the number of problems, or else an empty string."""
    if not has_leader(cluster):
        return cluster.health.title
    if counted.open:
        return ""
    if cluster.paused:
        return "Paused"
    if any(it.verdict == "bad" for it in checks):
        return "Needs attention"
    if not jobs:
        return f"No jobs tagged {' and '.join(tags)}" if tags else "No jobs yet"
    return ""


def _closed_failures(
    state: ClusterState, history: RunHistory, failed: Mapping[str, Total]
) -> dict[_Closed, list[Failures]]:
    """Sort the jobs that have failed, but have no open failure, by the reason for that."""
    found: dict[_Closed, list[Failures]] = {}
    for job_id, total in failed.items():
        failures = Failures(state, history, job_id, total)
        found.setdefault(_why_closed(state, failures), []).append(failures)
    return {it: found[it] for it in _Closed if it in found}


def _why_closed(state: ClusterState, failures: Failures) -> _Closed:
    job = state.jobs.get(failures.job_id)
    if job is None:
        return _Closed.DELETED
    failed_at = failures.total.last_failure_at
    if job.spec.heartbeat and not has_succeeded_since(state, job.id, failed_at):
        return _Closed.MISSED_PINGS
    return _Closed.RECOVERED


def hour_marks(steps: list[str], zone: str) -> list[tuple[float, str]]:
    """Return the position in percent and the label of every third local hour on the axis."""
    found = []
    for index, at in enumerate(steps):
        local = (instant(at) or datetime.now(UTC)).astimezone(zone_info(zone))
        if index and local.minute == 0 and local.hour % 3 == 0:
            word = f"{local:%H:%M}" if local.hour else f"{local:%a}"
            found.append((round(100 * index / len(steps), 2), word))
    return found
