"""The response of a webhook: the result of its job on all nodes, or of the whole workflow."""

from typing import NamedTuple

from croncord.domain.reasons import lost_cause
from croncord.domain.runs.explanation import explain_reason
from croncord.domain.runs.outcome import GroupOutcome, StepOutcome, WorkflowOutcome
from croncord.domain.runs.record import Run
from croncord.operations.webhooks import NodeResult, RunOutcome, StepState
from croncord.service.auth.rbac import Caller
from croncord.service.auth.visibility import sees_job_id
from croncord.state.state import ClusterState


class Links(NamedTuple):
    """The URLs in a response."""

    again: str
    page: str


def webhook_result(
    state: ClusterState,
    caller: Caller,
    run_id: str,
    links: Links,
    *,
    group: GroupOutcome,
    workflow: WorkflowOutcome | None,
) -> RunOutcome:
    """Return the response for a run's group, or for its workflow if one is given."""
    steps = (
        [it for it in workflow.steps if sees_job_id(state, caller, it.job_id)] if workflow else []
    )
    return RunOutcome.of(
        _node_result(group.run),
        run=run_id,
        job=group.run.job,
        state=workflow.state if workflow else group.status,
        ended=workflow.state != "running" if workflow else not group.is_open,
        summary=workflow.text_for(steps) if workflow else _summary(state, group),
        runs=[_node_result(run) for run in sorted(group.runs, key=lambda run: run.shard_index)],
        steps=[_step(step) for step in steps],
        again=links.again,
        page=links.page,
    )


def _node_result(run: Run) -> NodeResult:
    return NodeResult.of(
        run,
        run=run.id,
        node=run.node or run.target or None,
        outputs=run.messages.outputs,
        metrics=run.messages.metrics,
    )


def _summary(state: ClusterState, group: GroupOutcome) -> str:
    """Explain the result without the run's `detail`, which can name other jobs."""
    run = group.run
    job = state.jobs[run.job_id]
    if run.awaits_approval:
        return "waiting for approval"
    if run.is_waiting:
        return "waiting for other jobs or files"
    if run.is_held and run.reason is not None:
        return f"held: {explain_reason(run.reason, job.spec)}"
    if run.is_open or run.group or run.reason is None:
        return group.text
    return f"{group.text}: {lost_cause(run) or explain_reason(run.reason, job.spec)}"


def _step(step: StepOutcome) -> StepState:
    if step.group is None or step.result == "not_run":
        return StepState(job=step.job, state="waiting" if step.result == "open" else step.result)
    return StepState(job=step.job, state=step.group.state)
