"""Workflow runs: their outcome and their steps."""

from collections.abc import Callable, Collection, Iterable, Sequence
from datetime import datetime
from statistics import median
from typing import Final

import msgspec

from croncord.clock.pacing import checkpoint, paced
from croncord.domain.model import Job
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.outcome import (
    GroupOutcome,
    StepOutcome,
    WorkflowOutcome,
    event_order,
    group_outcome,
    member_order,
    workflow_outcome,
)
from croncord.domain.runs.record import Run
from croncord.domain.runs.status import status
from croncord.domain.runs.summary import RunSummary, summary_of, work_durations_ms
from croncord.errors import NotFound
from croncord.operations.runs import FlowPart, FlowView, RunView
from croncord.protocol.ports import RunFilter, RunHistory
from croncord.protocol.vitals import NodeReport
from croncord.service.auth.rbac import Caller
from croncord.service.auth.redaction import redact_job, redact_run, redact_text, redact_wait
from croncord.service.auth.visibility import sees_all, sees_job_id, visible_job_ids
from croncord.service.runs.pending_reason import waits_for
from croncord.service.runs.service import RunService
from croncord.service.runs.views import run_view, with_business_date
from croncord.service.state_client import StateClient
from croncord.state.state import ClusterState
from croncord.text.timestamps import iso_utc

ROWS_MAX: Final = 1000
"""Maximum runs listed in a workflow view, newest first. The outcome counts all runs."""
_MEMBERS_MAX: Final = 10
_ALL_ROWS: Final = 1_000_000
_DURATION_SAMPLES_MIN: Final = 3
"""Minimum number of runs needed to estimate a job's typical duration."""
_HISTORIES_MAX: Final = 100
"""The run history is read for the steps of workflows up to this size."""
WAITING, NOT_STARTED = "waiting", "not_started"


class WorkflowService:
    """Reads workflow runs."""

    def __init__(
        self,
        state_client: StateClient,
        ledger: RunHistory,
        runs: RunService,
        node_reports: Callable[[], Sequence[NodeReport]],
    ) -> None:
        self._state_client = state_client
        self._ledger = ledger
        self._runs = runs
        self._node_reports = node_reports

    async def get(self, caller: Caller, run_id: str, *, stale: bool = False) -> FlowView:
        """Return the workflow run that a run belongs to.

        The state is that of all steps; the steps are those that the caller may see.
        """
        state = await self._state_client.read(stale=stale)
        requested = self._runs.row(state, caller, run_id)
        rows = workflow_runs(
            state, self._ledger, run_record(state, self._ledger, requested.id).flow_id
        )
        jobs = _jobs(state, rows)
        await checkpoint()
        whole = shown = workflow_outcome(rows, jobs)
        if not sees_all(caller):
            await checkpoint()
            state = self._state_client.state
            rows = [run for run in rows if sees_job_id(state, caller, run.job_id)]
            visible = (job for job in jobs.values() if sees_job_id(state, caller, job.id))
            jobs = {job.id: redact_job(state, caller, job) for job in visible}
            shown = _restricted(whole, workflow_outcome(rows, jobs))
        by_job: dict[str, list[Run]] = {}
        listed = [run for step in shown.steps for run in _listed_members(step)]
        listed += [run for run in rows if not run.group][:ROWS_MAX]
        async for run in paced(listed):
            by_job.setdefault(run.job_id, []).append(
                redact_run(self._state_client.state, self._ledger, caller, run)
            )
        usual = await self._usual(caller, jobs)
        names = {step.job for step in shown.steps}
        succeeded = {run.id for run in rows if status(run).dependents in ("success", "empty")}
        parts = []
        async for step in paced(shown.steps):
            runs = by_job.get(step.job_id, [])
            shown_runs = [run_view(with_business_date(state, run)) async for run in paced(runs)]
            part = _part(step, jobs.get(step.job_id), shown_runs, names, usual.get(step.job_id))
            if waiting := next((run for run in runs if run.state is RunState.PENDING), None):
                text = self._waits(self._state_client.state, caller, waiting)
                part = msgspec.structs.replace(part, text=text)
            if step.group and _is_unblocked(step, succeeded):
                part = msgspec.structs.replace(part, go_on_from=[step.group.run.id])
            parts.append(part)
        return FlowView(
            flow=requested.flow_id,
            state="failed" if whole.state == "incomplete" else whole.state,
            outcome=whole.state,
            summary=whole.text_for(shown.steps),
            nominal_time=iso_utc(requested.nominal_time),
            parts=parts,
            is_more=len(rows) > len(listed),
        )

    def group(self, run_id: str) -> GroupOutcome:
        """Return the outcome of a run's job in its workflow run, on all nodes. Checks no permission."""
        state = self._state_client.state
        run = run_record(state, self._ledger, run_id)
        return group_outcome(workflow_runs(state, self._ledger, run.flow_id, run.job_id) or [run])

    def workflow(self, run_id: str) -> WorkflowOutcome:
        """Return the outcome of the workflow run that a run belongs to. Checks no permission."""
        state = self._state_client.state
        rows = workflow_runs(state, self._ledger, run_record(state, self._ledger, run_id).flow_id)
        return workflow_outcome(rows, _jobs(state, rows))

    async def outcome_of(self, run: Run) -> WorkflowOutcome:
        """Like `workflow`, but with checkpoints, for callers that read many workflow runs."""
        await checkpoint()
        state = self._state_client.state
        rows = workflow_runs(state, self._ledger, run.flow_id) or [run]
        jobs = _jobs(state, rows)
        await checkpoint()
        return workflow_outcome(rows, jobs)

    def is_in_workflow(self, caller: Caller, run_id: str) -> bool:
        """Whether the run's workflow has other runs or steps. Reads the local state."""
        state = self._state_client.state
        run = self._runs.row(state, caller, run_id)
        follow = run.fire_dependents and state.jobs_after(run.job)
        if run.upstream or (run.shard_count > 1 and not run.group) or follow:
            return True
        seen = visible_job_ids(state, caller)
        others = {it.job_id for it in workflow_runs(state, self._ledger, run.flow_id)} - {
            run.job_id
        }
        return any(seen is None or job_id in seen for job_id in others)

    async def _usual(self, caller: Caller, job_ids: Collection[str]) -> dict[str, int | None]:
        """Return the typical duration of each job; in a large workflow, from its last few runs."""
        if len(job_ids) <= _HISTORIES_MAX:
            recent = await self._runs.recent(caller, job_ids)
            return {job_id: _usual_ms(rows) for job_id, rows in recent.items()}
        return {
            job_id: _usual_ms(map(summary_of, self._state_client.state.recent.get(job_id, ())))
            async for job_id in paced(job_ids)
        }

    def _waits(self, state: ClusterState, caller: Caller, run: Run) -> str:
        now, leader = self._state_client.now(), self._state_client.leader()
        shown = redact_wait(state, caller, run)
        step = waits_for(state, shown, now, leader, self._node_reports(), caller=caller)
        return redact_text(state, self._ledger, caller, step.text)


def run_record(state: ClusterState, ledger: RunHistory, run_id: str) -> Run:
    """Return a run without a permission check. Raises NotFound."""
    run = state.open_runs.get(run_id) or ledger.get(run_id) or state.run(run_id)
    if run is None:
        raise NotFound(f"run {run_id[:64]!r} not found")
    return run


def workflow_runs(
    state: ClusterState, ledger: RunHistory, flow_id: str, job_id: str = ""
) -> list[Run]:
    """Return the runs of a workflow run, or those of one job in it, the newest first."""
    where = RunFilter(flow=flow_id, job_ids=frozenset({job_id}) if job_id else None)
    found = {run.id: run for run in ledger.page(where, limit=_ALL_ROWS)}
    if first := ledger.get(flow_id) or state.run(flow_id):
        found[first.id] = first
    found |= {run.id: run for run in state.runs_of_flow(flow_id)}
    rows = (run for run in found.values() if job_id in ("", run.job_id))
    return sorted(rows, key=event_order, reverse=True)


def _jobs(state: ClusterState, rows: Sequence[Run]) -> dict[str, Job]:
    """Return the jobs of a workflow run, including downstream jobs that existed at the time."""
    begun = min(run.decided_at for run in rows)
    is_over = not any(run.is_open for run in rows)
    ended = max(run.finished_at or run.decided_at for run in rows) if is_over else None
    found = {run.job_id: state.jobs[run.job_id] for run in rows if run.job_id in state.jobs}
    starting = {run.job_id for run in rows if run.fire_dependents}
    todo = [job for job in found.values() if job.id in starting]
    while todo:
        upstream = todo.pop()
        for job in state.jobs_after(upstream.name):
            if job.id in found or job.created_at > begun:
                continue
            if ended is None or not _was_added_after(state, job, upstream, ended):
                found[job.id] = job
                todo.append(job)
    return found


def _was_added_after(state: ClusterState, job: Job, upstream: Job, at: datetime) -> bool:
    """Whether the retained versions show that a job gained its dependency on another after that time."""
    earlier = state.versions.current_at(job.id, at)
    # The upstream job may have been renamed.
    if earlier is None or len(earlier.spec.after) >= len(job.spec.after):
        return False
    return all(entry.job != upstream.name for entry in earlier.spec.after)


def _listed_members(step: StepOutcome) -> list[Run]:
    members = (run for run in step.group.runs if run.group) if step.group else ()
    return sorted(members, key=member_order)[:_MEMBERS_MAX]


def _restricted(whole: WorkflowOutcome, visible: WorkflowOutcome) -> WorkflowOutcome:
    """Return the visible steps with their true results, and with texts that name only visible jobs."""
    true = {step.job_id: step for step in whole.steps}
    steps = []
    for step in visible.steps:
        known = true.get(step.job_id, step)
        steps.append(known._replace(text=step.text if step.result == known.result else ""))
    return WorkflowOutcome(tuple(steps))


def _part(
    step: StepOutcome,
    job: Job | None,
    runs: list[RunView],
    names: Collection[str],
    usual_ms: int | None,
) -> FlowPart:
    """Return a step of the view; `names` are the jobs of all steps."""
    group = step.group
    if group is None:
        state = WAITING if step.result == "open" else NOT_STARTED
    else:
        state = str(group.state)
    after = [] if job is None else [entry.job for entry in job.spec.after if entry.job in names]
    return FlowPart(
        job=step.job,
        job_id=step.job_id,
        state=state,
        summary=group.text if group is not None and len(group.runs) > 1 else "",
        is_needed=step.result != "not_needed",
        after=list(dict.fromkeys(after)),
        after_mode="any" if job is None else job.spec.after_mode,
        text=step.text,
        usual_ms=usual_ms,
        runs=runs,
        go_on_from=_stops(group) if group else [],
    )


def _stops(outcome: GroupOutcome) -> list[str]:
    """Return the runs to resume from. One member stands for a run group, once that has ended."""
    stopped = [run for run in outcome.runs if _has_stopped(run)]
    active = {run.group for run in outcome.runs if run.is_open}
    members = (it for it in stopped if it.group and it.group not in active and not it.node_left)
    first = {run.group: run.id for run in sorted(members, key=member_order, reverse=True)}
    return [*(run.id for run in stopped if not run.group), *first.values()]


def _has_stopped(run: Run) -> bool:
    """Whether the workflow stopped at this run rather than at an upstream run."""
    is_good = run.is_open or run.state is RunState.SUCCEEDED
    return not is_good and run.reason not in (Reason.DEPENDENCY_FAILED, Reason.NOTHING_TO_DO)


def _is_unblocked(step: StepOutcome, succeeded: set[str]) -> bool:
    """Whether a step was skipped because of a lost run that has since turned into a success."""
    if step.group is None or step.text:
        return False
    run = step.group.run
    return run.reason is Reason.DEPENDENCY_FAILED and {run.upstream, *run.joined} <= succeeded


def _usual_ms(rows: Iterable[RunSummary]) -> int | None:
    """Return the median duration of the successful runs."""
    known = work_durations_ms(rows)
    return round(median(known)) if len(known) >= _DURATION_SAMPLES_MIN else None
