# Replicated state: CONTRIBUTING.md says how to change it.
"""Command handlers for manual runs, reruns and workflow resumes."""

import msgspec

from croncord.domain.model import Job
from croncord.domain.runs.gates import QUEUE_MAX, gates_of, outside_dates, stopping_pause
from croncord.domain.runs.lifecycle import Reason, RunState, Trigger
from croncord.domain.runs.record import Run, run_id
from croncord.state.accounts import find_account, has_expired
from croncord.state.approval_rules import as_requested
from croncord.state.commands import RequestKill, TriggerRun
from croncord.state.endings import store_runs
from croncord.state.flow_commands import ContinueFlow
from croncord.state.inheritance import as_first_step
from croncord.state.job_addresses_apply import use_job_address
from croncord.state.joins import detach_superseded, is_being_repeated, remember, reopen
from croncord.state.kills_apply import request_kill
from croncord.state.starting import (
    APPROVALS_MAX,
    admit,
    as_later,
    is_approval_limit_reached,
    is_delayed_limit_reached,
    is_queue_full,
    new_run,
)
from croncord.state.state import ClusterState, Outcome, refuse


def trigger_run(state: ClusterState, command: TriggerRun) -> Outcome:
    """Queue a run for the scheduler to place, or one per node for an every-node job.

    The value is the first of them. A known idempotency key returns its original run.
    """
    job = state.jobs.get(command.job_id)
    if job is None:
        return refuse("not_found", "no such job")
    through = command.address_id
    if through and not use_job_address(state, job.id, through, used_at=command.at):
        return refuse("not_found", "the webhook was revoked", before="the address was withdrawn")
    key = f"{command.job_id}/{command.idempotency_key}"
    if (repeated := _repeated(state, command, key)) is not None:
        return repeated
    webhook = next((it for it in state.addresses.get(job.id, ()) if it.id == through), None)
    requested_by = webhook.created_by if webhook else command.by
    run = new_run(
        job, command, run_id=command.run_id, nominal_time=command.at, trigger=Trigger.MANUAL
    )
    run = msgspec.structs.replace(
        run,
        by=command.by,
        environment={**run.environment, **command.environment},
        secrets=command.secrets,
        given=command.given,
        target=command.node,
        fire_dependents=command.fire_dependents,
        respects_pauses=webhook is not None and webhook.respect_pauses,
    )
    if command.run_at is not None and command.run_at > command.at:
        run = as_later(run, command.run_at, command.environment)
    if refusal := _refusal(state, job, run):
        return refusal
    run = as_requested(state, as_first_step(state, job, run, command.environment), requested_by)
    runs = admit(state, job, run, requested_by)
    rows = store_runs(state, runs, command)
    if command.idempotency_key:
        state.remember_key(key, run.id, command.request_digest)
    return Outcome(runs[0], rows=tuple(rows))


def _repeated(state: ClusterState, command: TriggerRun, key: str) -> Outcome | None:
    """Return the answer to a request whose run id or idempotency key is already known."""
    first = state.keys.get(key) if command.idempotency_key else None
    digest = state.request_digests.get(key) if first else None
    if digest and command.request_digest and digest != command.request_digest:
        return refuse("invalid", "was already used for a different request", "idempotency_key")
    known = state.run(first or command.run_id) or first
    return None if known is None else Outcome(known)


def _refusal(state: ClusterState, job: Job, run: Run) -> Outcome | None:
    """Reject a request whose run could not start, so that the caller gets the error."""
    if run.is_later and is_delayed_limit_reached(state, job):
        return refuse(
            "conflict",
            "the job has too many runs queued for a later time; cancel some first",
            before="too many runs of the job wait for their time: take some back",
        )
    if state.level >= 4 and run.is_later and has_expired(find_account(state, run.by), run.due_at):
        return refuse(
            "conflict",
            f"{run.by} expires before the run is due; use a token that is still valid then",
        )
    if problem := _limit_reached(state, job, run):
        return refuse("conflict", problem)
    gates = gates_of(run)
    if pause := stopping_pause(gates, job, is_cluster_paused=state.paused):
        paused = "job" if pause is Reason.PAUSED else "cluster"
        return refuse(
            "conflict", f"the {paused} is paused; send the request again after it resumes"
        )
    if gates.calendar != "ignored" and (cause := outside_dates(job, run.decided_at)):
        return refuse("conflict", cause)
    return None


def _limit_reached(state: ClusterState, job: Job, run: Run) -> str:
    if is_queue_full(state, job):
        return f"the job already has {QUEUE_MAX} queued or running runs; wait, or cancel some first"
    if is_approval_limit_reached(state, job, run, run.by):
        return (
            f"{run.by} already has {APPROVALS_MAX} runs of the job waiting for approval; "
            "have them approved or rejected, or cancel some first"
        )
    return ""


def continue_flow(state: ClusterState, command: ContinueFlow) -> Outcome:
    """Queue a run in the same workflow run.

    The value is that run, or only its ID if the state no longer holds it.
    """
    job = state.jobs.get(command.job_id)
    if job is None:
        return refuse("not_found", "no such job")
    new_id = command.rerun_id or run_id(
        job.id, command.nominal_time, f"continue:{command.failed_run}"
    )
    key = f"{job.id}/continue:{command.rerun_id or command.failed_run}"
    if (known := state.keys.get(key)) is not None:
        return Outcome(state.run(known) or known)
    earlier = state.run(command.failed_run)
    if earlier is not None:
        is_done = earlier.state is RunState.SUCCEEDED and not command.rerun_id
        if earlier.is_open or is_done:
            return refuse("conflict", f"the run is {earlier.state}")
    run = as_requested(state, _repetition(state, job, command, new_id), command.by)
    if refusal := _refusal(state, job, run):
        return refusal
    rows: list[Run] = []
    if state.level >= 4 and (run.upstream or state.jobs_after(job.name)):
        if is_being_repeated(state, run):
            return refuse(
                "conflict",
                "this step or an earlier one is already being repeated; wait for it, or kill it",
            )
        rows += _supersede(state, job, run, command)
    if command.ends is not None and command.flow not in state.flows:
        remember(state, command.flow, command.ends)
    reopen(state, job, run)
    runs = admit(state, job, run, command.by)
    rows += store_runs(state, runs, command)
    state.remember_key(key, run.id)
    return Outcome(runs[0], rows=tuple(rows))


def _supersede(state: ClusterState, job: Job, run: Run, command: ContinueFlow) -> list[Run]:
    """Detach the active runs that a repetition supersedes. Return those that it cancels."""
    rows: list[Run] = []
    for other in detach_superseded(state, job, run):
        if other.awaits_approval:  # it could otherwise run last, with outdated inputs
            cancel = RequestKill(at=command.at, by=command.by, run_id=other.id)
            rows += request_kill(state, cancel).rows
    return rows


def _repetition(state: ClusterState, job: Job, command: ContinueFlow, new_id: str) -> Run:
    run = new_run(
        job, command, run_id=new_id, nominal_time=command.nominal_time, trigger=Trigger.MANUAL
    )
    return msgspec.structs.replace(
        run,
        by=command.by,
        environment={**run.environment, **command.environment},
        secrets=command.secrets,
        given=command.given,
        target=command.target,
        shard_index=command.shard_index,
        shard_count=command.shard_count,
        upstream=command.upstream,
        joined=command.joined,
        flow=command.flow,
        fire_dependents=command.fire_dependents,
        inherited=command.inherited,
        rerun_of=command.failed_run if state.level >= 4 else "",
    )
