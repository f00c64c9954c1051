"""The workflow list, the pages of a workflow and of one of its runs, and the card on a job's page."""

import asyncio
from collections.abc import Sequence
from typing import Any, Final

import msgspec
from aiohttp import web
from markupsafe import Markup

from croncord.clock.pacing import checkpoint, paced
from croncord.domain.runs.status import UNSUCCESSFUL_STATES
from croncord.errors import NotFound
from croncord.features.workflows.graph import draw, nearest_steps
from croncord.features.workflows.groups import neighbors
from croncord.features.workflows.operations import WorkflowRun, WorkflowsQuery, WorkflowStep
from croncord.features.workflows.service import WorkflowCatalog
from croncord.features.workflows.timeline import main_rows, rows_of, timeline_of
from croncord.operations.jobs import JobAnswer, JobQuery
from croncord.service import Caller
from croncord.service.auth.visibility import visibility_key
from croncord.service.lookup import find_job, seen_jobs
from croncord.web import auth
from croncord.web.forms import form_of
from croncord.web.pages.frame import Frame, Part, see_other
from croncord.web.pages.jobs.detail import JOB_CARDS, JOB_LINKS
from croncord.web.pages.paging import shown
from croncord.web.pages.runs.start_form import needs_values, retry_message
from croncord.web.pages.submission import once_per_submission
from croncord.web.query import address, job_path, local_path
from croncord.web.request_origin import visit_of

_PAGE_SIZE: Final = 20
_SUGGESTIONS_MAX: Final = 500
_ROWS = 40
"""Rows of the grid and of the timeline."""
_ROWS_BELOW_LARGE_GRAPH = 15
"""A large graph takes most of the 150 kB of a page."""
_CELLS_PER_ROW: Final = 9
"""In a full grid of steps by runs. Fewer steps leave room for more runs."""


def workflow_path(name: str, job_id: str) -> str:
    return "/workflows" + job_path(name, job_id).removeprefix("/jobs")


class WorkflowListPage:
    """Handlers for `/workflows` and for starting a new workflow."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame

    def routes(self) -> list[web.RouteDef]:
        return [web.get("/workflows", self.show), web.get("/workflows/new", self.choose_first_job)]

    async def show(self, request: web.Request) -> web.Response:
        services = self._frame.services
        query = request.query
        search = WorkflowsQuery(
            q=query.get("q", ""),
            tag=tuple(query.getall("tag", ())),
            limit=_PAGE_SIZE,
            cursor=query.get("cursor", ""),
        )
        found = await services.get(WorkflowCatalog).search(auth.caller(request), search)
        context = {
            "workflows": found.items,
            "search": search,
            "live_jobs": (),  # too costly to redraw for each run; the periodic refresh is enough
            "pages": shown("/workflows", query, msgspec.structs.asdict(found), _PAGE_SIZE),
            "workflow_path": workflow_path,
        }
        return await self._frame.page(request, "workflows.html", context)

    async def choose_first_job(self, request: web.Request) -> web.Response:
        """Ask for an existing job, and redirect to its graph."""
        caller = auth.caller(request)
        state = await self._frame.services.state_client.read()
        jobs = [*seen_jobs(state, caller)]
        error = None
        if name := request.query.get("job", "").strip():
            try:
                job = find_job(state, caller, name)
                return see_other(workflow_path(job.name, job.id))
            except NotFound as missing:
                error = missing
        context = {"names": sorted(job.name for job in jobs[-_SUGGESTIONS_MAX:]), "error": error}
        status = 422 if error else 200
        return await self._frame.page(request, "workflow_new.html", context, status=status)


class WorkflowPage:
    """Handlers for `/workflows/{job}`, `/flows/{flow}` and their actions."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame
        self._services = frame.services
        self._catalog = frame.services.get(WorkflowCatalog)

    def routes(self) -> list[web.RouteDef]:
        return [
            web.get("/workflows/{job}", self.show),
            web.post("/workflows/{job}/run", self.start),
            web.get("/flows/{flow}", self.show_run),
            web.post("/runs/{run}/continue", self.retry_step),
        ]

    async def show(self, request: web.Request) -> web.Response:
        """Show a job's workflow, with the run in `?run=` or the one that determines its status."""
        caller = auth.caller(request)
        ref = request.match_info["job"]
        workflow = await self._catalog.get(caller, JobQuery(job=ref))
        job = find_job(self._services.replica.state, caller, ref)
        selected = workflow.status
        if run_id := request.query.get("run"):
            selected = await self._catalog.run(caller, run_id)
            if not any(step.job_id in selected.steps for step in workflow.steps):
                return see_other(f"/flows/{selected.run}")
        at = workflow_path(job.name, job.id)
        context = await self._drawings(request, workflow.steps, job.id, selected, at)
        limit = _ROWS if len(workflow.steps) <= _ROWS else _ROWS_BELOW_LARGE_GRAPH
        runs = workflow.runs[: _CELLS_PER_ROW * limit // min(len(workflow.steps), limit)]
        context |= {
            "workflow": workflow,
            "runs": runs,
            "grid_steps": _grid_steps(workflow.steps, runs, job.id, limit),
            "rows": main_rows(context["rows"], limit),
            "warnings": await self._warnings(caller, context["steps"]),
            "last_steps": _last_steps(workflow.steps),
        }
        return await self._frame.page(request, "workflow.html", context)

    async def show_run(self, request: web.Request) -> web.Response:
        caller = auth.caller(request)
        state = await self._services.state_client.read()
        run = self._services.runs.row(state, caller, request.match_info["flow"])
        selected = await self._catalog.run(caller, run.id)
        steps = await self._catalog.steps_of(selected)
        context = await self._drawings(request, steps, run.job_id, selected)
        return await self._frame.page(request, "flow.html", context)

    async def _drawings(
        self,
        request: web.Request,
        steps: Sequence[WorkflowStep],
        job_id: str,
        run: WorkflowRun | None,
        at: str = "",
    ) -> dict[str, Any]:
        """Return the template context of the graph and the timeline. Steps are added on page `at`."""
        caller = auth.caller(request)
        flow = await self._services.flows.get(caller, run.run, stale=True) if run else None
        timeline = await timeline_of(flow.parts, self._services.clock.now()) if flow else None
        await checkpoint()
        drawn = nearest_steps(steps, job_id)
        inputs = {
            "steps": drawn,
            "step_count": len(steps),
            "selected": run,
            "at": at,
            "may_add": bool(at) and caller.may_some_job("edit"),
        }
        graph = await self._graph(request, inputs) if drawn else None
        order = {step.job_id: index for index, step in enumerate(steps)}
        parts = sorted(flow.parts if flow else (), key=lambda part: order.get(part.job_id, -1))
        rows = [*rows_of(parts)]
        return inputs | {
            "rows": rows,
            "row_count": len(rows),
            "graph": graph,
            "flow": flow,
            "timeline": timeline,
            "workflow_path": workflow_path,
        }

    async def _graph(self, request: web.Request, inputs: dict[str, Any]) -> Markup:
        """Render the graph if it has changed. Its template uses nothing but `inputs`."""
        cache = self._services.cache
        run = inputs["selected"]
        key = (
            "workflow graph",
            visit_of(request).root,
            request.path,
            run and run.run,
            inputs["may_add"],
            visibility_key(auth.caller(request)),
        )
        html: Markup | None = cache.find(key, inputs)
        if html is None:
            # The layout of many long edges would block the event loop.
            graph = await asyncio.to_thread(draw, inputs["steps"], run.steps if run else {})
            context = inputs | {"graph": graph}
            html = await self._frame.render(request, "workflow_graph.html", context)
            cache.put(key, inputs, html, 2 * len(html))
        return html

    async def _warnings(
        self, caller: Caller, steps: Sequence[WorkflowStep]
    ) -> list[tuple[str, str]]:
        """Return the steps' warnings with their job names, such as for a join that cannot start."""
        state = await self._services.state_client.read(stale=True)
        jobs = [find_job(state, caller, it.job_id) async for it in paced(steps)]
        found = await self._services.jobs.checks.warnings_of(caller, jobs)
        return [(step.job, it) for step, texts in zip(steps, found, strict=True) for it in texts]

    async def start(self, request: web.Request) -> web.Response:
        """Start a job and show the new workflow run, or ask for its required parameters."""
        caller = auth.caller(request)
        job = await self._services.jobs.get(caller, request.match_info["job"])
        if needs_values(job):
            return see_other(f"{job_path(job.name, job.id)}/run")
        with once_per_submission(request, await form_of(request)) as repeated:
            run = await self._services.jobs.run(caller, job.id)
        return see_other(address(workflow_path(job.name, job.id), {"run": run.id}), repeated)

    async def retry_step(self, request: web.Request) -> web.Response:
        """Retry a step and redirect to `next` or to its workflow run."""
        caller = auth.caller(request)
        post = await form_of(request)
        run = await self._services.reruns.resume(caller, request.match_info["run"])
        return see_other(
            local_path(str(post.get("next", "")), f"/flows/{run.id}"), retry_message(run)
        )


def _grid_steps(
    steps: Sequence[WorkflowStep], runs: Sequence[WorkflowRun], job_id: str, limit: int
) -> list[WorkflowStep]:
    """Shorten the steps. Prefer the given job, then those that failed in one of the runs."""
    failed = {
        key for run in runs for key, it in run.steps.items() if it.state in UNSUCCESSFUL_STATES
    }
    ranked = sorted((it.job_id for it in steps), key=lambda it: (it != job_id, it not in failed))
    kept = set(ranked[:limit])
    return [step for step in steps if step.job_id in kept]


def _last_steps(steps: Sequence[WorkflowStep]) -> list[str]:
    """Return the steps that end a successful run. A join after a failure handler would not start."""
    reached: dict[str, list[str]] = {}
    for step in steps:
        met = [edge.job for edge in step.after if edge.on != "failure" and edge.job in reached]
        needs = all if step.after_mode == "all" else any
        if not step.after or needs(edge.job in met for edge in step.after):
            reached[step.job] = met
    followed = {name for names in reached.values() for name in names}
    return [name for name in reached if name not in followed]


async def job_card(frame: Frame, request: web.Request, shown_job: JobAnswer) -> Part | None:
    caller = auth.caller(request)
    state = frame.services.replica.state
    job = find_job(state, caller, shown_job.id)
    upstream, downstream = neighbors(state, caller, job)
    if not (upstream or downstream):
        return None
    at = workflow_path(job.name, job.id)
    return "workflow_card.html", {
        "job": job,
        "upstream": upstream,
        "downstream": downstream,
        "at": at,
    }


async def job_link(frame: Frame, request: web.Request, job: JobAnswer) -> Part:
    caller = auth.caller(request)
    state = frame.services.replica.state
    is_step = any(neighbors(state, caller, find_job(state, caller, job.id)))
    return "workflow_link.html", {"at": workflow_path(job.name, job.id), "is_step": is_step}


PAGES = (WorkflowListPage, WorkflowPage)
LINKS = (("Workflows (DAGs)", "/workflows", "viewer", "pipelines dependencies graph"),)
SLOTS = {JOB_CARDS: job_card, JOB_LINKS: job_link}
