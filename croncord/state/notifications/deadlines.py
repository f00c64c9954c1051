# Replicated state: CONTRIBUTING.md says how to change it.
"""Tracks which jobs with a deadline lack a success, including those whose run was never created.

A run that ends without success leaves an `Unmet` entry for its job and for the jobs downstream of it.
The leader turns due times into deadlines, because that needs time zones: see `croncord.features.notifications.alerts.sla`.
"""

from collections.abc import Callable, Iterator
from typing import Final

from msgspec.structs import replace

from croncord.domain.jobs.failures import covered_keys, is_for_earlier_date
from croncord.domain.model import Job
from croncord.domain.notifications.alert_rules import is_outdated
from croncord.domain.notifications.model import AlertState, Unmet
from croncord.domain.runs.gates import gates_of
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.placement import overlap_scope
from croncord.domain.runs.record import Run
from croncord.domain.runs.status import FAILURE_STATES, status
from croncord.state.failures.reading import is_idle, work_of_run
from croncord.state.state import ClusterState

UNMET_MAX: Final = 20
"""Entries per job. Beyond it, the oldest ones and the newest one are kept."""
_NO_ALERTS: Final = AlertState()


def unmet_after(state: ClusterState, job: Job, run: Run) -> Iterator[tuple[str, tuple[Unmet, ...]]]:
    """Yield the ID and the new entries of each job whose entries a finished run may change."""
    is_only_node = run.shard_count == 1  # if n1 has nothing to do, n2 may still start the next step
    if run.reason is Reason.NOTHING_TO_DO and run.fire_dependents and is_only_node:
        yield from _excuse_downstream_jobs(state, job, run)
    match status(run).deadline:
        case "met":
            yield job.id, _left_after_success(state, job, run)
        case "waived":  # for example, the job is paused
            yield job.id, tuple(it for it in _entries(state, job) if it.due != run.nominal_time)
        case "unmet" if run.is_later:  # a delayed run that was canceled before its time
            return
        case "unmet" if has_deadline(state, run):
            yield from _add_entries(state, job, run)


def _entries(state: ClusterState, job: Job) -> tuple[Unmet, ...]:
    return state.watches.get(job.id, _NO_ALERTS).unmet


def _excuse_downstream_jobs(
    state: ClusterState, job: Job, run: Run
) -> Iterator[tuple[str, tuple[Unmet, ...]]]:
    """If `extract` has nothing to do, `load` owes no success for that time."""
    cause = (job.id, run.nominal_time)
    for each in required_after(state, job, _is_paused):
        yield each.id, tuple(it for it in _entries(state, each) if (it.job_id, it.due) != cause)


def _left_after_success(state: ClusterState, job: Job, success: Run) -> tuple[Unmet, ...]:
    """Return the job's entries for other nodes, and those whose work the run has not done."""
    scopes = ("", overlap_scope(job.spec.target, success.target))
    return tuple(
        it
        for it in _entries(state, job)
        if it.scope not in scopes or not _meets(state, job, success, it)
    )


def _add_entries(
    state: ClusterState, job: Job, run: Run
) -> Iterator[tuple[str, tuple[Unmet, ...]]]:
    """If `extract` fails, both it and `load` may miss their deadlines."""
    at_risk: list[tuple[Job, str]] = []
    # The run that failed first has covered the jobs further downstream.
    if run.fire_dependents and run.reason is not Reason.DEPENDENCY_FAILED:
        at_risk += [(it, "") for it in required_after(state, job, _is_paused)]
    # A converted state can have reported its missed deadline while it was active.
    was_reported = state.watches.get(job.id, _NO_ALERTS).deadlines.get(run.id)
    if not was_reported:
        at_risk.append((job, overlap_scope(job.spec.target, run.target)))
    for each, scope in at_risk:
        if not each.spec.must_end_by or each.spec.paused:
            continue
        if not has_success(state, each, run, scope):
            yield each.id, _with_entry(_entries(state, each), _unmet(state, each, run, scope))


def _unmet(state: ClusterState, job: Job, cause: Run, scope: str) -> Unmet:
    """Return a job's entry for its own run, or an upstream run, that has not succeeded."""
    entry = Unmet(
        due=cause.nominal_time,
        scope=scope,
        job_id=cause.job_id,
        run_id=cause.id,
        state=str(cause.state),
        reason=str(cause.reason or ""),
    )
    if job.spec.recovery == "any_success":
        return entry
    work = work_of_run(state, job, cause).key if cause.job_id == job.id else ""
    return replace(entry, business_date=cause.business_date, work=work)


def _meets(state: ClusterState, job: Job, success: Run, unmet: Unmet) -> bool:
    """Whether a success has done the work, by the rules that close an open failure."""
    if success.nominal_time <= unmet.due:
        return success.nominal_time == unmet.due
    has_failed = unmet.job_id == job.id and unmet.state in FAILURE_STATES
    if has_failed and is_idle(state, success):
        return False
    if is_for_earlier_date(success, unmet.business_date):
        return False
    return not unmet.work or unmet.work in covered_keys(
        success, work_of_run(state, job, success), job.spec
    )


def has_deadline(state: ClusterState, run: Run) -> bool:
    """Whether deadlines count from the run's due time. They do not after a rerun of an old one."""
    return gates_of(run).deadline and not is_outdated(run, state.recent.lazily(run.job_id))


def has_success(state: ClusterState, job: Job, cause: Run, scope: str = "") -> bool:
    """Whether one of the job's recent runs has done the work that is due with that run."""
    runs = state.recent.get(job.id, ())
    unmet = _unmet(state, job, cause, scope)
    successes = [it for it in runs if it.state is RunState.SUCCEEDED and not it.group]
    successes = [it for it in successes if scope in ("", it.target)]
    # One member's success says nothing about its group.
    members = [it for it in runs if it.group]
    result = state.result_of(job.id).worst if members else None
    if result and result.state is RunState.SUCCEEDED:
        member = next((it for it in members if it.flow_id == result.flow), members[-1])
        successes.append(replace(member, nominal_time=result.nominal_time, target="", item=""))
    return any(_meets(state, job, it, unmet) for it in successes)


def required_after(
    state: ClusterState, origin: Job, is_stopped: Callable[[Job], bool]
) -> list[Job]:
    """Return the jobs that have to run after a job if every step succeeds.

    Failure handlers, the jobs for which `is_stopped` is true, and what needs those are left out.
    """
    reached = {origin.name: origin}
    todo = [origin]
    unconditional: set[str] = set()
    while todo:
        name = todo.pop().name
        for job in state.jobs_after(name):
            upstream = _upstream_on_success(job)
            if job.name in reached or name not in upstream or is_stopped(job):
                continue
            if job.spec.after_mode == "all" and not all(
                entry.job in upstream
                and (entry.job in reached or _runs_always(state, entry.job, unconditional))
                for entry in job.spec.after
            ):
                continue
            reached[job.name] = job
            todo.append(job)
    return [*reached.values()][1:]


def _upstream_on_success(job: Job) -> set[str]:
    return {entry.job for entry in job.spec.after if entry.on != "failure"}


def _runs_always(state: ClusterState, name: str, known: set[str]) -> bool:
    """Check that no failure handler is at or upstream of a job. `known` caches such jobs."""
    seen = {name}
    todo = [name]
    while todo:
        job = state.job_named(todo.pop())
        if job is None:
            return False
        upstream = {entry.job for entry in job.spec.after}
        if upstream != _upstream_on_success(job):
            return False
        todo += upstream - seen - known
        seen |= upstream
    known |= seen
    return True


def _is_paused(job: Job) -> bool:
    return job.spec.paused


def _with_entry(entries: tuple[Unmet, ...], new: Unmet) -> tuple[Unmet, ...]:
    if any((it.due, it.scope) == (new.due, new.scope) for it in entries):
        return entries
    *older, newest = sorted((*entries, new), key=lambda it: it.due)
    return (*older[: UNMET_MAX - 1], newest)
