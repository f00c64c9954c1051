"""What the page of one problem adds to its row: its runs, its workflow and its notifications."""

from collections.abc import Sequence
from typing import Final, NamedTuple

from croncord.clock.pacing import paced
from croncord.domain.model import join_names
from croncord.domain.runs.lifecycle import Reason
from croncord.domain.runs.outcome import StepOutcome
from croncord.errors import NotFound
from croncord.operations.failures import FailureView
from croncord.operations.runs import RunView
from croncord.service.auth.rbac import Caller
from croncord.service.auth.visibility import sees_job_id
from croncord.service.problems.failure_index import CurrentFailure
from croncord.service.problems.grouping import ProblemRow
from croncord.service.problems.notified import NotificationStatus, Notified
from croncord.service.runs.hints import hint_for_run
from croncord.service.runs.views import run_view
from croncord.service.services import Services
from croncord.state.failures.reading import is_failing
from croncord.web.pages.problems import wording
from croncord.web.pages.problems.rows import RowViews

_EXAMINED: Final = 20
"""Only this many of the newest failures are searched for a workflow and for notifications."""


class Workflow(NamedTuple):
    """The workflow of a failed step, as far as the user may see it."""

    name: str
    """The name of its first job."""
    blocked: str
    """The names of the steps that have yet to run, or empty."""
    step: RunView


class Member(NamedTuple):
    failure: FailureView
    line: str
    may_rerun: bool
    may_acknowledge: bool
    gives_up: bool


class Details(NamedTuple):
    row: ProblemRow
    run: RunView | None
    """The newest failed run; None if the row has a lead, or retention has deleted the record."""
    workflow: Workflow | None
    """That of the newest failure that is a workflow step."""
    notification: str
    members: list[Member]


async def details_of(
    services: Services,
    caller: Caller,
    views: RowViews,
    row: ProblemRow,
    shown: Sequence[CurrentFailure],
) -> Details:
    """`shown` are the row's failures on this page."""
    state = services.replica.state
    status = NotificationStatus(state, caller)
    members = []
    async for it in paced(shown):
        view = await views.failure_view(it)
        may_acknowledge = views.may_change(it)
        line = view.message or wording.failure_line(view)
        is_blocked = view.rerun or services.failures.cannot_rerun(it.entry, is_by_id=True)
        may_rerun = views.may_change(it) and not is_blocked
        gives_up = await services.failures.gives_up({it.run.id: it})
        members.append(Member(view, line, may_rerun, may_acknowledge, gives_up))
    newest = row.failures[:_EXAMINED]
    step = next((it for it in newest if it.job.spec.after or state.jobs_after(it.job.name)), None)
    step_run = _run(services, caller, step.run.id) if step else None
    workflow = _workflow(services, caller, step_run) if step_run else None
    if row.lead:
        return Details(row, None, workflow, status.of(row.lead).text, members)
    run = _run(services, caller, newest[0].run.id)
    return Details(row, run, workflow, _notification(services, status, row.failures), members)


def _notification(
    services: Services, status: NotificationStatus, failures: Sequence[CurrentFailure]
) -> str:
    """Say whether anyone was notified of the newest failures. Bad news comes first."""
    newest = failures[:_EXAMINED]
    found = [it for failure in newest if (it := _notified(services, status, failure))]
    if not found:
        return ""
    worst = min(found, key=lambda it: (False, None, True).index(it.is_notified))
    same = found.count(worst)
    checked = len(newest)
    if same == len(failures):
        return worst.text
    if checked == len(failures):
        return f"{worst.text} ({same} of {checked} failures)"
    share = "" if same == checked else f"{same} of "
    return f"{worst.text} ({share}the newest {checked} failures)"


def _notified(
    services: Services, status: NotificationStatus, failure: CurrentFailure
) -> Notified | None:
    """Return None for a failure that has left the list of problems."""
    problems = services.state_client.problem_index.of_job(failure.job.id)
    problem = next((it for it in problems if it.kind == "failure"), None)
    state = services.replica.state
    if problem is None or not is_failing(state, failure.entry, services.clock.now()):
        return None
    return status.of_failure(problem, failure.entry)


def _run(services: Services, caller: Caller, run_id: str) -> RunView | None:
    state = services.replica.state
    try:
        run = services.runs.row(state, caller, run_id)
    except NotFound:
        return None
    return run_view(run, hint=hint_for_run(state, run))


def _workflow(services: Services, caller: Caller, run: RunView) -> Workflow | None:
    steps = services.flows.workflow(run.id).steps
    seen = [step for step in steps if sees_job_id(services.replica.state, caller, step.job_id)]
    if len(seen) < 2:
        return None
    blocked = (step.job for step in seen if step.job_id != run.job_id and _is_blocked(step))
    return Workflow(seen[0].job, join_names(blocked), run)


def _is_blocked(step: StepOutcome) -> bool:
    if step.group is None:
        return step.result != "not_needed"
    return step.group.run.reason is Reason.DEPENDENCY_FAILED
