# Replicated state: CONTRIBUTING.md says how to change it.
"""Releases delayed manual runs when their start time arrives."""

from collections.abc import Iterable

import msgspec

from croncord.domain.feature_level import Rule
from croncord.domain.model import Job, JobSpec, join_names
from croncord.domain.runs.gates import pause_when_due
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.record import Run
from croncord.state.auth.accounts import (
    find_account,
    lost_permission,
    may_set_any_variable,
    ungranted_variables,
)
from croncord.state.command import LeaderCommand
from croncord.state.runs.approval_rules import as_requested, ask_for_approval, needs_approval
from croncord.state.runs.endings import not_launched, store_runs
from croncord.state.runs.starting import fan_out, with_version
from croncord.state.state import ClusterState, Outcome
from croncord.state.waiting.progress import with_wait


class BeginLaterRuns(
    LeaderCommand[tuple[str, ...]], frozen=True, kw_only=True, tag="BeginLaterRuns"
):
    """Release delayed manual runs whose start time has arrived."""

    run_ids: tuple[str, ...]

    def apply(self, state: ClusterState) -> Outcome[tuple[str, ...]]:
        """Process each run as if it were requested now; the value is their IDs."""
        rows = list[Run]()
        begun = []
        for run_id in self.run_ids:
            run = state.open_runs.get(run_id)
            job = state.jobs.get(run.job_id) if run is not None else None
            if run is None or job is None or not run.is_later:
                continue
            begun.append(run_id)
            rows += store_runs(state, _when_due(state, job, run, self), self)
        return Outcome(tuple(begun), rows=tuple(rows))

    def affected_run_ids(self) -> Iterable[str]:
        return self.run_ids


def _when_due(state: ClusterState, job: Job, run: Run, command: BeginLaterRuns) -> list[Run]:
    """Return the run records, active or finished, that a delayed run becomes."""
    must_ask = needs_approval(job, run)
    defined = job if must_ask else _approved_version(state, job, run)
    fresh = _as_of_now(state, defined, run)
    if reason := pause_when_due(run, job, is_cluster_paused=state.paused):
        return [not_launched(fresh, RunState.SKIPPED, reason, command)]
    cause = lost_permission(state, run.by, job, since=run.decided_at, now=command.at)
    if cause := cause or lost_variables(state, defined, run):
        return [not_launched(fresh, RunState.SKIPPED, Reason.PERMISSION_REVOKED, command, cause)]
    if names := _removed_parameters(state, defined, run):
        detail = (
            f"invalid parameters: the job no longer has {', '.join(names)}. "
            "The job changed after the run was requested. Request the run again."
        )
        # A failed run would start the failure handlers, although the request has no approval.
        end = RunState.SKIPPED if must_ask else RunState.FAILED
        return [not_launched(fresh, end, Reason.START_FAILED, command, detail)]
    if must_ask:
        fresh = ask_for_approval(state, job, fresh, run.by, command.at)
    return [_ended_now(each, command) for each in fan_out(state, defined, fresh)]


def _approved_version(state: ClusterState, job: Job, run: Run) -> Job:
    """Return the definition that was approved for the run, or else the current one."""
    if run.approval is None:
        return job
    return state.job_version(job.id, run.job_version) or job


def _as_of_now(state: ClusterState, job: Job, run: Run) -> Run:
    """Return the run with this job definition and the originally requested values."""
    fresh = msgspec.structs.replace(
        with_version(run, job),
        is_later=False,
        environment=job.spec.default_parameter_values() | run.environment,
    )
    has_wait_ended = run.wait is not None and run.wait.end is not None
    if job.version != run.job_version and not has_wait_ended:  # an edit may have changed `wait_for`
        fresh = with_wait(state, job, msgspec.structs.replace(fresh, wait=None))
    if run.inherited.request is None:  # a stored run can lack it
        fresh = as_requested(state, fresh, run.by)
    return fresh


def lost_variables(state: ClusterState, job: Job, run: Run) -> str:
    """Return an error if the requester may no longer set the run's variables; else empty.

    A delayed run is then skipped. This happens if the requester's grant no longer allows the job's
    user and nodes, or if the job now has a user for which the requester could not set them.
    """
    requested = (state.job_version(job.id, run.job_version) or job).spec
    if requested.user != job.spec.user:
        # The values were meant for the user of that version.
        names = ungranted_variables(state, run, job.spec)
    else:
        names = _editors_variables(state, run, requested, job.spec)
    return f"{run.by} is no longer allowed to set {join_names(names)}" if names else ""


def _editors_variables(
    state: ClusterState, run: Run, requested: JobSpec, current: JobSpec
) -> list[str]:
    """Return the run's variables that need an editor, unless its requester still is one."""
    lacks_request = run.inherited.request is None
    if lacks_request or may_set_any_variable(state, find_account(state, run.by), current):
        return []
    names = run.environment.keys() - {it.name for it in requested.parameters}
    # Every caller may keep the event variables, such as `WEBHOOK_BRANCH`, to rerun a push.
    chosen = sorted(it for it in names if not it.startswith("WEBHOOK_"))
    if not state.has(Rule.DECLARED_PARAMETERS):
        return [it for it in chosen if it not in requested.environment]
    return [it for it in chosen if run.environment[it] != requested.environment.get(it)]


def _removed_parameters(state: ClusterState, job: Job, run: Run) -> list[str]:
    """Return the parameters that a run has values for and that were since renamed or removed.

    The node checks all other values, but cannot distinguish these from plain variables.
    """
    requested = state.job_version(job.id, run.job_version) or job
    given = {name for name, value in run.environment.items() if value}
    given |= {secret.name for secret in run.secrets} | set(run.given.names if run.given else ())
    given -= {parameter.name for parameter in job.spec.parameters}
    return [it.name for it in requested.spec.parameters if it.name in given]


def _ended_now(run: Run, command: BeginLaterRuns) -> Run:
    if run.is_open:
        return run
    return msgspec.structs.replace(run, finished_at=command.at, ended_by=command.by)
