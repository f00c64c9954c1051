# Replicated state: CONTRIBUTING.md says how to change it.
"""Keeps `next_due` of `@after-end` jobs current.

Such a job has no `next_due` while a scheduled run is active, during a pause, and after `end_at`.
Every command that changes one of these calls this module, which derives it from `last_ended_at`.
If a calendar blocks that time, the leader records one skipped run and sets the next allowed time.
A skipped, missed or lost run starts the delay when it is recorded. After an outage, the misfire
policy applies to the one overdue run. A changed delay counts from the last end. A pause records no
skipped runs. After a pause of the cluster, or of a job with an `approver`, the delay still has to
pass. It starts again if the clock is set back or a restore drops the run.
"""

from datetime import datetime

from msgspec.structs import replace

from croncord.domain.jobs.after_end import after_end_delay, due_after_end, is_from_schedule
from croncord.domain.model import Job
from croncord.domain.runs.lifecycle import Reason
from croncord.domain.runs.record import Run
from croncord.state.state import ClusterState


def update_next_due(state: ClusterState, job: Job, at: datetime) -> Job:
    """Store and return an `@after-end` job with its next scheduled time. Ignores other jobs."""
    delay = after_end_delay(job.spec)
    if delay is None:
        return job
    is_held = job.spec.paused or state.paused or has_scheduled_run(state, job)
    job = replace(job, next_due=None if is_held else due_after_end(job, delay, at))
    state.put_job(job)
    return job


def update_all_next_due(state: ClusterState, at: datetime, calendar: str = "") -> None:
    """Update all `@after-end` jobs, or those that use a calendar."""
    for job in [it for it in state.jobs.values() if not calendar or calendar in it.spec.calendars]:
        update_next_due(state, job, at)


def has_scheduled_run(state: ClusterState, job: Job) -> bool:
    return state.has_run(job.id, is_from_schedule)


def start_delay(state: ClusterState, run: Run, at: datetime) -> None:
    """Start the delay if this active or new run was the last of its job's scheduled ones to end."""
    job = state.jobs.get(run.job_id)
    if job is None or after_end_delay(job.spec) is None or not is_from_schedule(run):
        return
    is_postponed = run.reason is Reason.CALENDAR and run.decided_at == at
    if is_postponed or has_scheduled_run(state, job):
        return
    # A node can report late, and the leader can skip a run shortly before its time.
    ended_at = min(run.finished_at or at, at) if run.shard_count == 1 else at
    ended_at = max(ended_at, job.decided_until or ended_at)
    update_next_due(state, job.with_last_end(ended_at), at)


def restart_after_restore(state: ClusterState, at: datetime) -> None:
    """Start the delay of the jobs whose run the restore has closed or skipped."""
    for job in [it for it in state.jobs.values() if it.next_due is None]:
        update_next_due(state, job.with_last_end(at), at)
