# Replicated state: CONTRIBUTING.md says how to change it.
"""Joins: jobs with `after_mode` all, which start once per workflow run after all their upstream jobs.

The table `flows` remembers the results that a join waits for.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from datetime import UTC, datetime
from typing import Final, NamedTuple

import msgspec

from croncord.domain.model import Job
from croncord.domain.runs.record import (
    FanOutData,
    Inherited,
    Run,
    StepEnd,
    UpstreamResult,
    WorkflowState,
    newest_in_slots,
    slots_overlap,
)
from croncord.domain.runs.status import (
    RESULTS_WORST_FIRST,
    WITHOUT_WORK,
    Result,
    conditions,
    meets_condition,
)
from croncord.state.command import Command
from croncord.state.groups.fan_out_data import combined, fan_out_data_of
from croncord.state.state import ClusterState, FeatureTable
from croncord.state.workflows.dependents import (
    decide_step,
    downstream_result,
    new_step,
    omitted,
    step_run_id,
    unneeded_after,
)
from croncord.state.workflows.inheritance import lane_after, merged, passed_on, with_work

FLOWS_KEPT = 10_000
"""Beyond this, the oldest inactive workflow run is evicted. A resume restores it."""
_LANES_MAX: Final = 100
"""Paths can multiply with each step. Results in further lanes stay until newer ones replace them."""
UNMERGED_ENDS = FeatureTable("unmerged_ends", dict[str, UpstreamResult])
"""By workflow run and number, one node's result by job ID. Merging each would cost as much as all."""
_EARLIEST: Final = datetime.min.replace(tzinfo=UTC)


def joins_after(state: ClusterState, job: Job) -> list[Job]:
    """Return the joins that depend directly on a job."""
    return [each for each in state.jobs_after(job.name) if each.spec.after_mode == "all"]


def note_end(state: ClusterState, ended: Run) -> list[str]:
    """Record a run's result for its joins. Return the IDs of the joins that may be ready."""
    upstream = state.jobs.get(ended.job_id)
    if ended.flow_id not in state.flows and not (upstream and state.jobs_after(upstream.name)):
        return []
    flow = state.flows.get(ended.flow_id, WorkflowState())
    joins = joins_after(state, upstream) if upstream and ended.fire_dependents else []
    if joins:
        remember(state, ended.flow_id, _with_result(state, flow, ended))
    if not state.runs_of_flow(ended.flow_id):
        _merge_ends(state, ended.flow_id)
    flow = state.flows.get(ended.flow_id, flow)
    if unneeded := unneeded_ends(state, flow.ends, ended):
        remember(state, ended.flow_id, msgspec.structs.replace(flow, ends=flow.ends | unneeded))
        joins += [join for job_id in unneeded for join in joins_after(state, state.jobs[job_id])]
    return [*flow.waiting, *(job.id for job in joins)]


def _with_result(state: ClusterState, flow: WorkflowState, ended: Run) -> WorkflowState:
    before = flow.ends.get(ended.job_id)
    if before is not None and ended.shard_count > 1:
        key = f"{ended.flow_id}/{flow.unmerged}"
        UNMERGED_ENDS.of(state)[key] = {ended.job_id: with_end(None, [ended])}
        return msgspec.structs.replace(flow, unmerged=flow.unmerged + 1)
    end = with_end(before, [ended])
    return msgspec.structs.replace(flow, ends={**flow.ends, ended.job_id: end})


def _merge_ends(state: ClusterState, flow_id: str) -> None:
    flow = state.flows.get(flow_id)
    if flow is None or not flow.unmerged:
        return
    by_job: dict[str, list[UpstreamResult]] = {}
    for number in range(flow.unmerged):
        for job_id, end in UNMERGED_ENDS.of(state).pop(f"{flow_id}/{number}").items():
            by_job.setdefault(job_id, []).append(end)
    ends = dict(flow.ends)
    for job_id, found in by_job.items():
        steps = [step for end in found for step in end.steps]
        ends[job_id] = _with_steps(ends.get(job_id), steps, [end.inherited for end in found])
    state.flows[flow_id] = msgspec.structs.replace(flow, ends=ends, unmerged=0)


def unneeded_ends(
    state: ClusterState, ends: Mapping[str, UpstreamResult], ended: Run
) -> dict[str, UpstreamResult]:
    """Return the results for joins of the steps that get no run because this one had nothing to do."""
    found = {}
    backfill = ended.inherited.backfill
    for job, lane in unneeded_after(state, ended):
        if joins_after(state, job):
            step = msgspec.structs.replace(
                _step_end(ended), slot=lane, result="not_needed", handover=None
            )
            found[job.id] = _with_steps(
                ends.get(job.id), [step], [Inherited(generation=step.generation, backfill=backfill)]
            )
    return found


def with_end(before: UpstreamResult | None, runs: Sequence[Run]) -> UpstreamResult:
    """Return the results of a job after one or more of its runs have ended."""
    inherited = [
        msgspec.structs.replace(run.inherited, follows_work=run.needs_cleanup) for run in runs
    ]
    return _with_steps(before, [*map(_step_end, runs)], inherited)


def _step_end(run: Run) -> StepEnd:
    return StepEnd(
        run=run.id,
        slot=run.slot,
        result="node_left" if run.node_left else downstream_result(run),
        generation=run.inherited.generation,
        decided_at=run.decided_at,
        handover=fan_out_data_of(run),
    )


def _with_steps(
    before: UpstreamResult | None, ended: Sequence[StepEnd], inherited: Sequence[Inherited]
) -> UpstreamResult:
    steps = {step.run: step for step in before.steps or _steps(before)} if before else {}
    steps |= {step.run: step for step in ended}
    ordered = sorted(steps.values(), key=lambda it: (it.generation, it.decided_at or _EARLIEST))
    earlier = [before.inherited] if before else []
    return UpstreamResult(
        run=ended[-1].run,
        steps=tuple(newest_in_slots(ordered, lambda step: step.slot)),
        inherited=merged([*earlier, *inherited]),
    )


def _steps(end: UpstreamResult) -> Sequence[StepEnd]:
    """Return the results that count, in either stored form."""
    if end.steps:
        # If `install` succeeded on `web1`, it does not matter that `web2` left or was not needed.
        present = [step for step in end.steps if step.result != "node_left"]
        needed = [step for step in present if step.result not in ("not_needed", "empty")]
        return needed or present or end.steps
    # A converted result can have only the last run and the failures.
    failed = [
        StepEnd(run=run, slot=f"/{target}" if target else "", result="failure")
        for target, run in end.failed.items()
    ]
    return failed or [StepEnd(run=end.run, result="success")]


def remember(state: ClusterState, flow_id: str, flow: WorkflowState) -> None:
    """Store a workflow run's entry as the newest one."""
    state.flows.pop(flow_id, None)
    state.flows[flow_id] = flow
    while len(state.flows) > FLOWS_KEPT:
        inactive = (it for it in state.flows if not state.runs_of_flow(it))
        oldest = next((it for it in inactive if it != flow_id), None)
        if oldest is None:
            return
        _merge_ends(state, oldest)
        del state.flows[oldest]


class _Branch(NamedTuple):
    """What one upstream job of a join has done in a workflow run."""

    job: Job
    end: UpstreamResult
    steps: Sequence[StepEnd]
    """The results that count: one for each lane, node or item."""
    result: Result
    """The worst of them."""


def _branch(job: Job, end: UpstreamResult) -> _Branch:
    steps = _steps(end)
    return _Branch(job, end, steps, _worst(steps))


def rows_of_join(state: ClusterState, job_id: str, ended: Run, command: Command) -> Iterable[Run]:
    """Return the run records of a join, if this end was the last one that it waited for."""
    job = state.jobs.get(job_id)
    flow = state.flows.get(ended.flow_id)
    if job is None or flow is None or not _is_undecided_join(job, flow):
        return []
    upstream = _upstream_jobs(state, job)
    if not upstream or any(each.id not in flow.ends for each in upstream):
        return []
    if _is_active(state, upstream, ended.flow_id):
        _mark_waiting(state, job, ended.flow_id)
        return []
    _merge_ends(state, ended.flow_id)
    ends = state.flows[ended.flow_id].ends
    branches = [_branch(each, ends[each.id]) for each in upstream]
    if any(it.result == "skipped" for it in branches):  # until the skipped step is resumed
        return []
    _mark_decided(state, job, ended.flow_id)
    return _decide(state, job, _new_join(state, job, ended, command, branches), branches)


def _is_undecided_join(job: Job, flow: WorkflowState) -> bool:
    """Whether the job is a join that can still start in this workflow run."""
    return job.spec.after_mode == "all" and job.id not in flow.decided and not job.rights.suspended


def _upstream_jobs(state: ClusterState, job: Job) -> list[Job]:
    return [each for name in conditions(job) if (each := state.job_named(name)) is not None]


def _mark_waiting(state: ClusterState, job: Job, flow_id: str) -> None:
    """Let `note_end` return the join after each further run of the workflow run."""
    flow = state.flows[flow_id]
    if job.id not in flow.waiting:
        state.flows[flow_id] = msgspec.structs.replace(flow, waiting=(*flow.waiting, job.id))


def _mark_decided(state: ClusterState, job: Job, flow_id: str) -> None:
    flow = state.flows[flow_id]
    decided = (*flow.decided, job.id)
    waiting = tuple(it for it in flow.waiting if it != job.id)
    state.flows[flow_id] = msgspec.structs.replace(flow, decided=decided, waiting=waiting)


def _new_join(
    state: ClusterState, job: Job, ended: Run, command: Command, branches: Sequence[_Branch]
) -> Run:
    """Return the join's pending run, with what it inherits from all of its branches."""
    inherited = merged(passed_on(it.end.inherited, it.job, job) for it in branches)
    inherited = with_work(inherited, has_work=_has_work(branches))
    row = new_step(job, ended, command, inherited)
    # After a late result, the usual ID may be taken: the job got a record for the loss if it was
    # not yet a join at that time. `reconnected` alone misses a group, because the run that stands
    # for it need not be the member that reported late.
    if ended.reconnected or state.run(row.id):
        late_id = step_run_id(job.id, ended.nominal_time, f"{ended.id}/late")
        row = msgspec.structs.replace(row, id=late_id)
    needed = [it for it in branches if it.result != "not_needed"]
    return _with_joined(row, needed or branches)


def _has_work(branches: Iterable[_Branch]) -> bool:
    """Whether a branch did work or failed."""
    return any(it.result not in WITHOUT_WORK for it in branches)


def _decide(state: ClusterState, job: Job, row: Run, branches: Sequence[_Branch]) -> list[Run]:
    """Start a join, skip it after a failure, or omit it because there is nothing to do.

    If one branch had nothing to do and another failed, the reason is `dependency_failed`.
    """
    wanted = conditions(job)
    unmet = [it for it in branches if not _meets(wanted[it.job.name], it.result)]
    if any("success" not in wanted[it.job.name] for it in unmet):
        return []  # a failure handler whose job did not fail
    failed = [it for it in unmet if it.result == "failure"]
    if failed:
        row = _with_cause(row, failed[-1])
    elif _is_unneeded(row, branches, unmet):
        return [omitted(row, is_empty=False)]
    elif unmet and not _has_work(branches):
        # Only empty lists are left. They meet `success`, provided that another branch had work.
        return [omitted(row, is_empty=True)]
    passed = {it.job.name: _fan_out_data(it) for it in branches}
    row = msgspec.structs.replace(row, upstream_members=combined(passed.values()).members)
    return decide_step(state, job, row, passed.get(job.spec.for_each.from_job), starts=not failed)


def _meets(wanted: Collection[str], result: Result) -> bool:
    """Whether a branch meets the join's condition. Even an unneeded step meets `always`."""
    return "always" in wanted or meets_condition(wanted, result)


def _is_unneeded(row: Run, branches: Iterable[_Branch], unmet: Iterable[_Branch]) -> bool:
    """Whether a join without a failed branch does not start, because there was nothing to do."""
    if any(it.result != "empty" for it in unmet):  # it needs the success of a step without work
        return True
    # A cleanup with `always` starts only if a branch ran, or an earlier step did work.
    return all(it.result == "not_needed" for it in branches) and not row.inherited.follows_work


def _with_cause(row: Run, failed: _Branch) -> Run:
    """Name the run because of which the join is skipped."""
    cause = next(step.run for step in failed.steps if step.result == "failure")
    detail = f"run {cause} of {failed.job.name} did not succeed"
    return msgspec.structs.replace(row, upstream=cause, detail=detail)


def _fan_out_data(branch: _Branch) -> FanOutData:
    return combined(it.handover for it in sorted(branch.steps, key=lambda it: it.slot))


def _worst(steps: Iterable[StepEnd]) -> Result:
    results = {step.result for step in steps}
    return next((result for result in RESULTS_WORST_FIRST if result in results), "skipped")


def _is_active(state: ClusterState, upstream: Collection[Job], flow_id: str) -> bool:
    """Whether one of these jobs has an active run in the workflow run, or can still get one."""
    seen = {job.id for job in upstream}
    todo = [*upstream]
    # Stop at the first match, without reading all nodes' runs.
    if any(run.job_id in seen for run in state.runs_of_flow(flow_id)):
        return True
    active = {run.job_id for run in state.runs_of_flow(flow_id)}
    while active and todo:
        job = todo.pop()
        if job.id in active:
            return True
        for found in _upstream_jobs(state, job):
            if found.id not in seen:
                seen.add(found.id)
                todo.append(found)
    return False


def _with_joined(row: Run, branches: Iterable[_Branch]) -> Run:
    """Record the runs that the join follows. Its `upstream` becomes one of them."""
    joined = tuple(run_id for it in branches for run_id in _run_ids(it))
    is_direct = row.upstream in joined
    return msgspec.structs.replace(
        row, joined=joined, upstream=row.upstream if is_direct else joined[-1]
    )


def _run_ids(branch: _Branch) -> list[str]:
    if not branch.end.steps:  # a converted result
        return [branch.end.run]
    return [it.run for it in sorted(branch.steps, key=lambda it: it.slot)]


def reopen(state: ClusterState, job: Job, run: Run) -> None:
    """Reset the joins downstream of a repeated run, dropping the results that followed it."""
    _merge_ends(state, run.flow_id)
    flow = state.flows.get(run.flow_id)
    if flow is None:
        return
    following = _lanes_after(state, job, run.slot)
    ends: dict[str, UpstreamResult] = {}
    for job_id, end in flow.ends.items():
        if job_id not in following:
            ends[job_id] = end
        elif steps := tuple(it for it in end.steps if not _is_in(it.slot, following[job_id])):
            ends[job_id] = msgspec.structs.replace(end, steps=steps)
    decided = tuple(job_id for job_id in flow.decided if job_id not in following)
    state.flows[run.flow_id] = msgspec.structs.replace(flow, ends=ends, decided=decided)


def restore_ends(
    state: ClusterState, flow_id: str, earlier: Mapping[str, UpstreamResult], void: Collection[str]
) -> None:
    """Put earlier results back where the `void` runs have replaced them. Newer results stay."""
    _merge_ends(state, flow_id)
    flow = state.flows[flow_id]
    ends = dict(flow.ends)
    for job_id, end in earlier.items():
        known = ends.get(job_id, end)
        kept = [it for it in known.steps if it.run not in void]
        ends[job_id] = _with_steps(end, kept, [known.inherited]) if kept else end
    state.flows[flow_id] = msgspec.structs.replace(flow, ends=ends)


def detach_superseded(state: ClusterState, job: Job, run: Run) -> list[Run]:
    """Stop active runs downstream of a repeated run from starting more steps. Return them."""
    following = _lanes_after(state, job, run.slot)
    superseded = [
        msgspec.structs.replace(other, fire_dependents=False)
        for other in state.in_order(state.runs_of_flow(run.flow_id))
        if other.job_id in following and _is_in(other.slot, following[other.job_id])
    ]
    for other in superseded:
        state.put_run(other)
    return superseded


def is_being_repeated(state: ClusterState, run: Run) -> bool:
    """Whether an active run repeats the same step as this new run, or will lead to that step."""
    active = state.runs_of_flow(run.flow_id)
    if any(it.job_id == run.job_id and slots_overlap(it.slot, run.slot) for it in active):
        return True
    for job_id, slot in {(it.job_id, it.slot) for it in active if it.fire_dependents}:
        job = state.jobs.get(job_id)
        lanes = _lanes_after(state, job, slot).get(run.job_id) if job else None
        if lanes and _is_in(run.slot, lanes):
            return True
    return False


def _lanes_after(state: ClusterState, job: Job, slot: str) -> dict[str, set[str]]:
    """Return the ids of all downstream jobs, each with the lanes that a run in this slot leads to."""
    found: dict[str, set[str]] = {}
    todo = [(job, slot)]
    while todo:
        upstream, slot = todo.pop()
        for each in state.jobs_after(upstream.name):
            lane = "" if each.spec.after_mode == "all" else lane_after(upstream.id, slot)
            lanes = found.setdefault(each.id, set())
            if lane not in lanes and len(lanes) < _LANES_MAX:
                lanes.add(lane)
                todo.append((each, lane))
    return found


def _is_in(slot: str, lanes: Collection[str]) -> bool:
    has_no_lane = not slot.partition("/")[0]  # a join, or an old record
    return has_no_lane or any(slots_overlap(slot, lane) for lane in lanes)
