# Replicated state: CONTRIBUTING.md says how to change it.
"""New runs that do not come from a schedule, and the gates that they pass when they are created."""

from datetime import datetime
from typing import Never

import msgspec

from croncord.domain.jobs.eligibility import expected_nodes, job_exclusions, may_run
from croncord.domain.model import Job, JobSpec, script_sha256
from croncord.domain.node_model import Node
from croncord.domain.runs.gates import QUEUE_MAX, gates_of, stopping_pause
from croncord.domain.runs.lifecycle import Reason, RunState, Trigger
from croncord.domain.runs.record import FanOutData, Run, run_id
from croncord.state.command import Command
from croncord.state.groups.members import NO_LIST, members_of
from croncord.state.runs.approval_rules import ask_for_approval, needs_approval
from croncord.state.runs.holds import held
from croncord.state.state import ClusterState, Outcome, refuse
from croncord.state.waiting.progress import is_wait_limit_reached, with_wait

LATER_MAX = 100
"""Maximum delayed manual runs per job."""
INPUTS_MAX = 100_000
"""Maximum `upstream_members` in all runs that one trigger creates."""
APPROVALS_MAX = 100
"""Requests of one user, token or webhook that may wait for approval of one job."""


def refuse_start(spec: JobSpec) -> Outcome[Never] | None:
    """Reject any request to run a heartbeat job. Its definition allows no automatic starts."""
    if spec.heartbeat:
        return refuse("heartbeat", f"{spec.name!r} is a heartbeat job, which CronCord cannot run")
    return None


def new_run(
    job: Job, command: Command, *, run_id: str, nominal_time: datetime, trigger: Trigger
) -> Run:
    """Return a queued run without a node."""
    return Run(
        id=run_id,
        job_id=job.id,
        job=job.name,
        job_version=job.version,
        script_sha256=script_sha256(job.spec.script),
        image="" if trigger is Trigger.ELSEWHERE else job.spec.container.image,
        nominal_time=nominal_time,
        due_at=command.at,
        trigger=trigger,
        state=RunState.PENDING,
        environment=job.spec.default_parameter_values(),
        locks=job.spec.locks,
        decided_at=command.at,
        decided_by=command.by,
    )


def with_version(run: Run, job: Job) -> Run:
    """Return a run without a node as one of that job version."""
    if job.spec.heartbeat:  # a lost run can return after the job has given up its script
        return run
    return msgspec.structs.replace(
        run,
        job=job.name,
        job_version=job.version,
        script_sha256=script_sha256(job.spec.script),
        image=job.spec.container.image,
        locks=job.spec.locks,
    )


def as_later(run: Run, at: datetime, environment: dict[str, str]) -> Run:
    """Return the run delayed until `at`, keeping only the explicitly requested values."""
    return msgspec.structs.replace(
        run, nominal_time=at, due_at=at, is_later=True, environment=environment
    )


def is_delayed_limit_reached(state: ClusterState, job: Job) -> bool:
    """Check whether the job has reached its limit of delayed runs."""
    return len(state.later_runs(job.id)) >= LATER_MAX


def is_queue_full(state: ClusterState, job: Job) -> bool:
    """Whether the job can take no more runs."""
    return state.count_runs(job.id) >= QUEUE_MAX


def is_approval_limit_reached(state: ClusterState, job: Job, run: Run, by: str) -> bool:
    """Check whether the run needs approval and its requester has reached `APPROVALS_MAX`.

    The runs of an every-node job count once. A backfill has its own limit.
    """
    if run.inherited.is_backfill or not needs_approval(job, run):
        return False
    waiting = (it for it in state.runs_of_job(job.id) if it.awaits_approval and it.by == by)
    return len({(it.flow_id, it.decided_at) for it in waiting}) >= APPROVALS_MAX


def admit(
    state: ClusterState,
    job: Job,
    run: Run,
    requested_by: str,
    listed: FanOutData | None = None,
    *,
    precedes_pause: bool = False,
) -> list[Run]:
    """Apply pauses, the queue limit and approval to a new run, and return its records.

    The records are active or skipped. The scheduler applies the other gates of
    `croncord.domain.runs.gates` when the run is due to start. `listed` is for `for_each.from`.
    With `precedes_pause`, a pause holds the run like one that was already waiting.
    """
    gates = gates_of(run)
    if pause := stopping_pause(gates, job, is_cluster_paused=state.paused):
        is_held = pause is Reason.CLUSTER_PAUSED and gates.cluster_pause == "holds"
        if not (is_held or precedes_pause):
            return [skipped(run, pause)]
        run = held(run, pause)
    if ended := _without_items(job, run, listed):
        return [ended]
    if is_queue_full(state, job) or is_approval_limit_reached(
        state, job, run, run.by or requested_by
    ):
        return [skipped(run, Reason.QUEUE_FULL)]
    if is_wait_limit_reached(state, job):
        return [skipped(run, Reason.QUEUE_FULL)]
    run = with_wait(state, job, run)
    if needs_approval(job, run):
        run = ask_for_approval(state, job, run, requested_by, run.decided_at)
    return [run] if run.is_later else fan_out(state, job, run, listed)


def fan_out(state: ClusterState, job: Job, run: Run, listed: FanOutData | None = None) -> list[Run]:
    """Return the records that a new run becomes: itself, or one for each item or node."""
    if run.group:  # it repeats a member
        return [run]
    if ended := _without_items(job, run, listed):
        return [ended]
    items = listed.items if listed and job.spec.for_each.from_job else job.spec.for_each.items
    runs = members_of(run, items=items) if items else _for_each_node(state, job, run)
    if runs[0].group and state.count_runs(job.id) + len(runs) > QUEUE_MAX:
        return [skipped(run, Reason.QUEUE_FULL)]
    if len(runs) * len(run.upstream_members) > INPUTS_MAX:
        detail = (
            f"{len(runs)} runs would each get inputs from {len(run.upstream_members)} upstream runs, "
            f"more than {INPUTS_MAX} in total. Add a step in between that combines the inputs."
        )
        return [_start_failed(run, detail)]
    return runs


def _without_items(job: Job, run: Run, listed: FanOutData | None) -> Run | None:
    """Return the only record of a `for_each.from` job whose list is empty, invalid or missing."""
    if not job.spec.for_each.from_job or run.group or (listed and listed.items):
        return None
    if listed is None:
        return _start_failed(run, NO_LIST)
    if listed.items_error:
        return _start_failed(
            run,
            f"invalid upstream ::item lines: {listed.items_error}. Fix that job, then rerun it.",
        )
    return msgspec.structs.replace(
        missed(run, Reason.NOTHING_TO_DO),
        state=RunState.SUCCEEDED,
        # Only the steps of a converted workflow run can lack `follows_work` here.
        variant="empty_list" if run.inherited.follows_work else "",
        detail="the upstream job printed no ::item lines",
    )


def _start_failed(run: Run, detail: str) -> Run:
    ended = missed(run, Reason.START_FAILED)
    return msgspec.structs.replace(ended, state=RunState.FAILED, detail=detail)


def size_error(state: ClusterState, job: Job, groups: int) -> str:
    """Return a message if that many more run groups would exceed the job's queue limit."""
    if not job.spec.has_groups or job.spec.for_each.from_job:
        return ""
    total = state.count_runs(job.id) + groups * len(
        job.spec.for_each.items or expected_nodes(job, state)
    )
    if total <= QUEUE_MAX:
        return ""
    return (
        f"the job would have {total} queued or running runs, and the limit is {QUEUE_MAX}; "
        "wait, or request fewer"
    )


def _for_each_node(state: ClusterState, job: Job, run: Run) -> list[Run]:
    """Return the run itself, or one run per matching node for an every-node job.

    The first keeps the run's ID and the other IDs derive from it; together they are one workflow
    run. Runs for nodes that are down or lack a capability are missed immediately, as for a
    scheduled run.
    """
    if not job.spec.target.every_node or run.target:
        return [run]
    nodes = expected_nodes(job, state)
    if not nodes:
        return [_without_nodes(state, job, run)]
    if job.spec.has_groups:  # a node that is down may be back at its turn
        return members_of(run, nodes=[node.name for node in nodes])
    rows = []
    for index, node in enumerate(nodes):
        row = msgspec.structs.replace(
            run, target=node.name, shard_index=index, shard_count=len(nodes)
        )
        if index > 0:
            row = msgspec.structs.replace(
                row,
                id=run_id(job.id, run.nominal_time, f"every_node:{run.id}", node.name),
                flow=run.flow_id,
            )
        rows.append(_missed_if_unavailable(state, job, row, node))
    return rows


def _without_nodes(state: ClusterState, job: Job, run: Run) -> Run:
    """Return the only record of an every-node job that no node can run."""
    detail = job_exclusions(job, state.nodes.values(), state.secrets) or run.detail
    run = msgspec.structs.replace(run, detail=detail)
    if run.awaits_approval:
        # A missed run would start the failure handlers, although the request has no approval.
        return skipped(run, Reason.NO_TARGET)
    return missed(run, Reason.NO_TARGET)


def _missed_if_unavailable(state: ClusterState, job: Job, run: Run, node: Node) -> Run:
    """Return one node's run, as missed if that node is down or lacks a capability."""
    if run.awaits_approval:  # it cannot start yet, so it does not need its node yet
        return run
    if not node.up:
        run = msgspec.structs.replace(run, detail=f"{node.name} is down")
        return missed(run, Reason.NODE_DOWN)
    if not may_run(job, node, state.secrets):
        detail = job_exclusions(job, [node], state.secrets)
        return missed(msgspec.structs.replace(run, detail=detail), Reason.NO_TARGET)
    return run


def missed(run: Run, reason: Reason) -> Run:
    return msgspec.structs.replace(
        run,
        state=RunState.MISSED,
        reason=reason,
        finished_at=run.decided_at,
        ended_by=run.decided_by,
    )


def skipped(run: Run, reason: Reason) -> Run:
    return msgspec.structs.replace(missed(run, reason), state=RunState.SKIPPED)
