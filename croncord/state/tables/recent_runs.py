# Replicated state: CONTRIBUTING.md says how to change it.
"""The last finished runs and the result of each job: a part of the cluster state."""

from collections.abc import Sequence
from datetime import datetime

from msgspec.structs import replace
from sortedcontainers import SortedList

from croncord.domain.auth.credentials import Secret
from croncord.domain.deleted_job import RunSummary
from croncord.domain.feature_level import Rule
from croncord.domain.jobs.result import (
    JobResult,
    was_never_due,
    without_nodes,
    without_run,
)
from croncord.domain.jobs.result_builder import ResultBuilder, replaced_by, result_of_runs
from croncord.domain.model import Job
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import Run
from croncord.state.tables.failure_table import FailureTable
from croncord.state.tables.node_table import NodeTable
from croncord.state.tables.notify_tables import NotifyTables
from croncord.state.tables.packed_table import PackedTable
from croncord.state.tables.recent_table import RecentTable, RunHead
from croncord.state.tables.result_table import ResultTable
from croncord.state.tables.table import Table

RECENT_KEPT = 5
_ENDED_SINCE_DELETION_KEPT = 100


class RecentRuns(NotifyTables):
    """A base class of `croncord.state.state.ClusterState`."""

    level: int
    jobs: Table[Job]
    nodes: NodeTable
    secrets: Table[Secret]

    def __init__(self) -> None:
        super().__init__()
        self.recent = RecentTable()
        """The last finished runs of each job, sorted by id. For a job's state, use `result_of`.

        Reading an entry decodes it, which is too slow to do for all jobs in one request.
        """
        self.results = ResultTable()
        """By job id. Read it through `result_of`."""
        self.failures = FailureTable()
        """Read it through `croncord.state.failures.reading`."""
        self.run_summaries = PackedTable(RunSummary)
        """By job ID, for each deleted job that can be restored."""
        self._by_last_state: dict[str, set[str]] = {str(it): set() for it in RunState}
        self._unindexed: set[str] = set()
        """Jobs with a large result that has changed since their last state was indexed."""
        self._last_state: dict[str, str] = {}
        self._last_due: dict[str, datetime] = {}
        self._ended: SortedList[tuple[datetime, str]] = SortedList()
        self._filed: dict[str, str] = {}
        """The job id of each run in `recent`."""

    def has(self, rule: Rule) -> bool:
        """Check whether the rule applies at the cluster's feature level."""
        return self.level >= rule.level

    def result_of(self, job_id: str) -> JobResult:
        """Return a job's result. Without a stored one, it covers the runs in `recent`."""
        if (result := self.results.get(job_id)) is not None:
            return result
        job = self.jobs.get(job_id)
        if job is None or job_id not in self.recent:
            return JobResult()
        runs = (run for run in self.recent.get(job_id, ()) if not run.group)
        return result_of_runs(runs, job, self)

    def result_builder(self, job_id: str) -> ResultBuilder:
        if job_id in self.results:
            return self.results.builder(job_id)
        return ResultBuilder(self.result_of(job_id))

    def last_state(self, job_id: str) -> str | None:
        """Return `result_of(job_id).state`, from an index."""
        if job_id in self._unindexed:
            self._index_last_state(job_id)
        return self._last_state.get(job_id)

    @property
    def by_last_state(self) -> dict[str, set[str]]:
        """The ids of the jobs with each `last_state`."""
        for job_id in [*self._unindexed]:
            self._index_last_state(job_id)
        return self._by_last_state

    def last_due(self, job_id: str) -> datetime | None:
        """Return the scheduled time of the job's last run in `recent`, from an index."""
        return self._last_due.get(job_id)

    def drop_recent_after(self, job_id: str, at: datetime) -> None:
        """Forget the job's recent runs that were due after this time."""
        rows = self.recent.get(job_id, ())
        if rows and rows[-1].nominal_time > at:
            self.results.pop(job_id, None)
        self._set_recent(job_id, [row for row in rows if row.nominal_time <= at])

    def add_group_result(self, result: Run) -> None:
        """Store the record that stands for a run group. Its members are not in the job's result."""
        if job := self.jobs.get(result.job_id):
            builder = ResultBuilder(without_nodes(self.result_of(job.id), result.nominal_time))
            builder.add(result, job, self)
            self.results.save(job.id, builder)
            self._result_changed(job.id)

    def summarize_runs(self, job_id: str) -> None:
        """Keep what removing the job drops from these tables."""
        self.run_summaries[job_id] = RunSummary(
            recent=self.recent.get(job_id, ()),
            result=self.results.get(job_id),
            failures=tuple(self.failures.of_job(job_id)),
            watch=self.watches.get(job_id),
        )

    def restore_recent(self, job: Job, summary: RunSummary) -> None:
        if summary.result is not None:
            self.results[job.id] = summary.result
        self._set_recent(job.id, summary.recent)
        for run in summary.ended_since:
            self._add_recent(job, run)

    def _add_to_summary(self, run: Run) -> None:
        """Note a finished run of a deleted job. Over the limit, successes are dropped first."""
        summary = self.run_summaries[run.job_id]
        ended = [*(it for it in summary.ended_since if it.id != run.id), run]
        if len(ended) > _ENDED_SINCE_DELETION_KEPT:
            ended.remove(next((it for it in ended if it.state is RunState.SUCCEEDED), ended[0]))
        self.run_summaries[run.job_id] = replace(summary, ended_since=tuple(ended))

    def _add_recent(self, job: Job, run: Run) -> None:
        if not run.group:
            self._add_to_result(job, run)
        self._recent_changed(job.id, *self.recent.add(run, RECENT_KEPT))

    def _add_to_result(self, job: Job, run: Run) -> None:
        is_large = run.target or self.results.is_unwritten(job.id)
        if not is_large and (result := replaced_by(self.result_of(job.id), run)):
            self.results[job.id] = result
            return
        builder = self.result_builder(job.id)
        builder.add(run, job, self)
        self.results.save(job.id, builder)

    def _remove_recent(self, run: Run) -> None:
        if run.job_id in self.results:
            result = without_run(self.results[run.job_id], run.id)
            if result.latest:
                self.results[run.job_id] = result
            else:
                del self.results[run.job_id]
        rows = self.recent.get(run.job_id, ())
        self._set_recent(run.job_id, [row for row in rows if row.id != run.id])

    def _forget_recent(self, job_id: str) -> None:
        self.results.pop(job_id, None)
        for failure in self.failures.of_job(job_id):
            del self.failures[failure.key]
        self._set_recent(job_id, ())

    def _set_recent(self, job_id: str, rows: Sequence[Run]) -> None:
        """Replace the recent runs of a job, and update the indexes."""
        before = self.recent.heads(job_id)
        if rows:
            self.recent[job_id] = tuple(rows)
        elif before:
            del self.recent[job_id]
        self._recent_changed(job_id, before, rows)

    def _recent_changed(
        self, job_id: str, before: Sequence[RunHead], rows: Sequence[Run | RunHead]
    ) -> None:
        for head in before:
            del self._filed[head.id]
        if before:
            self._ended.remove((self._last_due.pop(job_id), job_id))
        for row in rows:
            self._filed[row.id] = job_id
        if rows:
            self._last_due[job_id] = rows[-1].nominal_time
            self._ended.add((rows[-1].nominal_time, job_id))
        self._result_changed(job_id)

    def _result_changed(self, job_id: str) -> None:
        if self.results.is_unwritten(job_id):
            self._unindexed.add(job_id)
        else:
            self._index_last_state(job_id)

    def _index_last_state(self, job_id: str) -> None:
        self._unindexed.discard(job_id)
        if (old := self._last_state.pop(job_id, None)) is not None:
            self._by_last_state[old].remove(job_id)
        rows = () if job_id in self.results else self.recent.get(job_id, ())
        state = rows[-1].state if _last_run_decides(rows) else self.result_of(job_id).state
        if state is None:
            return
        self._last_state[job_id] = str(state)
        self._by_last_state[state].add(job_id)

    def _index_recent(self) -> None:
        self._filed = {}
        self._last_due = {}
        self._last_state = {}
        self._by_last_state = {it: set() for it in self._by_last_state}
        for job_id in self.recent:
            rows = self.recent.heads(job_id)
            self._filed |= dict.fromkeys((row.id for row in rows), job_id)
            self._last_due[job_id] = rows[-1].nominal_time
            self._index_last_state(job_id)
        for job_id in self.results.keys() - self.recent.keys():
            self._index_last_state(job_id)
        self._ended = SortedList((due, job_id) for job_id, due in self._last_due.items())


def _last_run_decides(rows: Sequence[Run]) -> bool:
    """Whether the last run is alone at its due time: a shortcut for loading a large snapshot without results."""
    if not rows or rows[-1].group or was_never_due(rows[-1]):
        return False
    return len(rows) == 1 or rows[-2].nominal_time < rows[-1].nominal_time
