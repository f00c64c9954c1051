"""The records of a workflow run, which are read once for each change of them."""

from collections.abc import Sequence
from datetime import datetime
from functools import cached_property
from typing import Final

from croncord.domain.model import Job
from croncord.domain.runs.lifecycle import Trigger
from croncord.domain.runs.outcome import (
    GroupOutcome,
    WorkflowOutcome,
    group_outcome,
    workflow_outcome,
)
from croncord.domain.runs.record import Run
from croncord.domain.runs.superseding import event_order, outdated_runs, repeats
from croncord.protocol.ports import RunFilter, RunHistory
from croncord.service.runs.group_history import GroupHistory
from croncord.service.runs.stamps import runs_bytes, workflow_stamp
from croncord.service.state_client import StateClient
from croncord.state.state import ClusterState

ALL_ROWS: Final = 1_000_000


class WorkflowRecords:
    """The runs of a workflow run, newest first, with its jobs. Each summary is computed once."""

    def __init__(self, state: ClusterState, runs: Sequence[Run]) -> None:
        self.runs = runs
        self.jobs = _jobs(state, runs)
        self.owed = state.failures.owed_in(runs[0].flow_id)
        self.by_job: dict[str, list[Run]] = {}
        for run in runs:
            self.by_job.setdefault(run.job_id, []).append(run)
        self._groups: dict[str, GroupOutcome] = {}
        self._histories: dict[str, GroupHistory] = {}

    @cached_property
    def outcome(self) -> WorkflowOutcome:
        return workflow_outcome(self.runs, self.jobs, self.owed)

    @cached_property
    def outdated(self) -> set[str]:
        return outdated_runs(self.runs)

    def last_try(self, failed: Run) -> Run:
        """Return the run to retry for a failure: its newest repetition, such as a killed one."""
        tries = (
            it
            for it in self.by_job.get(failed.job_id, ())
            if repeats(it, failed)
            and not it.was_passed_over
            and it.variant != "empty_list"
            and it.id not in self.outdated
        )
        return max(tries, key=lambda it: it.inherited.generation, default=failed)

    def group(self, run: Run) -> GroupOutcome:
        """Return the outcome of a run's job."""
        if run.job_id not in self.by_job:
            return group_outcome([run])
        if run.job_id not in self._groups:
            self._groups[run.job_id] = group_outcome(self.by_job[run.job_id])
        return self._groups[run.job_id]

    def group_history(self, run: Run) -> GroupHistory:
        if run.group not in self._histories:
            self._histories[run.group] = GroupHistory(run.group, self.by_job.get(run.job_id, ()))
        return self._histories[run.group]


def workflow_records(
    state_client: StateClient, run_history: RunHistory, run: Run
) -> WorkflowRecords:
    """Return the records of the workflow run that a run belongs to. Checks no permission."""
    state = state_client.state
    key = ("workflow records", run.flow_id)
    stamp = workflow_stamp(state, run_history, run.flow_id)
    records: WorkflowRecords | None = state_client.cache.find(key, stamp)
    if records is None:
        runs = workflow_runs(state, run_history, run.flow_id)
        records = WorkflowRecords(state, runs or [run])
        if len(runs) > 1:
            state_client.cache.put(key, stamp, records, runs_bytes(runs))
    return records


def workflow_runs(
    state: ClusterState, run_history: RunHistory, flow_id: str, job_id: str = ""
) -> list[Run]:
    """Return the runs of a workflow run, or those of one job in it, the newest first."""
    where = RunFilter(flow=flow_id, job_ids=frozenset({job_id}) if job_id else None)
    found = {run.id: run for run in run_history.page(where, limit=ALL_ROWS)}
    if first := run_history.get(flow_id) or state.run(flow_id):
        found[first.id] = first
    found |= {run.id: run for run in state.runs_of_flow(flow_id)}
    rows = (run for run in found.values() if job_id in ("", run.job_id))
    return sorted(rows, key=event_order, reverse=True)


def _jobs(state: ClusterState, rows: Sequence[Run]) -> dict[str, Job]:
    """Return the jobs of a workflow run, including downstream jobs that existed at the time."""
    begun = min(run.decided_at for run in rows)
    is_over = not any(run.is_open for run in rows)
    ended = max(run.finished_at or run.decided_at for run in rows) if is_over else None
    found = {run.job_id: state.jobs[run.job_id] for run in rows if run.job_id in state.jobs}
    # A step that an upstream rerun has detached starts nothing, but its later steps are still due.
    starting = {it.job_id for it in rows if it.fire_dependents or it.trigger is Trigger.AFTER}
    todo = [job for job in found.values() if job.id in starting]
    while todo:
        upstream = todo.pop()
        for job in state.jobs_after(upstream.name):
            if job.id in found or job.created_at > begun:
                continue
            if ended is None or not _was_added_after(state, job, upstream, ended):
                found[job.id] = job
                todo.append(job)
    return found


def _was_added_after(state: ClusterState, job: Job, upstream: Job, at: datetime) -> bool:
    """Whether the retained versions show that a job gained its dependency on another after that time."""
    earlier = state.versions.current_at(job.id, at)
    # The upstream job may have been renamed.
    if earlier is None or len(earlier.spec.after) >= len(job.spec.after):
        return False
    return all(entry.job != upstream.name for entry in earlier.spec.after)
