# Replicated state: CONTRIBUTING.md says how to change it.
"""Failures of an autonomous job that arrive after the success that would have closed them.

A returning node sends its results in any order, and a run that a wrong clock has started early is
recorded before the times that it has passed over.
"""

from msgspec.structs import replace

from croncord.domain.jobs.failures import ANY, OpenFailure, covered_keys, stands_in
from croncord.domain.jobs.result import RunEntry
from croncord.domain.model import Job
from croncord.domain.runs.lifecycle import Reason
from croncord.domain.runs.record import Run
from croncord.domain.runs.status import status
from croncord.state.failures.reading import is_guarded_at_level_7, is_idle, new_failure, work_of_run
from croncord.state.state import ClusterState


def is_overtaken(state: ClusterState, job: Job, run: Run) -> bool:
    """Whether a later run has done the work. The run still alerts, but the job is not failing."""
    if not (run.delegated_to and status(run).owed == "always"):
        return False
    failure = new_failure(state, job, run)
    if failure.silence:
        return False
    later = (it for it in state.recent.get(job.id, ()) if _is_later_success(RunEntry.of(it), run))
    if any(_does_work(state, job, it, failure) for it in later):
        return True
    # The recent runs of a job for every node can all be those of other nodes.
    last = state.result_of(job.id).conclusive.get(run.target) if run.target else None
    return last is not None and _is_later_success(last, run) and _repeats_work(job, last, failure)


def has_later_success(state: ClusterState, failure: OpenFailure, last: RunEntry) -> bool:
    """Whether the work was done by `last`, the newest success on its node, or by one before it."""
    job = state.jobs[failure.job_id]
    record = state.run(last.id)
    if failure.work.values == ANY or (record is None and _repeats_work(job, last, failure)):
        return True
    runs = [it for it in state.recent.get(job.id, ()) if not it.group]
    successes = [it for it in runs if status(it).job == "success"]
    if record and record.group:  # the entry stands for the whole group
        successes.append(replace(record, target="", item=""))
    later = (it for it in successes if RunEntry.of(it).order > failure.run.order)
    return any(_does_work(state, job, it, failure) for it in later)


def _is_later_success(other: RunEntry, run: Run) -> bool:
    """Whether it follows the run. A slow run that fails after the next has begun is not followed."""
    if status(other).job != "success" or other.nominal_time <= run.nominal_time:
        return False
    return run.claimed_at is None or other.decided_at >= (run.finished_at or run.decided_at)


def _does_work(state: ClusterState, job: Job, success: Run, failure: OpenFailure) -> bool:
    if is_idle(state, success) or is_guarded_at_level_7(state, success):
        return False
    keys = covered_keys(success, work_of_run(state, job, success), job.spec)
    return failure.work.key in keys and stands_in(success, failure, job, failure.failed_at)


def _repeats_work(job: Job, success: RunEntry, failure: OpenFailure) -> bool:
    """Whether it is known to, without its inputs. Only a node's own scheduled runs have no fence."""
    if success.fence or success.reason is Reason.NOTHING_TO_DO:
        return False
    is_plain = not failure.work.has_inputs and failure.work.date is None
    return is_plain and not any(it.by_schedule for it in job.spec.parameters)
