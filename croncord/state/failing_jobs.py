"""Determines whether a job needs attention, and which run is the cause."""

from datetime import datetime
from typing import NamedTuple

from croncord.domain.feature_level import Rule
from croncord.domain.jobs.result import JobResult, RunEntry, is_current_scope, worst_entry
from croncord.domain.model import Job
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.outcome import describe_runs
from croncord.domain.runs.record import Run
from croncord.state.state import ClusterState


class Failure(NamedTuple):
    """The reason that a job needs attention."""

    run: RunEntry
    text: str
    """For example "failed on 1 of 4 nodes"."""


def failure_of(state: ClusterState, job: Job, result: JobResult, since: datetime) -> Failure | None:
    """Return the worst of `failing_runs`."""
    entries = failing_runs(state, job, result, since)
    worst = worst_entry(entries)
    return None if worst is None else Failure(worst, describe_runs(entries))


def failing_runs(
    state: ClusterState, job: Job, result: JobResult, since: datetime
) -> list[RunEntry]:
    """Return the job's unrecovered failures after `since`, or its dropped runs of any age."""
    failures = result.failures(job, state)
    # A lost run that turns out to have succeeded no longer reports the steps skipped for it.
    failures += [entry for entry, upstream in blocked_steps(state, result) if upstream.did_work]
    entries = [it for it in failures if (it.finished_at or it.nominal_time) >= since]
    return entries or dropped_runs(state, job, result)


def blocked_steps(state: ClusterState, result: JobResult) -> list[tuple[RunEntry, Run]]:
    """Return the current runs that were skipped because of a recent upstream run, with that run."""
    skipped = ((it, state.run(it.id)) for it in result.current if it.state is RunState.SKIPPED)
    return [
        (entry, upstream)
        for entry, run in skipped
        if run and run.reason is Reason.DEPENDENCY_FAILED and (upstream := state.run(run.upstream))
    ]


def dropped_runs(state: ClusterState, job: Job, result: JobResult) -> list[RunEntry]:
    """Return the unintended skips that caused an alert. A paused job has none."""
    watch = state.watches.get(job.id)
    if watch is None or job.spec.paused or not state.has(Rule.MISSED_RUN_ALERTS):
        return []
    return [
        entry
        for scope, entry in result.dropped.items()
        if (watch.trouble.get(scope) == "missed" or scope in watch.skipping)
        and is_current_scope(scope, job, state)
    ]
