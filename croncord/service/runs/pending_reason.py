"""Explanations of why a queued run is waiting: the blocking rule, run or node."""

from collections.abc import Sequence
from datetime import datetime

from croncord.domain.jobs.timetable import Timetable
from croncord.domain.model import Job
from croncord.domain.reasons import REASONS
from croncord.domain.runs.explanation import (
    Step,
    approver,
    hold_text,
    unreported_text,
    wait_text,
    when,
)
from croncord.domain.runs.gates import pause_when_due
from croncord.domain.runs.lifecycle import Reason, RunState, Trigger
from croncord.domain.runs.record import Run
from croncord.domain.runs.superseding import event_order
from croncord.protocol.vitals import NodeReport
from croncord.scheduler.admission import Admission
from croncord.scheduler.obstacles import obstacle_of
from croncord.service.auth.rbac import Caller
from croncord.service.runs.waits import obstacle
from croncord.state.groups.group import group_of
from croncord.state.groups.overlap import groups_ahead
from croncord.state.runs.concurrency import backfill_runs_with_node, overlapping_with_node
from croncord.state.state import ClusterState
from croncord.text.format import plural


def waits_for(
    state: ClusterState,
    run: Run,
    now: datetime,
    leader: str | None,
    node_reports: Sequence[NodeReport] = (),
    *,
    caller: Caller | None = None,
) -> Step:
    """Explain why a queued run has not started.

    A missing node comes before the concurrency policy and locks, because it holds up those runs too.
    """
    if run.is_unreported:
        return _step(run, unreported_text(run), node=run.delegated_to, rule="autonomous")
    if leader is None:
        return _step(run, "is waiting because the cluster has no leader or has lost quorum")
    if run.awaits_approval:
        return _step(run, f"is waiting for {approver(run)} to approve it", rule="approver")
    if run.wait is not None and run.is_waiting:
        text = wait_text(run.wait, lambda it: obstacle(state, run, it, node_reports, caller).text)
        text += f", and {hold_text(run)}" if run.is_held else ""
        return _step(run, f"is {text}", rule="wait_for")
    if run.is_held and run.reason is not None:
        return _step(
            run, hold_text(run) + _blackout_end(state, run, now), rule=REASONS[run.reason].rule
        )
    if step := _in_group(state, run, now):
        return step
    if run.node is not None:
        text = f"is waiting for {run.node} to start it at {when(run.due_at)}"
        return _blocked(state, run, leader, node_reports) or _step(run, text, node=run.node)
    if run.is_later:
        return _step(run, f"is queued until {when(run.due_at)}{_then(state, run)}")
    if run.due_at > now:
        rule = "misfire.per_minute" if run.trigger is Trigger.CATCH_UP else "jitter_seconds"
        rule = "retries" if run.attempts else rule
        return _step(run, f"is queued until {when(run.due_at)}", rule=rule)
    found = _blocked(state, run, leader, node_reports)
    return found or _step(run, "is waiting for the leader to assign it to a node")


def _blackout_end(state: ClusterState, run: Run, now: datetime) -> str:
    job = state.jobs.get(run.job_id)
    if job is None or run.reason is not Reason.CALENDAR:
        return ""
    end = Timetable(job, state.calendars).first_allowed(max(now, run.due_at))
    return f", at {when(end)}" if end else ""


def _in_group(state: ClusterState, run: Run, now: datetime) -> Step | None:
    members = state.group_index.members.get(run.group)
    if members is None:
        return None
    group = group_of(state, run)
    if not run.awaits_turn:
        is_paused = run.is_queued and run.due_at > now and not run.attempts and group.tally.total
        text = f"is waiting for the rollout's pause to end at {when(run.due_at)}"
        return _step(run, text, rule="rollout.pause_seconds") if is_paused else None
    if not members.with_turn and (ahead := groups_ahead(state, run)):
        text = f"is waiting for the group of run {ahead[0]} to finish"
        return _step(run, text, rule="max_parallel" if run.backfill else "overlap")
    if group.canaries_left:
        text = f"is waiting for {plural(group.canaries_left, 'canary run')} to succeed"
        return _step(run, text, rule="rollout.first")
    place = members.ready.bisect_left((run.shard_index, run.id)) + 1
    text = (
        f"is waiting for its turn as number {place} in line: the rollout allows "
        f"{plural(group.batch, 'run')} at a time, and {group.tally.total} of {group.size} have finished"
    )
    return _step(run, text, rule="rollout.batch")


def _then(state: ClusterState, run: Run) -> str:
    """Describe how current pauses and calendars will affect a run requested for later."""
    job = state.jobs.get(run.job_id)
    if job is not None and (pause := pause_when_due(run, job, is_cluster_paused=state.paused)):
        paused = "job" if pause is Reason.PAUSED else "cluster"
        return f". It will be skipped if the {paused} is still paused at that time"
    if job is not None and (closed := Timetable(job, state.calendars).blocked_by(run.due_at)):
        return f". It will start even though calendar {closed} blocks that time"
    return ""


def held_up(state: ClusterState, run: Run) -> Step | None:
    """Explain which other run blocks this one. An assigned run waits only for a lost run."""
    job = state.job_version(run.job_id, run.job_version)
    return None if job is None else _turn(state, run, job) or _lock(state, run)


def _lock(state: ClusterState, run: Run) -> Step | None:
    blocker = state.lock_blocker(run.id, run.locks)
    return _step(run, f"is waiting: {blocker}", rule="locks") if blocker else None


def _turn(state: ClusterState, run: Run, job: Job) -> Step | None:
    """Explain a wait for other runs of the backfill, or for an earlier run of the job."""
    if earlier := state.earlier_waiting_run(run):
        text = f"is waiting for run {earlier}, because a backfill starts its times in order"
        return _step(run, text, rule="wait_for")
    if run.trigger is Trigger.BACKFILL:
        active = len(backfill_runs_with_node(state, run))
        if active < run.max_parallel:
            return None
        of = f"{active} of {run.max_parallel} allowed runs"
        return _step(
            run,
            f"is waiting: backfill {run.backfill} already has {of} in progress",
            rule="max_parallel",
        )
    if job.spec.overlap == "allow":
        return None
    ahead = overlapping_with_node(state, job, run.id, run.target)
    if not ahead:
        return None
    first = min(ahead, key=event_order)
    does = "is running" if first.state is RunState.RUNNING else "is about to start"
    text = f"is waiting for another run of the job to finish: run {first.id} {does} on {first.node}"
    return _step(run, text, rule=f"overlap {job.spec.overlap}")


def _blocked(
    state: ClusterState, run: Run, leader: str, node_reports: Sequence[NodeReport]
) -> Step | None:
    found = obstacle_of(Admission.from_reports(state, node_reports, leader), run)
    other_run = held_up(state, run)
    # A full node may be full with the run that this one waits for.
    if found is None or (other_run and found.reason is Reason.NO_CAPACITY):
        return other_run
    return _step(run, f"is waiting: {found.text}", node=run.node, rule=REASONS[found.reason].rule)


def _step(run: Run, text: str, *, node: str | None = None, rule: str | None = None) -> Step:
    what = f"Attempt {run.attempt} of run {run.id}" if run.attempts else f"Run {run.id}"
    caller = {
        Trigger.MANUAL: " (started manually)",
        Trigger.BACKFILL: " (part of a backfill)",
        Trigger.AFTER: f" (triggered by {f'run {run.upstream}' if run.upstream else 'an upstream job'})",
    }.get(run.trigger, "")
    return Step(at=run.due_at, text=f"{what}{caller} {text}.", node=node, rule=rule)
