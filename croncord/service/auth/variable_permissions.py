"""Permission checks for the variables and parameters that a caller passes to a run.

A variable can be code (`BASH_ENV`, `LD_PRELOAD`) or send a secret elsewhere (`DB_HOST`). A caller who
could not save the job's script therefore sets only the job's parameters.
"""

from collections.abc import Iterable, Iterator, Mapping

from croncord.domain.auth.user_rights import UserRight
from croncord.domain.jobs.unsafe_variables import accepts_code, can_run_code, editors_variables
from croncord.domain.model import Job, JobSpec, join_names
from croncord.domain.repository_webhook import EVENT_VARIABLES
from croncord.domain.runs.record import Run
from croncord.errors import Conflict, Forbidden
from croncord.service.auth.job_permissions import denied_reservation, exposed_nodes
from croncord.service.auth.rbac import Caller
from croncord.service.state_client import StateClient
from croncord.state.auth.accounts import ungranted_variables
from croncord.state.state import ClusterState


def may_set_variables(cluster: StateClient, caller: Caller, spec: JobSpec) -> bool:
    """Whether the caller may give a run variables that are not parameters of the job."""
    if not caller.is_granted_user(spec) or denied_reservation(cluster.state, caller, spec):
        return False
    # An exposed node would refuse the run.
    return caller.user_right(spec) is UserRight.PRIVILEGED or not exposed_nodes(cluster, spec)


def require_variables(
    cluster: StateClient,
    caller: Caller,
    job: Job,
    environment: Mapping[str, str],
    *parameters: Mapping[str, object] | None,
) -> None:
    """Raise Forbidden for variables and parameters that only an editor of the job may set.

    `parameters` hold values or files.
    """
    spec = job.spec
    declared = {parameter.name for parameter in spec.parameters}
    given = [item for each in parameters if each for item in each.items()]
    # Unknown parameters are left to validation, which lists the known ones.
    values = [*environment.items(), *(item for item in given if item[0] in declared)]
    if not values or may_set_variables(cluster, caller, spec):
        return
    denied = editors_variables(spec, values)
    if code := [name for name in denied if can_run_code(name)]:
        raise Forbidden(
            f"cannot set {join_names(code)}: such a variable can run other code, and {caller.name} "
            f"is not allowed to define what {job.name!r} runs",
            hint="Ask an editor of the job to declare it as a parameter with choices or a pattern.",
        )
    if denied:
        raise Forbidden(
            f"cannot set {join_names(denied)}: {caller.name} can set only the parameters of "
            f"{job.name!r}",
            hint="Ask an editor of the job to declare each as a parameter, with its value in "
            "`environment`, if any, as the default. See /docs/jobs/parameters in the manual.",
        )


def require_repeatable(
    cluster: StateClient,
    caller: Caller,
    job: Job,
    run: Run,
    environment: Mapping[str, str],
    *parameters: Mapping[str, object] | None,
) -> None:
    """Apply `require_variables` to a repetition, which may keep its run's repository event."""
    event = {name: run.environment.get(name) for name in EVENT_VARIABLES}
    chosen = {name: value for name, value in environment.items() if event.get(name) != value}
    require_variables(cluster, caller, job, chosen, *parameters)


def require_same_user(state: ClusterState, job: Job, run: Run) -> None:
    """Raise Conflict if repeating the run would give its requester's variables another Unix user."""
    own = state.job_version(job.id, run.job_version)
    if own is not None and own.spec.user == job.spec.user:
        return
    names = ungranted_variables(state, run, job.spec)
    if own is None:  # an editor can push the version, and so its user, out of the history
        names = [it for it in names if can_run_code(it)]
    if names:
        raise Conflict(
            f"cannot repeat run {run.id} with the variable {join_names(names)} from "
            f"{run.by or 'an earlier version'}, because it was not set for the job's current user",
            hint=f"Review the values with `croncord run show {run.id}`, and start a new run with "
            "`croncord job run --env`.",
        )


def require_inheritable(
    cluster: StateClient, caller: Caller, job: Job, values: Iterable[tuple[str, object]]
) -> None:
    """Raise Forbidden for values of a run that would be code in a later step of its workflow.

    Steps inherit values by name, also across teams and through steps that do not declare them.
    Call `require_variables` first.
    """
    code = [(name, value) for name, value in values if can_run_code(name)]
    if not code:
        return
    for step in _later_steps(cluster.state, job):
        if _has_same_editors(step.spec, job.spec) or may_set_variables(cluster, caller, step.spec):
            continue
        defaults = {it.name: it.default_value for it in filter(accepts_code, step.spec.parameters)}
        if denied := {name for name, it in code if name in defaults and it != defaults[name]}:
            # The step may be hidden from the caller, so the message does not name it.
            raise Forbidden(
                f"cannot set {join_names(denied)}: a later step of the workflow inherits the "
                f"value, such a variable can run other code, and {caller.name} is not allowed to "
                "define what that step runs",
                hint="Start the job without its downstream jobs, or ask an editor of that step to "
                "restrict the parameter with choices or a pattern.",
            )


def require_scheduled_values(cluster: StateClient, caller: Caller, spec: JobSpec, old: Job) -> None:
    """Apply `require_inheritable` to the new values that a job's schedules pass on."""
    added = _scheduled_values(spec) - _scheduled_values(old.spec)
    require_inheritable(cluster, caller, old, added)


def _scheduled_values(spec: JobSpec) -> set[tuple[str, str]]:
    return {(it.name, value) for it in spec.parameters for value in it.by_schedule.values()}


def _later_steps(state: ClusterState, first: Job) -> Iterator[Job]:
    seen = {first.id}
    todo = [first]
    while todo:
        for job in state.jobs_after(todo.pop().name):
            if job.id not in seen:
                seen.add(job.id)
                todo.append(job)
                yield job


def _has_same_editors(first: JobSpec, second: JobSpec) -> bool:
    """Whether no grant can tell the jobs apart, so that a value that one offers is safe for both."""
    return (
        set(first.tags) == set(second.tags)
        and first.user == second.user
        and first.target.labels == second.target.labels
    )
