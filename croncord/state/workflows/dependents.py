# Replicated state: CONTRIBUTING.md says how to change it.
"""Workflow dependencies: downstream runs and cycle detection.

With `after_mode` any, each entry of `after` is a separate trigger; `croncord.state.workflows.joins` handles
`all`. Downstream runs are created by the command that records the upstream result, with IDs derived
from the upstream run's, so a failover can neither lose nor duplicate one.
"""

from collections.abc import Iterator
from datetime import datetime

import msgspec

from croncord.domain.capabilities import NO_CAPABILITIES
from croncord.domain.jobs.eligibility import accepts
from croncord.domain.model import Job, JobSpec
from croncord.domain.runs.lifecycle import Reason, RunState, Trigger
from croncord.domain.runs.placement import matches
from croncord.domain.runs.record import FanOutData, Inherited, Run, Variant, run_id
from croncord.domain.runs.status import WITHOUT_WORK, Result, conditions, meets_condition, status
from croncord.state.command import Command
from croncord.state.groups.fan_out_data import combined, fan_out_data_of
from croncord.state.runs.starting import admit, new_run, skipped
from croncord.state.state import ClusterState
from croncord.state.workflows.inheritance import lane_after, passed_on, with_inheritance, with_work


def rows_after(state: ClusterState, ended: Run, command: Command) -> Iterator[Run]:
    """Yield the queued and skipped runs that a finished run creates. The caller stores them.

    A run that a rule skipped starts nothing, unless it was skipped because its own upstream job
    failed.
    """
    upstream = state.jobs.get(ended.job_id)
    if upstream is None or not ended.fire_dependents or _result_for_steps(ended) == "skipped":
        return
    for job in state.jobs_after(upstream.name):
        if job.spec.after_mode != "all":
            yield from _rows_of_step(state, upstream, job, ended, command)


def _result_for_steps(ended: Run) -> Result:
    if ended.node_left:
        # Its ephemeral worker left. This selects the steps that `_rows_of_step` then skips.
        return "success"
    return downstream_result(ended)


def _rows_of_step(
    state: ClusterState, upstream: Job, job: Job, ended: Run, command: Command
) -> list[Run]:
    """Return the run records of one step after a finished run of its upstream job."""
    wanted = conditions(job)[upstream.name]
    result = _result_for_steps(ended)
    starts = meets_condition(wanted, result, is_cleanup_due=ended.needs_cleanup)
    is_unneeded = _is_unneeded(wanted, result, is_cleanup_due=ended.needs_cleanup)
    if not (starts or is_unneeded or "success" in wanted):
        return []  # a failure handler whose job did not fail
    row = _step_after(state, upstream, job, ended, command)
    if is_unneeded:
        if not _needs_omitted_record(state, job, row, ended):
            return []
        return [omitted(row, is_empty=result == "empty")]
    if ended.node_left:  # only a step that would have continued on that worker gets a record
        return [skipped(row, Reason.NODE_LEFT)] if row.target else []
    has_list = job.spec.for_each.from_job == upstream.name
    listed = combined([fan_out_data_of(ended)]) if has_list else None
    return decide_step(state, job, row, listed, starts=starts)


def _step_after(state: ClusterState, upstream: Job, job: Job, ended: Run, command: Command) -> Run:
    """Return the step's pending run, with what it inherits and, if it must stay there, its node."""
    inherited = msgspec.structs.replace(
        passed_on(ended.inherited, upstream, job), lane=lane_after(ended.job_id, ended.slot)
    )
    has_work = ended.needs_cleanup or _result_for_steps(ended) not in WITHOUT_WORK
    row = new_step(job, ended, command, with_work(inherited, has_work=has_work))
    row = msgspec.structs.replace(
        row, detail=f"run {ended.id} of {ended.job} ended as {ended.state}"
    )
    if not ended.target or not _stays_on_node(state, upstream, job):
        return row
    return msgspec.structs.replace(
        row, target=ended.target, shard_index=ended.shard_index, shard_count=ended.shard_count
    )


def _stays_on_node(state: ClusterState, upstream: Job, job: Job) -> bool:
    """Whether each node continues by itself, as with `restart` after `install` on all web servers."""
    if conditions(job)[upstream.name] == {"failure"}:  # a rollback concerns all nodes
        return False
    return _has_same_nodes(state, upstream, job)


def _needs_omitted_record(state: ClusterState, job: Job, row: Run, ended: Run) -> bool:
    """Whether a step that is not needed gets a record. Idle runs must not fill the run history."""
    if row.target:  # without one, the step's other nodes would look incomplete
        return True
    return ended.needs_cleanup and _is_awaited(state, job)  # a later step may start from it


def omitted(row: Run, *, is_empty: bool) -> Run:
    """Return the record of a step that does not start, because there was nothing to do."""
    variant: Variant = "empty_list" if is_empty else ""
    return msgspec.structs.replace(skipped(row, Reason.NOTHING_TO_DO), variant=variant)


def _is_awaited(state: ClusterState, first: Job) -> bool:
    """Whether a join or an `always` step follows a step, directly or through omitted steps."""
    seen = {first.id}
    todo = [first]
    while todo:
        upstream = todo.pop()
        for job in state.jobs_after(upstream.name):
            wanted = conditions(job)[upstream.name]
            if job.spec.after_mode == "all" or "always" in wanted:
                return True
            if "success" in wanted and job.id not in seen:
                seen.add(job.id)
                todo.append(job)
    return False


def _is_unneeded(wanted: set[str], result: Result, *, is_cleanup_due: bool = False) -> bool:
    """Whether a step that a success would start does not start, because there was nothing to do."""
    starts = meets_condition(wanted, result, is_cleanup_due=is_cleanup_due)
    return result in WITHOUT_WORK and wanted != {"failure"} and not starts


def unneeded_after(state: ClusterState, ended: Run) -> Iterator[tuple[Job, str]]:
    """Yield the steps up to the next joins that are omitted without a record, with their lanes."""
    first = state.jobs.get(ended.job_id)
    if first is None or not ended.fire_dependents or not ended.had_no_work or ended.needs_cleanup:
        return
    seen: set[str] = set()
    todo = [(first, ended.slot, status(ended).dependents)]
    while todo:
        upstream, slot, result = todo.pop()
        lane = lane_after(upstream.id, slot)
        for job in state.jobs_after(upstream.name):
            is_new = job.id not in seen and job.spec.after_mode != "all"
            if is_new and _is_unneeded(conditions(job)[upstream.name], result):
                seen.add(job.id)
                todo.append((job, lane, "not_needed"))
                yield job, lane


def downstream_result(ended: Run) -> Result:
    """Return a run's result for downstream jobs.

    Canceling a backfill starts no failure handlers.
    """
    is_unstarted = ended.claimed_at is None and not ended.attempts
    is_canceled = ended.inherited.is_backfill and ended.state is RunState.KILLED and is_unstarted
    return "skipped" if is_canceled else status(ended).dependents


def _has_same_nodes(state: ClusterState, upstream: Job, job: Job) -> bool:
    """Whether both are every-node jobs for the same nodes, so that each node continues by itself."""
    first = upstream.spec.target
    second = job.spec.target
    is_same = first.labels == second.labels and set(first.nodes) == set(second.nodes)
    if not (first.every_node and second.every_node and is_same) or job.spec.has_groups:
        return False
    # Capabilities do not count, or one unconfigured node would make each run start all nodes' steps.
    return all(
        accepts(node, upstream.trusted_tags, NO_CAPABILITIES)
        == accepts(node, job.trusted_tags, NO_CAPABILITIES)
        for node in state.nodes.index.reserved
        if matches(first, node)
    )


def step_run_id(job_id: str, nominal_time: datetime, ended_id: str) -> str:
    return run_id(job_id, nominal_time, f"after:{ended_id}")


def new_step(job: Job, ended: Run, command: Command, inherited: Inherited) -> Run:
    """Return a pending run of a job downstream of a finished run."""
    row = msgspec.structs.replace(
        new_run(
            job,
            command,
            run_id=step_run_id(job.id, ended.nominal_time, ended.id),
            nominal_time=ended.nominal_time,
            trigger=Trigger.AFTER,
        ),
        decided_by="",
        upstream=ended.id,
        upstream_members=ended.messages.members,
        business_date=ended.business_date,
        is_date_given=ended.is_date_given,
        flow=ended.flow_id,
    )
    return with_inheritance(job, row, inherited)


def decide_step(
    state: ClusterState, job: Job, row: Run, listed: FanOutData | None, *, starts: bool
) -> list[Run]:
    """Return the run records of a step whose upstream jobs have finished."""
    if not starts:
        return [skipped(row, Reason.DEPENDENCY_FAILED)]
    request = row.inherited.request
    return admit(state, job, row, request.by if request else "", listed)


def circle(state: ClusterState, job_id: str, spec: JobSpec, former: str = "") -> list[str]:
    """Return the names of a cycle that saving the spec would close, empty if there is none.

    `former` is the job's name so far, if the jobs that depend on it follow a rename.
    """
    if not _may_close_cycle(state, job_id, spec, former):
        return []
    came_from: dict[str, str] = {}
    todo = [spec.name]
    while todo:
        name = todo.pop()
        found = state.job_named(name)
        after = spec.upstream_jobs if name == spec.name else _after(found, job_id)
        for upstream in after:
            if upstream in (spec.name, former):
                path = [name]
                while path[-1] != spec.name:
                    path.append(came_from[path[-1]])
                return [*reversed(path), spec.name]
            if upstream not in came_from:
                came_from[upstream] = name
                todo.append(upstream)
    return []


def _may_close_cycle(state: ClusterState, job_id: str, spec: JobSpec, former: str) -> bool:
    """Rule out the usual cases without a search, so that saving a chain of jobs takes linear time."""
    upstream = set(spec.upstream_jobs)
    old = state.jobs.get(job_id)
    if old is not None and old.name == spec.name:
        upstream -= set(old.spec.upstream_jobs)
    names = (spec.name, former)
    return bool(upstream) and any(
        name in upstream or state.downstream_jobs(name, with_suspended=True) for name in names
    )


def _after(job: Job | None, replaced: str) -> list[str]:
    return [] if job is None or job.id == replaced else job.spec.upstream_jobs
