# Replicated state: CONTRIBUTING.md says how to change it.
"""Skips the deferred runs that a result shows to be real overlaps; see `croncord.domain.runs.deferral`.

This happens with the result because the state does not keep the times of every finished run.
"""

from croncord.domain.runs.deferral import script_time, skip_for, true_cause
from croncord.domain.runs.placement import overlap_scope
from croncord.domain.runs.record import Run
from croncord.state.command import Command
from croncord.state.runs.concurrency import overlapping_runs
from croncord.state.runs.endings import end_run, not_launched
from croncord.state.state import ClusterState


def skip_overlapped(state: ClusterState, ended: Run, command: Command) -> list[Run]:
    """Skip the deferred runs that overlapped a finished attempt. Return their final records."""
    if ended.job_id not in state.deferred or ended.backfill or ended.id not in state.open_runs:
        return []
    job = state.job_version(ended.job_id, ended.job_version)
    script = script_time(ended)
    if job is None or script is None:
        return []
    others = overlapping_runs(state, job, ended.id, ended.target)
    rows: list[Run] = []
    for run in state.in_order(it for it in others if it.waits_deferred):
        if not _waits_for(state, run, ended):
            continue
        skip = skip_for(run.nominal_time, ended, job, script, command.at)
        if skip is not None and run.id in state.open_runs:
            skip = true_cause(skip, [run])
            skipped = not_launched(run, skip.state, skip.reason, command, skip.detail)
            rows += end_run(state, skipped, command)
    return rows


def _waits_for(state: ClusterState, run: Run, earlier: Run) -> bool:
    """Whether the run's own definition counts the earlier run, whose target may be an older one."""
    job = state.job_version(run.job_id, run.job_version)
    if job is None:
        return False
    target = job.spec.target
    return overlap_scope(target, run.target) == overlap_scope(target, earlier.target)
