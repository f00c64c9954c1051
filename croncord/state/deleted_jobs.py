# Replicated state: CONTRIBUTING.md says how to change it.
"""Keeping, bringing back and purging what belongs to a deleted job."""

import hashlib
from collections.abc import Iterable
from datetime import datetime
from typing import Final

from croncord.domain.deleted_job import DeletedJob, LinkedJob, RunSummary
from croncord.domain.model import Job
from croncord.state.command import AuditText, Command, Event
from croncord.state.failures import recording
from croncord.state.failures.auto_pause import COUNTED_TRIGGERS
from croncord.state.failures.giving_up import GIVEN_UP
from croncord.state.notifications.job_changes import restore_alert_state
from croncord.state.notifications.outbox import MUTES
from croncord.state.quiet.table import PAUSE_DETAILS
from croncord.state.runs.after_end import start_delay
from croncord.state.sources.managed_jobs import FORMER_NAMES, MANAGED_JOBS, VERSION_COMMITS
from croncord.state.state import ClusterState, FeatureTable, Outcome, StepReport
from croncord.state.waiting.used_files import prune_used_files

ABSENCES = FeatureTable("absences", tuple[tuple[datetime, datetime], ...])
"""By job ID, the times of its last deletions and restores, which explain why it has no runs then."""
_ABSENCES_KEPT: Final = 5


def keep_deleted(
    state: ClusterState, job: Job, suspended: Iterable[Job], command: Command, deletion: str
) -> None:
    """Store what restoring the job needs. Call just before it is removed."""
    upstream = filter(None, map(state.job_named, dict.fromkeys(job.spec.upstream_jobs)))
    state.deleted_jobs[job.id] = DeletedJob(
        job=job,
        at=command.at,
        by=command.by,
        deletion=deletion or _deletion_of(command),
        addresses=state.addresses.get(job.id, ()),
        managed=MANAGED_JOBS.of(state).get(job.id),
        upstream=tuple(map(LinkedJob.of, upstream)),
        suspended=tuple(map(LinkedJob.of, suspended)),
    )
    state.summarize_runs(job.id)
    while state.deleted_jobs.is_over_limit:
        forget_job(state, next(iter(state.deleted_jobs)))


def _deletion_of(command: Command) -> str:
    text = f"{command.at.timestamp():.3f} {command.by}"
    return hashlib.sha256(text.encode(errors="replace")).hexdigest()[:12]


def bring_back(state: ClusterState, job: Job, at: datetime) -> None:
    """Give a job that was just stored again its webhooks, results and open failures.

    For the late alert, the deletion counts as a pause. A job that still fails or is late sends its
    alert again.
    """
    deleted = state.deleted_jobs.pop(job.id)
    state.unlist_deleted(deleted.job)
    absences = ABSENCES.of(state)
    absences[job.id] = (*absences.get(job.id, ()), (deleted.at, at))[-_ABSENCES_KEPT:]
    if deleted.addresses:
        state.addresses[job.id] = deleted.addresses
    summary = state.run_summaries.pop(job.id, None)
    if summary is None:
        return
    state.restore_recent(job, summary)
    restore_alert_state(state, job, deleted, summary, at)
    _restore_failures(state, job.id, summary, at)
    _count_runs_since_deletion(state, summary, at)
    _reopen_reconnected_runs(state, job.id, summary)
    state.waits.mark(job.id)


def _restore_failures(state: ClusterState, job_id: str, summary: RunSummary, at: datetime) -> None:
    """Open the job's failures again, except those that were settled while it was deleted.

    A node may have left the cluster since, or have reported a time for which it was silent.
    """
    for failure in summary.failures:
        recording.store(state, failure)
    recording.close_for_former_nodes(state, summary.failures)
    runs = (*summary.ended_since, *state.runs_with_node(job_id))
    reported = [it for it in runs if not it.is_unreported]
    silent_nodes = {it.work.node for it in summary.failures if it.silence}
    for node in sorted(silent_nodes):
        times = {it.nominal_time for it in reported if it.target == node}
        recording.settle_silence(state, job_id, node, times, at)


def _count_runs_since_deletion(state: ClusterState, summary: RunSummary, at: datetime) -> None:
    """Count the runs that ended while the job was deleted: one that failed opens a failure now."""
    for run in summary.ended_since:
        if run.id not in state.open_runs:
            recording.withdraw_loss(state, run.id)
            recording.record_run(state, run, at)
            start_delay(state, run, at)


def _reopen_reconnected_runs(state: ClusterState, job_id: str, summary: RunSummary) -> None:
    """Take back the loss of each run that is active again, because its node has returned."""
    ended = {run.id for run in (*summary.recent, *summary.ended_since)}
    for run in state.runs_of_job(job_id):
        if run.id in ended or run.reconnected is not None:
            state.reopen_run(run)
            recording.withdraw_loss(state, run.id)


def forget_job(state: ClusterState, job_id: str) -> None:
    """Drop all that is kept of a job that no longer exists. Call `prune_used_files` afterward."""
    tables = (
        VERSION_COMMITS,
        FORMER_NAMES,
        COUNTED_TRIGGERS,
        ABSENCES,
        MUTES,
        PAUSE_DETAILS,
        GIVEN_UP,
    )
    for table in (state.deleted_jobs, state.run_summaries, *(it.of(state) for it in tables)):
        table.pop(job_id, None)
    state.prune_versions(job_id)


class PurgeJobs(Command[tuple[str, ...]], frozen=True, kw_only=True, tag="PurgeJobs"):
    """Discard deleted jobs for good. The value is the IDs of those that were still kept."""

    is_slow = True

    job_ids: tuple[str, ...]
    only_expired: bool = False
    """Skip a job that has been restored and deleted again since it was chosen."""

    def apply(self, state: ClusterState) -> Outcome[tuple[str, ...]]:
        found = filter(None, map(state.deleted_jobs.get, dict.fromkeys(self.job_ids)))
        jobs = [it.job for it in found if not self.only_expired or it.purge_at <= self.at]
        for job in jobs:
            forget_job(state, job.id)
        prune_used_files(state)
        detail = "expired" if self.only_expired else ""
        steps = (
            StepReport(
                AuditText("job.purge", f"job:{job.name}", detail, job.id),
                (job_event(job, "purged"),),
            )
            for job in jobs
        )
        return Outcome(tuple(job.id for job in jobs), steps=tuple(steps))

    def audit(self, state: ClusterState, outcome: Outcome) -> None:
        """Each job has its own entry."""


def job_event(job: Job, change: str) -> Event:
    tags = list(job.spec.tags)
    return {"kind": "job", "id": job.id, "name": job.name, "change": change, "tags": tags}
