"""Workflow runs: their outcome and their steps."""

from collections.abc import Callable, Collection, Iterable, Sequence
from statistics import median
from typing import Final, NamedTuple

from msgspec.structs import replace

from croncord.clock.pacing import checkpoint, paced
from croncord.domain.model import Job
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.outcome import (
    GroupOutcome,
    StepOutcome,
    WorkflowOutcome,
    group_outcome,
    member_order,
    workflow_outcome,
)
from croncord.domain.runs.record import Run
from croncord.domain.runs.status import status
from croncord.domain.runs.summary import RunSummary, summary_of, work_durations_ms
from croncord.errors import NotFound
from croncord.operations.runs import FlowPart, FlowView
from croncord.protocol.ports import RunHistory
from croncord.protocol.vitals import NodeReport
from croncord.service.auth.rbac import Caller
from croncord.service.auth.redaction import redact_job, redact_run, redact_text, redact_wait
from croncord.service.auth.visibility import sees_all, sees_job_id, visibility_key, visible_job_ids
from croncord.service.runs.pending_reason import waits_for
from croncord.service.runs.service import RunService
from croncord.service.runs.stamps import runs_bytes, workflow_stamp
from croncord.service.runs.workflow_records import WorkflowRecords, workflow_records, workflow_runs
from croncord.service.state_client import StateClient
from croncord.state.state import ClusterState
from croncord.text.timestamps import iso_utc

ROWS_MAX: Final = 1000
"""Maximum runs listed in a workflow view, newest first. The outcome counts all runs."""
_MEMBERS_MAX: Final = 10
_PART_BYTES: Final = 600
_DURATION_SAMPLES_MIN: Final = 3
"""Minimum number of runs needed to estimate a job's typical duration."""
_DURATION_SAMPLES_MAX: Final = 30
_HISTORIES_MAX: Final = 100
"""The run history is read for the steps of workflows up to this size."""
WAITING = "waiting"
NOT_STARTED = "not_started"


class _Outline(NamedTuple):
    """The part of a workflow view that changes only with the workflow run's records and jobs."""

    view: FlowView
    """Without its ID, time, runs, typical durations and the reasons for which runs wait."""
    listed: dict[str, list[Run]]
    """By job ID, not redacted."""
    job_ids: tuple[str, ...]


class WorkflowService:
    """Reads workflow runs."""

    def __init__(
        self,
        state_client: StateClient,
        run_history: RunHistory,
        runs: RunService,
        node_reports: Callable[[], Sequence[NodeReport]],
    ) -> None:
        self._state_client = state_client
        self._run_history = run_history
        self._runs = runs
        self._node_reports = node_reports

    async def get(self, caller: Caller, run_id: str, *, stale: bool = False) -> FlowView:
        """Return the workflow run that a run belongs to.

        The state is that of all steps; the steps are those that the caller may see.
        """
        state = await self._state_client.read(stale=stale)
        requested = self._runs.row(state, caller, run_id)
        outline = await self._outline(caller, run_record(state, self._run_history, requested.id))
        usual = await self._usual(caller, outline.job_ids)
        parts = []
        async for part in paced(outline.view.parts):
            runs = [
                redact_run(self._state_client.state, self._run_history, caller, run)
                async for run in paced(outline.listed.get(part.job_id, ()))
            ]
            views = [self._runs.list_item(state, run) async for run in paced(runs)]
            text = part.text
            if waiting := next((run for run in runs if run.state is RunState.PENDING), None):
                text = self._waits(self._state_client.state, caller, waiting)
            parts.append(replace(part, runs=views, text=text, usual_ms=usual.get(part.job_id)))
        at = iso_utc(requested.nominal_time)
        return replace(outline.view, flow=requested.flow_id, nominal_time=at, parts=parts)

    def group(self, run_id: str) -> GroupOutcome:
        """Return the outcome of a run's job in its workflow run, on all nodes. Checks no permission."""
        state = self._state_client.state
        run = run_record(state, self._run_history, run_id)
        if run.shard_count > 1:
            return self._records(run).group(run)
        return group_outcome(
            workflow_runs(state, self._run_history, run.flow_id, run.job_id) or [run]
        )

    def workflow(self, run_id: str) -> WorkflowOutcome:
        """Return the outcome of the workflow run that a run belongs to. Checks no permission."""
        run = run_record(self._state_client.state, self._run_history, run_id)
        return self._records(run).outcome

    async def outcome_of(self, run: Run) -> WorkflowOutcome:
        """Like `workflow`, for callers that read many: it has checkpoints and keeps no records."""
        await checkpoint()
        state = self._state_client.state
        records = WorkflowRecords(
            state, workflow_runs(state, self._run_history, run.flow_id) or [run]
        )
        await checkpoint()
        return records.outcome

    def is_in_workflow(self, caller: Caller, run_id: str) -> bool:
        """Whether the run's workflow has other runs or steps. Reads the local state."""
        state = self._state_client.state
        run = self._runs.row(state, caller, run_id)
        follow = run.fire_dependents and state.jobs_after(run.job)
        if run.upstream or (run.shard_count > 1 and not run.group) or follow:
            return True
        seen = visible_job_ids(state, caller)
        others = self._records(run).by_job.keys() - {run.job_id}
        return any(seen is None or job_id in seen for job_id in others)

    def _records(self, run: Run) -> WorkflowRecords:
        return workflow_records(self._state_client, self._run_history, run)

    async def _outline(self, caller: Caller, run: Run) -> _Outline:
        state = self._state_client.state
        cache = self._state_client.cache
        key = ("workflow outline", run.flow_id, visibility_key(caller))
        stamp = workflow_stamp(state, self._run_history, run.flow_id)
        outline: _Outline | None = cache.find(key, stamp)
        if outline is None:
            outline = await self._outline_of(caller, self._records(run))
            listed = [it for runs in outline.listed.values() for it in runs]
            cache.put(key, stamp, outline, runs_bytes(listed) + _PART_BYTES * len(outline.job_ids))
        return outline

    async def _outline_of(self, caller: Caller, records: WorkflowRecords) -> _Outline:
        rows = records.runs
        jobs = records.jobs
        await checkpoint()
        whole = shown = records.outcome
        if not sees_all(caller):
            await checkpoint()
            state = self._state_client.state
            rows = [run for run in rows if sees_job_id(state, caller, run.job_id)]
            visible = (job for job in jobs.values() if sees_job_id(state, caller, job.id))
            jobs = {job.id: redact_job(state, caller, job) for job in visible}
            shown = _restricted(whole, workflow_outcome(rows, jobs, records.owed))
        await checkpoint()
        listed = [run for step in shown.steps for run in _listed_members(step)]
        listed += [run for run in rows if not run.group][:ROWS_MAX]
        by_job: dict[str, list[Run]] = {}
        for run in listed:
            by_job.setdefault(run.job_id, []).append(run)
        names = {step.job for step in shown.steps}
        succeeded = {run.id for run in rows if status(run).dependents in ("success", "empty")}
        view = FlowView(
            flow="",
            state="failed" if whole.state == "incomplete" else whole.state,
            outcome=whole.state,
            summary=whole.text_for(shown.steps),
            nominal_time="",
            parts=[
                _part(step, jobs.get(step.job_id), names, succeeded)
                async for step in paced(shown.steps)
            ],
            is_more=len(rows) > len(listed),
        )
        return _Outline(view, by_job, tuple(jobs))

    async def _usual(self, caller: Caller, job_ids: Collection[str]) -> dict[str, int | None]:
        """Return the typical duration of each job; in a large workflow, from its last few runs."""
        if len(job_ids) <= _HISTORIES_MAX:
            state = self._state_client.state
            seen = [job_id for job_id in job_ids if sees_job_id(state, caller, job_id)]
            return {job_id: self._usual_of_history(job_id) async for job_id in paced(seen)}
        return {job_id: self._usual_of_last(job_id) async for job_id in paced(job_ids)}

    def _usual_of_history(self, job_id: str) -> int | None:
        return self._state_client.cache.get(
            ("usual of history", job_id),
            self._run_history.revision(job_id),
            lambda: _usual_ms(self._run_history.newest(job_id, _DURATION_SAMPLES_MAX)),
            size=0,
        )

    def _usual_of_last(self, job_id: str) -> int | None:
        recent = self._state_client.state.recent
        return self._state_client.cache.get(
            ("usual of last runs", job_id),
            recent.stamp(job_id),
            lambda: _usual_ms(map(summary_of, recent.get(job_id, ()))),
            size=0,
        )

    def _waits(self, state: ClusterState, caller: Caller, run: Run) -> str:
        now = self._state_client.now()
        leader = self._state_client.leader()
        shown = redact_wait(state, caller, run)
        step = waits_for(state, shown, now, leader, self._node_reports(), caller=caller)
        return redact_text(state, self._run_history, caller, step.text)


def run_record(state: ClusterState, run_history: RunHistory, run_id: str) -> Run:
    """Return a run without a permission check. Raises NotFound."""
    run = state.open_runs.get(run_id) or run_history.get(run_id) or state.run(run_id)
    if run is None:
        raise NotFound(f"run {run_id[:64]!r} not found")
    return run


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
    step: StepOutcome, job: Job | None, names: Collection[str], succeeded: set[str]
) -> FlowPart:
    """Return a step of the outline; `names` are the jobs of all steps, `succeeded` run IDs."""
    group = step.group
    stops = []
    if group is None:
        state = WAITING if step.result == "open" else NOT_STARTED
    else:
        state = str(group.state)
        stops = [group.run.id] if _is_unblocked(step, succeeded) else _stops(group)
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
        usual_ms=None,
        runs=[],
        go_on_from=stops,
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
    return not is_good and not run.was_passed_over


def _is_unblocked(step: StepOutcome, succeeded: set[str]) -> bool:
    """Whether a step was skipped because of a lost run that has since turned into a success."""
    if step.group is None:
        return False
    run = step.group.run
    if run.joined and step.text:  # only a join needs its other conditions too
        return False
    return run.reason is Reason.DEPENDENCY_FAILED and {run.upstream, *run.joined} <= succeeded


def _usual_ms(rows: Iterable[RunSummary]) -> int | None:
    """Return the median duration of the successful runs."""
    known = work_durations_ms(rows)
    return round(median(known)) if len(known) >= _DURATION_SAMPLES_MIN else None
