# Replicated state: CONTRIBUTING.md says how to change it.
"""Counts a job's consecutive failures, for `pause_after_failures` and notifications."""

from typing import Final

from croncord.domain.model import Job
from croncord.domain.runs.record import Run
from croncord.domain.runs.status import status
from croncord.state.failures.overtaken import is_overtaken
from croncord.state.failures.reading import is_guarded_at_level_7, is_idle
from croncord.state.state import ClusterState, FeatureTable

_TRIGGERS_KEPT: Final = 10
"""Slow nodes can report on an earlier trigger after others have reported on a later one."""
COUNTED_TRIGGERS = FeatureTable("counted_triggers", tuple[str, ...])
"""By ID of an every-node job, the workflow runs whose failure is already counted."""


def is_uncounted(job: Job, run: Run) -> bool:
    """Whether a failure must not pause the job, because its node has started a later run."""
    return run.late_report == "older" and job.spec.pause_after_failures is not None


def count_result(state: ClusterState, job: Job, run: Run, *, counts_failure: bool) -> int:
    """Return `Job.failures` after a run. The runs of one trigger on all nodes count once."""
    if is_guarded_at_level_7(state, run):
        return job.failures
    if is_idle(state, run) and not _has_other_node_worked(state, job, run):
        return job.failures
    is_per_node = job.spec.target.every_node
    counted = COUNTED_TRIGGERS.of(state)
    if status(run).job == "success":
        if is_per_node and job.failures and not _ran_without_errors(state, job, run):
            return job.failures
        counted.pop(job.id, None)
        return 0
    if status(run).broke == "no" or not counts_failure or is_uncounted(job, run):
        return job.failures
    if is_overtaken(state, job, run):
        return job.failures
    if is_per_node and run.shard_count > 1:
        known = counted.get(job.id, ())
        trigger = f"{run.flow_id}/{run.inherited.generation}"
        if trigger in known:
            return job.failures
        counted[job.id] = (*known, trigger)[-_TRIGGERS_KEPT:]
    return job.failures + 1


def _has_other_node_worked(state: ClusterState, job: Job, run: Run) -> bool:
    """Whether n1 has succeeded, which resets the count once n2 has ended too, even without work."""
    if run.shard_count == 1 or not job.spec.target.every_node:
        return False
    return state.result_builder(job.id).has_success_for(run.nominal_time)


def _ran_without_errors(state: ClusterState, job: Job, run: Run) -> bool:
    return state.result_builder(job.id).ran_without_errors(run.shard_count, job, state)
