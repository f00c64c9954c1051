"""Failure groups for display, each with the workflow that it blocks."""

from collections.abc import Iterable
from contextlib import suppress
from typing import NamedTuple

from croncord.clock.pacing import paced
from croncord.domain.feature_level import Rule
from croncord.domain.model import join_names
from croncord.domain.runs.lifecycle import Reason
from croncord.domain.runs.outcome import StepOutcome, WorkflowOutcome
from croncord.errors import Conflict, NotFound
from croncord.operations.failures import FailureGroup, FailureView
from croncord.operations.runs import RunView
from croncord.service.auth.rbac import Caller
from croncord.service.auth.visibility import sees_job_id
from croncord.service.problems.notified import NotificationStatus, Notified
from croncord.service.runs.views import run_view
from croncord.service.services import Services
from croncord.state.failures.reading import is_failing


class Workflow(NamedTuple):
    """The workflow of a failed step, as far as the user may see it."""

    name: str
    """The name of its first job."""
    blocked: str
    """The names of the steps that have yet to run, or empty."""
    step: RunView


class Attention(NamedTuple):
    """One row of `failure_groups.html`."""

    group: FailureGroup
    run: RunView | None
    """The newest run; None if retention has deleted the record."""
    workflow: Workflow | None
    """That of the newest failure that is a workflow step."""
    may_acknowledge: bool
    retry_from: str
    """For a single failure, the ID of its last try, which a user may have killed."""
    notification: str


async def attention(
    services: Services, caller: Caller, groups: Iterable[FailureGroup]
) -> list[Attention]:
    state, rows = services.replica.state, []
    outcomes: dict[str, WorkflowOutcome] = {}
    status = NotificationStatus(state, caller)
    await services.state_client.problem_index.refresh()
    async for group in paced(groups):
        steps = (
            _run(services, caller, it.run)
            for it in group.failures
            if (job := state.jobs.get(it.job_id)) and (job.spec.after or state.jobs_after(job.name))
        )
        step = next(steps, None)
        workflow = _workflow(services, caller, step, outcomes) if step else None
        run = _run(services, caller, group.failures[0].run)
        retry_from = group.failures[0].run
        if run and group.runs == 1 and (run.group or workflow):
            with suppress(Conflict):  # the button then explains why it cannot be retried
                retry_from = services.reruns.last_try(run.id).id
        may_acknowledge = group.may_change and state.has(Rule.JOB_RESULTS)
        notification = _notification(services, status, group)
        rows.append(Attention(group, run, workflow, may_acknowledge, retry_from, notification))
    return rows


def _notification(services: Services, status: NotificationStatus, group: FailureGroup) -> str:
    """Say whether anyone was notified of the group's newest failures. Bad news comes first."""
    found = [it for view in group.failures if (it := _notified(services, status, view))]
    if not found:
        return ""
    worst = min(found, key=lambda it: (False, None, True).index(it.is_notified))
    same, checked = found.count(worst), len(group.failures)
    if same == group.runs:
        return worst.text
    if group.runs == checked:
        return f"{worst.text} ({same} of {checked} failures)"
    share = "" if same == checked else f"{same} of "
    return f"{worst.text} ({share}the newest {checked} failures)"


def _notified(services: Services, status: NotificationStatus, view: FailureView) -> Notified | None:
    """Return None for a failure that has left the list of problems."""
    state, problems = services.replica.state, services.state_client.problem_index
    problem = next((it for it in problems.of_job(view.job_id) if it.kind == "failure"), None)
    failure = state.failures.of_run(view.run)
    if problem is None or failure is None or not is_failing(state, failure, services.clock.now()):
        return None
    return status.of_failure(problem, failure)


def _run(services: Services, caller: Caller, run_id: str) -> RunView | None:
    try:
        return run_view(services.runs.row(services.replica.state, caller, run_id))
    except NotFound:
        return None


def _workflow(
    services: Services, caller: Caller, run: RunView, outcomes: dict[str, WorkflowOutcome]
) -> Workflow | None:
    """Return the run's workflow. `outcomes` caches the workflow runs, by id."""
    if run.flow not in outcomes:
        outcomes[run.flow] = services.flows.workflow(run.id)
    steps = outcomes[run.flow].steps
    seen = [step for step in steps if sees_job_id(services.replica.state, caller, step.job_id)]
    if len(seen) < 2:
        return None
    blocked = (step.job for step in seen if step.job_id != run.job_id and _is_blocked(step))
    return Workflow(seen[0].job, join_names(blocked), run)


def _is_blocked(step: StepOutcome) -> bool:
    if step.group is None:
        return step.result != "not_needed"
    return step.group.run.reason is Reason.DEPENDENCY_FAILED
