"""The jobs under "Needs attention" on the overview, each with the workflow that it blocks."""

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from croncord.clock.pacing import paced
from croncord.domain.jobs.schedule_preview import iso_utc
from croncord.domain.model import join_names
from croncord.domain.runs.lifecycle import Reason
from croncord.domain.runs.outcome import StepOutcome, WorkflowOutcome
from croncord.domain.runs.record import Run
from croncord.errors import NotFound
from croncord.operations.cluster import TroubledJob
from croncord.operations.runs import RunView
from croncord.service.auth.rbac import Caller
from croncord.service.auth.visibility import sees_job_id
from croncord.service.runs.views import run_view
from croncord.service.services import Services

_SHOWN = 10


class Workflow(NamedTuple):
    """The workflow of a failed step, as far as the user may see it."""

    name: str
    """The name of its first job."""
    blocked: str
    """The names of the steps that have yet to run, or empty."""


class Failures(NamedTuple):
    """A job's failed runs in the last 24 hours."""

    latest: Run
    runs: int
    since: str


def failures_by_job(failed: Iterable[Run]) -> dict[str, Failures]:
    """Group failed runs by job ID, newest first."""
    groups: dict[str, list[Run]] = {}
    for run in sorted(failed, key=lambda run: (run.nominal_time, run.decided_at), reverse=True):
        groups.setdefault(run.job_id, []).append(run)
    return {
        job_id: Failures(runs[0], len(runs), iso_utc(runs[-1].nominal_time))
        for job_id, runs in groups.items()
    }


class Attention(NamedTuple):
    """One job that needs attention."""

    job: TroubledJob
    run: RunView | None
    """None if retention has deleted the record."""
    failures: Failures | None
    workflow: Workflow | None
    may_start: bool


async def attention(
    services: Services, caller: Caller, failures: Mapping[str, Failures]
) -> list[Attention]:
    """Return the newest jobs that need attention. `failures` is keyed by job ID."""
    found = []
    outcomes: dict[str, WorkflowOutcome] = {}
    async for job in paced(services.cluster.failing_jobs.of(caller)[:_SHOWN]):
        try:
            run = run_view(services.runs.row(services.replica.state, caller, job.run))
        except NotFound:
            found.append(Attention(job, None, None, None, may_start=False))
            continue
        may_start = services.runs.may_start(caller, job.job_id)
        workflow = _workflow(services, caller, run, outcomes)
        found.append(Attention(job, run, failures.get(job.job_id), workflow, may_start))
    return found


def _workflow(
    services: Services, caller: Caller, run: RunView, outcomes: dict[str, WorkflowOutcome]
) -> Workflow | None:
    """Return the run's workflow. `outcomes` caches the workflow runs, by id."""
    state = services.replica.state
    job = state.jobs.get(run.job_id)
    if not (run.upstream or (job and state.jobs_after(job.name))):
        return None
    if run.flow not in outcomes:
        outcomes[run.flow] = services.flows.workflow(run.id)
    steps = outcomes[run.flow].steps
    seen = [step for step in steps if sees_job_id(state, caller, step.job_id)]
    if len(seen) < 2:
        return None
    blocked = (step.job for step in seen if step.job_id != run.job_id and _is_blocked(step))
    return Workflow(seen[0].job, join_names(blocked))


def _is_blocked(step: StepOutcome) -> bool:
    if step.group is None:
        return step.result != "not_needed"
    return step.group.run.reason is Reason.DEPENDENCY_FAILED
