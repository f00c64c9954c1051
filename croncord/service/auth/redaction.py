"""Redaction of what a caller cannot see from jobs, runs and error messages.

That is other teams' jobs, and the recognized credentials of a job that the caller cannot edit.
"""

import re
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import TypeVar

import msgspec

from croncord.domain.jobs.credentials import masked_job
from croncord.domain.jobs.fan_out import HIDDEN_SOURCE
from croncord.domain.model import Dependency, Job, JobSpec, WaitCondition, join_names
from croncord.domain.runs.lifecycle import Reason
from croncord.domain.runs.record import Run
from croncord.domain.runs.wait import Condition, FailedRun
from croncord.errors import Conflict, FieldError, Invalid
from croncord.protocol.ports import RunHistory
from croncord.service.auth.dependency_permissions import suspended_by_deletion
from croncord.service.auth.rbac import Caller
from croncord.service.auth.visibility import (
    job_of,
    sees,
    sees_all,
    sees_credentials,
    sees_job_id,
)
from croncord.service.problems.masking import masked_run
from croncord.state.state import ClusterState
from croncord.state.workflows.dependents import circle
from croncord.state.workflows.upstream_runs import upstream_ids

_Entry = TypeVar("_Entry", bound=Dependency | WaitCondition)
_HIDDEN = "a job that you cannot access"
_HIDDEN_INPUTS = (
    "inputs from an upstream run are missing. You cannot access that run, or it was deleted. "
    "Ask an admin for details."
)
_RUN = re.compile(r"\brun ([0-9a-v]{24})\b")


def redact_job(state: ClusterState, caller: Caller, job: Job) -> Job:
    """Return a job, or one of its versions, as the caller may see it."""
    seen = without_hidden_upstream(state, caller, job)
    if not is_masked_for(state, caller, job):
        return seen
    spec = masked_job(seen.spec)
    return seen if spec is seen.spec else msgspec.structs.replace(seen, spec=spec)


def is_masked_for(state: ClusterState, caller: Caller, job: Job) -> bool:
    """Whether the caller gets the job without its credentials. The newest version decides for all."""
    return not sees_credentials(caller, job_of(state, job.id) or job)


def without_hidden_upstream(state: ClusterState, caller: Caller, job: Job) -> Job:
    """Return the job without its dependencies on jobs that the caller cannot see.

    An old version may name a deleted job, which is hidden too because its tags are unknown.
    """
    hidden = _hidden_upstream(state, caller, job)
    if not hidden:
        return job
    after = tuple(entry for entry in job.spec.after if entry.job not in hidden)
    wait_for = tuple(entry for entry in job.spec.wait_for if entry.job not in hidden)
    spec = msgspec.structs.replace(
        job.spec.with_item_source(hidden, HIDDEN_SOURCE),
        after=after,
        wait_for=wait_for,
    )
    return msgspec.structs.replace(job, spec=spec)


def with_hidden_upstream(state: ClusterState, caller: Caller, spec: JobSpec, old: Job) -> JobSpec:
    """Return the definition with the dependencies that the caller cannot see, unless suspended."""
    hidden = _hidden_upstream(state, caller, old)

    def merged(given: tuple[_Entry, ...], stored: tuple[_Entry, ...]) -> tuple[_Entry, ...]:
        unseen = [entry for entry in stored if entry.job in hidden]
        entries = (*given, *(entry for entry in unseen if entry not in given))
        dropped = [entry for entry in unseen if entry.job in old.rights.suspended]
        return tuple(entry for entry in entries if entry not in dropped)

    if (source := old.spec.for_each.from_job) and source not in old.rights.suspended:
        spec = spec.with_item_source([HIDDEN_SOURCE], source)
    after = merged(spec.after, old.spec.after)
    wait_for = merged(spec.wait_for, old.spec.wait_for)
    return msgspec.structs.replace(spec, after=after, wait_for=wait_for)


def _hidden_upstream(state: ClusterState, caller: Caller, job: Job) -> set[str]:
    names = () if sees_all(caller) else job.spec.upstream_jobs
    return {name for name in names if not sees(caller, state.job_named(name))}


def redact_wait(state: ClusterState, caller: Caller, run: Run) -> Run:
    """Return the run without the names and runs of the hidden jobs that it waits for."""
    if run.wait is None or sees_all(caller):
        return run
    conditions = tuple(_redact_condition(state, caller, it) for it in run.wait.conditions)
    wait = msgspec.structs.replace(run.wait, conditions=conditions)
    if run.reason is Reason.WAIT_EXPIRED:
        detail = wait.expiry_detail
    else:
        detail = run.detail.replace(run.wait.warning, wait.warning)
    return msgspec.structs.replace(run, wait=wait, detail=detail)


def _redact_condition(state: ClusterState, caller: Caller, condition: Condition) -> Condition:
    failed = condition.failed
    if not condition.file and not sees_job_id(state, caller, condition.job_id):
        return Condition(met_at=condition.met_at, failed=FailedRun() if failed else None)
    if failed and not sees_job_id(state, caller, failed.job_id):
        return msgspec.structs.replace(condition, failed=FailedRun())
    return condition


def redact_run(state: ClusterState, run_history: RunHistory, caller: Caller, run: Run) -> Run:
    """Return a run as the caller may see it."""
    seen = without_hidden_runs(state, run_history, caller, run)
    if sees_credentials(caller, job_of(state, run.job_id)):
        return seen
    # The credentials of hidden upstream runs are masked too.
    shown = masked_run(
        state,
        run_history.get,
        msgspec.structs.replace(seen, upstream=run.upstream, joined=run.joined),
    )
    return msgspec.structs.replace(shown, upstream=seen.upstream, joined=seen.joined)


def without_hidden_runs(
    state: ClusterState, run_history: RunHistory, caller: Caller, run: Run
) -> Run:
    """Return the run without references to hidden upstream runs and lock holders."""
    if sees_all(caller):
        return run
    run = redact_wait(state, caller, run)
    upstream = run.upstream
    detail = run.detail
    if run.reason is Reason.LOCK_HELD:
        detail = redact_text(state, run_history, caller, detail)
    if upstream and not _sees_run(state, run_history, caller, upstream):
        detail = "" if detail.startswith(f"run {upstream} of ") else detail
        upstream = ""
    joined = tuple(each for each in run.joined if _sees_run(state, run_history, caller, each))
    flow = run.flow if run.flow and _sees_run(state, run_history, caller, run.flow) else ""
    visible = msgspec.structs.replace(
        run, upstream=upstream, joined=joined, flow=flow, detail=detail
    )
    has_failed_start = Reason.START_FAILED in (run.reason, *(it.reason for it in run.attempts))
    if not has_failed_start or all(
        _sees_run(state, run_history, caller, it) for it in upstream_ids(run)
    ):
        return visible
    return _without_missing_inputs(visible)


def _without_missing_inputs(run: Run) -> Run:
    """Replace the errors of failed starts that name upstream runs, also in earlier attempts."""

    def hidden(text: str, reason: Reason | None) -> str:
        return _HIDDEN_INPUTS if reason is Reason.START_FAILED and "upstream" in text else text

    attempts = []
    for attempt in run.attempts:
        error = hidden(attempt.details.error, attempt.reason)
        details = msgspec.structs.replace(attempt.details, error=error)
        attempts.append(msgspec.structs.replace(attempt, details=details))
    return msgspec.structs.replace(
        run,
        detail=hidden(run.detail, run.reason),
        error=hidden(run.error, run.reason),
        attempts=tuple(attempts),
    )


def redact_text(state: ClusterState, run_history: RunHistory, caller: Caller, text: str) -> str:
    """Return the text without the IDs of runs that the caller cannot see."""

    def redact(found: re.Match[str]) -> str:
        seen = _sees_run(state, run_history, caller, found[1])
        return found[0] if seen else f"a run of {_HIDDEN}"

    return text if sees_all(caller) else _RUN.sub(redact, text)


def _sees_run(state: ClusterState, run_history: RunHistory, caller: Caller, run_id: str) -> bool:
    run = state.run(run_id) or run_history.get(run_id)
    return run is not None and sees_job_id(state, caller, run.job_id)


@contextmanager
def redacted_errors(
    state: ClusterState, caller: Caller, job_id: str, spec: JobSpec | None = None
) -> Iterator[None]:
    """Redact hidden jobs from the errors of saving a job or, without `spec`, deleting it."""
    old = state.jobs.get(job_id)
    try:
        yield
    except Conflict as error:
        taken = spec is not None and state.job_named(spec.name) not in (None, old)
        after = deletion_blockers(state, caller, old) if old is not None else []
        if type(error) is not Conflict or sees_all(caller) or old is None or taken or not after:
            raise
        raise _dependents_error(caller, old, after) from None
    except Invalid as error:
        fields = [it.field for it in error.errors]
        if sees_all(caller) or spec is None or fields not in (["after"], ["wait_for"]):
            raise
        former = old.name if old is not None else ""
        found = (state.job_named(name) for name in circle(state, job_id, spec, former))
        names = [spec.name if job in (None, old) else _name(caller, job) for job in found]
        if not names:
            raise
        message = f"would create a dependency cycle: {' after '.join(names)}"
        raise Invalid([FieldError(fields[0], message)]) from None


def deletion_blockers(state: ClusterState, caller: Caller, job: Job) -> list[Job]:
    """Return the downstream jobs that prevent the caller from deleting a job."""
    ignored = set(suspended_by_deletion(state, caller, job.id))
    return [it for it in state.downstream_jobs(job.name) if it.id not in ignored]


def _name(caller: Caller, job: Job | None) -> str:
    return job.name if job is not None and sees(caller, job) else _HIDDEN


def _dependents_error(caller: Caller, job: Job, after: Iterable[Job]) -> Conflict:
    """Return the error for deleting or renaming an upstream job; it names only visible jobs."""
    seen = [user.name for user in after if sees(caller, user)]
    if not seen:
        return Conflict(
            f"{_HIDDEN} depends on {job.name!r}", hint="Ask an admin to remove the dependency."
        )
    noun, verb = ("job", "depends") if len(seen) == 1 else ("jobs", "depend")
    return Conflict(
        f"{noun} {join_names(seen)} {verb} on {job.name!r}",
        hint="Edit or delete the downstream jobs first.",
    )
