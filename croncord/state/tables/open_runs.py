# Replicated state: CONTRIBUTING.md says how to change it.
"""The active (queued or running) runs of the replicated state, and their indexes.

A job can have thousands of queued runs. Code that runs for each command or plan reads one of the
narrower indexes, so that its cost does not depend on them.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from datetime import date, datetime
from types import MappingProxyType
from typing import Any, Generic, TypeVar

from sortedcontainers import SortedList

from croncord.domain.jobs.locks import has_room, parse_lock
from croncord.domain.runs.lifecycle import PAUSES, RunState, Trigger
from croncord.domain.runs.record import Run
from croncord.state.tables.group_index import GroupIndex
from croncord.state.tables.recent_runs import RecentRuns
from croncord.state.tables.run_queues import RunQueues, queue_order
from croncord.state.tables.table import Table
from croncord.state.tables.wait_index import WaitIndex

K = TypeVar("K")


class _Groups(dict[K, dict[str, Run]], Generic[K]):
    """Runs by key and run ID. Each group is ordered by last change."""

    def runs(self, key: K) -> Collection[Run]:
        return self[key].values() if key in self else ()


class _Indexes:
    def __init__(self) -> None:
        self.by_job: _Groups[tuple[str, str]] = _Groups()
        """By job id and target; the empty target has all runs of the job."""
        self.with_node: _Groups[tuple[str, str]] = _Groups()
        self.ungrouped: _Groups[tuple[str, str]] = _Groups()
        self.reconnected: _Groups[str] = _Groups()
        self.groups = GroupIndex()
        self.waits = WaitIndex()
        self.by_date: _Groups[tuple[str, date | None]] = _Groups()
        self.by_node: _Groups[str] = _Groups()
        self.unclaimed: _Groups[str] = _Groups()
        self.queued_for: _Groups[str] = _Groups()
        self.by_flow: _Groups[str] = _Groups()
        self.later: _Groups[str] = _Groups()
        self.catching_up: _Groups[str] = _Groups()
        self.deferred: _Groups[str] = _Groups()
        self.held_by_leader: _Groups[tuple[str, str]] = _Groups()
        self.lacking_log: _Groups[str] = _Groups()
        self.versions: dict[str, _Groups[int]] = {}
        """By job id and version."""
        self.held: dict[str, dict[str, int]] = {}
        """Lock names to the runs that hold them, with the capacity that each run specifies."""
        self.approvals: SortedList[tuple[datetime, str]] = SortedList()
        self.reports: SortedList[tuple[datetime, str]] = SortedList()

    def add(self, run: Run) -> None:
        self.versions.setdefault(run.job_id, _Groups())
        if run.group:
            self.groups.add(run)
        self.waits.add(run)
        for index, key in self._places(run):
            index.setdefault(key, {})[run.id] = run
        if run.node is not None:
            for name, places in map(parse_lock, run.locks):
                self.held.setdefault(name, {})[run.id] = places
        if run.approval is not None and run.awaits_approval:
            self.approvals.add((run.approval.until, run.id))
        if run.report_by is not None:
            self.reports.add((run.report_by, run.id))

    def remove(self, run: Run) -> None:
        if run.group:
            self.groups.remove(run)
        self.waits.remove(run)
        for index, key in self._places(run):
            _drop(index, key, run.id)
        if not self.versions[run.job_id]:
            del self.versions[run.job_id]
        for name, _ in map(parse_lock, run.locks):
            _drop(self.held, name, run.id)
        if run.approval is not None and run.awaits_approval:
            self.approvals.remove((run.approval.until, run.id))
        if run.report_by is not None:
            self.reports.remove((run.report_by, run.id))

    def _places(self, run: Run) -> Iterator[tuple[_Groups[Any], object]]:
        yield self.versions[run.job_id], run.job_version
        yield self.by_flow, run.flow_id
        yield from self._places_by_target(run, "")
        if run.target:
            yield from self._places_by_target(run, run.target)
        if run.node is not None:
            yield self.by_node, run.node
            if run.state is RunState.PENDING:
                yield self.unclaimed, run.node
        elif run.target and run.is_queued:
            yield self.queued_for, run.target
        yield from self._places_by_kind(run)

    def _places_by_target(self, run: Run, target: str) -> Iterator[tuple[_Groups[Any], object]]:
        key = (run.job_id, target)
        yield self.by_job, key
        if run.node is not None:
            yield self.with_node, key
            if not run.group:
                yield self.ungrouped, key

    def _places_by_kind(self, run: Run) -> Iterator[tuple[_Groups[Any], object]]:
        if run.is_later:
            yield self.later, run.job_id
        else:
            yield self.by_date, (run.job_id, run.business_date)
        if run.trigger is Trigger.CATCH_UP and run.state is RunState.PENDING:
            yield self.catching_up, run.job_id
        if run.group and run.reconnected is not None:
            yield self.reconnected, run.job_id
        if run.waits_deferred:
            yield self.deferred, run.job_id
        if run.is_held and run.reason not in PAUSES:
            yield self.held_by_leader, (run.job_id, run.group)
        if run.attempts and any(attempt.lacks_log for attempt in run.attempts):
            yield self.lacking_log, ""


def _drop(index: dict[Any, dict[str, Any]], key: object, run_id: str) -> None:
    found = index.get(key, {})
    found.pop(run_id, None)
    if not found:
        index.pop(key, None)


class OpenRuns(RecentRuns):
    """A base class of `croncord.state.state.ClusterState`.

    The order of the runs that an index returns differs on a node that restored a snapshot: see
    `in_order`.
    """

    open_runs: Table[Run]

    def __init__(self) -> None:
        super().__init__()
        self._open = _Indexes()
        self.queues = RunQueues()

    @property
    def deferred(self) -> Mapping[str, Mapping[str, Run]]:
        """The queued runs that are deferred, by job id and their own."""
        return self._open.deferred

    @property
    def held_by_leader(self) -> Mapping[tuple[str, str], Mapping[str, Run]]:
        """The runs that a calendar or their rollout holds, by job ID and group, and their own ID."""
        return self._open.held_by_leader

    @property
    def group_index(self) -> GroupIndex:
        return self._open.groups

    @property
    def waits(self) -> WaitIndex:
        return self._open.waits

    def runs_of_date(self, job_id: str, day: date | None) -> Collection[Run]:
        """Return the job's active runs with that business date, except `later_runs`."""
        return self._open.by_date.runs((job_id, day))

    def earlier_waiting_run(self, run: Run) -> str:
        """Return the ID of a run of the same backfill that is for an earlier time and still waits."""
        waiting = self.waits.backfills.get((run.job_id, run.backfill))
        if not waiting:
            return ""
        nominal_time, run_id = waiting[0]
        return run_id if nominal_time < run.nominal_time else ""

    def in_order(self, runs: Iterable[Run]) -> list[Run]:
        """Return runs in an order that is the same on all nodes.

        The order in which runs end decides which of them an alert names.
        """
        return sorted(runs, key=queue_order)

    def runs_of_job(self, job_id: str, target: str = "") -> list[Run]:
        """Return a copy of the job's active runs, optionally only those for one target node."""
        return list(self._open.by_job.runs((job_id, target)))

    def has_run(self, job_id: str, matches: Callable[[Run], bool]) -> bool:
        """Whether one of `runs_of_job` matches, without copying them."""
        return any(map(matches, self._open.by_job.runs((job_id, ""))))

    def count_runs(self, job_id: str, target: str = "") -> int:
        """Return the length of `runs_of_job`."""
        return len(self._open.by_job.runs((job_id, target)))

    def runs_with_node(self, job_id: str, target: str = "") -> Collection[Run]:
        """Return those of `runs_of_job` that have a node."""
        return self._open.with_node.runs((job_id, target))

    def ungrouped_runs(self, job_id: str, target: str = "") -> Collection[Run]:
        """Return those of `runs_with_node` that are not members of a run group."""
        return self._open.ungrouped.runs((job_id, target))

    def reconnected_members(self, job_id: str) -> Collection[Run]:
        """Return the job's active group members that had been lost."""
        return self._open.reconnected.runs(job_id)

    def later_runs(self, job_id: str) -> Collection[Run]:
        """Return the job's delayed runs whose time has not come."""
        return self._open.later.runs(job_id)

    def jobs_with_later_runs(self) -> Collection[str]:
        """Return the ids of the jobs that have `later_runs`."""
        return self._open.later.keys()

    def jobs_with_runs(self) -> Collection[str]:
        """Return the IDs of the jobs that have active runs."""
        return self._open.versions.keys()

    def versions_in_use(self, job_id: str) -> Collection[int]:
        """Return the versions that the job's active runs have."""
        return self._open.versions.get(job_id, ())

    def pending_catch_ups(self) -> dict[str, int]:
        """Return the number of pending catch-up runs by job id."""
        return {job_id: len(runs) for job_id, runs in self._open.catching_up.items()}

    def runs_of_flow(self, flow_id: str) -> Collection[Run]:
        """Return the active runs of a workflow run."""
        return self._open.by_flow.runs(flow_id)

    def runs_of_node(self, name: str) -> list[Run]:
        """Return a copy of the active runs that are assigned to a node."""
        return list(self._open.by_node.runs(name))

    def unclaimed_runs(self, name: str) -> Collection[Run]:
        """Return those of `runs_of_node` that are pending."""
        return self._open.unclaimed.runs(name)

    def nodes_with_unclaimed_runs(self) -> Collection[str]:
        return self._open.unclaimed.keys()

    def nodes_with_runs(self) -> list[str]:
        """Return the node names that runs are assigned to, including removed nodes."""
        return list(self._open.by_node)

    def load_of(self, name: str, *, without: str = "") -> int:
        """Return the number of runs that are assigned to a node, except the one with that id."""
        return len(runs := self._open.by_node.get(name, {})) - (without in runs)

    def queued_by_target(self) -> Mapping[str, Mapping[str, Run]]:
        """Return the queued runs that only one node may run, by its name and their id."""
        return self._open.queued_for

    def approval_deadlines(self) -> Iterator[tuple[datetime, str]]:
        """Yield the expiry time and the id of each run that awaits approval, earliest first."""
        yield from self._open.approvals

    def report_deadlines(self) -> Iterator[tuple[datetime, str]]:
        """Yield `report_by` and the ID of each unreported run, earliest first."""
        yield from self._open.reports

    def lock_blocker(
        self,
        run_id: str,
        locks: Sequence[str],
        granted: Mapping[str, Mapping[str, int]] = MappingProxyType({}),
    ) -> str:
        """Return a message naming a lock that the run cannot acquire; empty if there is none.

        `granted` are holders that are not in the state yet.
        """
        for name, places in map(parse_lock, locks):
            holders = {**self._open.held.get(name, {}), **granted.get(name, {})}
            holders.pop(run_id, None)
            if not has_room(places, holders):
                return f"the lock {name} is held by run {min(holders)}"
        return ""

    def _index(self, run: Run) -> None:
        self._open.add(run)
        self.queues.add(run)

    def _unindex(self, run: Run | None) -> None:
        if run is not None:
            self._open.remove(run)
            self.queues.remove(run)

    def _index_open_runs(self) -> None:
        self._open = _Indexes()
        self.queues = RunQueues()
        for run in self.open_runs.values():
            self._index(run)
        self.group_index.changed.clear()
        self.waits.changed.clear()
        self.waits.touched.clear()

    def _check_open_runs(self) -> None:
        fresh = _Indexes()
        for run in self.open_runs.values():
            fresh.add(run)
        for name, index in vars(self._open).items():
            assert index == getattr(fresh, name), f"open runs are indexed: {name}"
        queued = {run.id: run for run in self.open_runs.values() if run.is_queued}
        assert self.queues.runs == queued, "queued runs are indexed"
        for name, holders in self._open.held.items():
            # A reconnected run keeps its locks in addition to the runs that acquired them
            # meanwhile.
            given = [run_id for run_id in holders if self.open_runs[run_id].reconnected is None]
            assert len(given) <= min(holders.values()), f"{name} is held as often as it may be"
