# Replicated state: CONTRIBUTING.md says how to change it.
"""Index of the runs with `wait_for`, so that a command reads only those that it affects."""

from collections.abc import Iterator
from dataclasses import dataclass, field
from datetime import date, datetime
from typing import Any

from sortedcontainers import SortedList

from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import Run
from croncord.domain.runs.wait import AwaitedDay, Condition, Evidence, Wait
from croncord.state.tables.upstream_index import UpstreamIndex

Runs = dict[str, Run]
Dates = date | datetime | None
"""One date, the dates that may not have ended at a time, or all dates."""
DATE_SHIFT_DAYS = 2
"""The largest difference between the UTC date of an instant and its business date."""


@dataclass(slots=True)
class WaitIndex:
    new: Runs = field(default_factory=dict)
    """The waiting runs without `Wait.since`."""
    for_files: dict[str, dict[tuple[str, int], dict[tuple[Condition, ...], Runs]]] = field(
        default_factory=dict
    )
    """By required node, job ID and version, and file conditions: the runs that nodes check for."""
    files_revision: object = field(default_factory=object, compare=False)
    """Replaced when `for_files` changes."""
    pinned: dict[str, dict[tuple[object, ...], Runs]] = field(default_factory=dict)
    """By `Wait.node`, or empty for runs with a target: the unclaimed first attempts with the same
    files."""
    date_ends: SortedList[tuple[datetime, str]] = field(default_factory=SortedList)
    """The runs whose business date advances until they have their files."""
    for_jobs: dict[str, dict[date, dict[tuple[AwaitedDay, Evidence | None], Runs]]] = field(
        default_factory=dict
    )
    """By upstream job ID and date, then by the condition's `day` and `evidence`."""
    upstream: UpstreamIndex = field(default_factory=UpstreamIndex, compare=False)
    backfills: dict[tuple[str, str], SortedList[tuple[datetime, str]]] = field(default_factory=dict)
    """By job ID and backfill, the scheduled time and ID of each waiting run."""
    unstarted: dict[str, dict[str, Runs]] = field(default_factory=dict)
    """By job ID and workflow run ID, the runs that count toward `WAITING_MAX`."""
    deadlines: SortedList[tuple[datetime, str]] = field(default_factory=SortedList)
    changed: set[tuple[str, date]] = field(default_factory=set, compare=False)
    """The keys of `for_jobs` that the current command may have affected."""
    touched: set[tuple[str, Dates]] = field(default_factory=set, compare=False)
    """The jobs that it has changed, which may be upstream of an awaited job."""

    @property
    def has_changes(self) -> bool:
        return bool(self.changed or self.touched)

    def add(self, run: Run) -> None:
        self.mark(run.job_id, run.business_date)
        if run.wait is None:
            return
        for index, keys in self._places(run, run.wait):
            if index is self.for_files:
                self.files_revision = object()
            elif index is self.for_jobs:
                self.upstream.require(str(keys[0]))
            runs = index
            for key in keys:
                runs = runs.setdefault(key, {})
            runs[run.id] = run
        if run.is_waiting and run.wait.until is not None:
            self.deadlines.add((run.wait.until, run.id))
        if run.is_waiting and run.wait.since and run.wait.date_ends_at and run.wait.missing_files:
            self.date_ends.add((run.wait.date_ends_at, run.id))
        if run.is_waiting and run.backfill:
            waiting = self.backfills.setdefault((run.job_id, run.backfill), SortedList())
            waiting.add((run.nominal_time, run.id))

    def remove(self, run: Run) -> None:
        self.mark(run.job_id, run.business_date)
        if run.wait is None:
            return
        for index, keys in self._places(run, run.wait):
            if index is self.for_files:
                self.files_revision = object()
            _drop(index, *keys, run.id)
        if run.wait.until is not None:
            self.deadlines.discard((run.wait.until, run.id))
        if run.wait.date_ends_at is not None:
            self.date_ends.discard((run.wait.date_ends_at, run.id))
        if run.is_waiting and run.backfill:
            self.backfills[run.job_id, run.backfill].remove((run.nominal_time, run.id))
            if not self.backfills[run.job_id, run.backfill]:
                del self.backfills[run.job_id, run.backfill]

    def runs_for(self, job_id: str, day: date) -> Iterator[Run]:
        for runs in self.for_jobs.get(job_id, {}).get(day, {}).values():
            yield from runs.values()

    def lacking_same_files(self, run: Run, wait: Wait) -> Runs:
        of_node = self.for_files.get(run.required_node, {})
        return of_node.get((run.job_id, run.job_version), {}).get(wait.files, {})

    def needs_dates(self, run: Run, at: datetime) -> bool:
        ends_at = run.wait.date_ends_at if run.wait else None
        has_ended = ends_at is not None and ends_at <= at and (ends_at, run.id) in self.date_ends
        return has_ended or run.id in self.new

    def with_same_files(self, run: Run, wait: Wait) -> Runs:
        node, files = _pinned_keys(run, wait)
        return self.pinned.get(node, {}).get(files, {})

    def mark(self, job_id: str, dates: Dates = None) -> None:
        """Have the conditions on a job, and on the jobs downstream of it, checked again."""
        if self.for_jobs:
            self.mark_awaited(job_id, dates)
            self.touched.add((job_id, dates))

    def mark_awaited(self, job_id: str, dates: Dates) -> None:
        days = self.for_jobs.get(job_id, ())
        if dates is None:
            self.changed.update((job_id, it) for it in days)
        elif isinstance(dates, datetime):
            first = dates.toordinal() - DATE_SHIFT_DAYS
            self.changed.update((job_id, it) for it in days if it.toordinal() >= first)
        elif dates in days:
            self.changed.add((job_id, dates))

    def mark_dependencies(self, job_id: str) -> None:
        """Note that other jobs are upstream of this one now."""
        self.upstream.invalidate(job_id)
        if self.for_jobs:
            self.touched.add((job_id, None))

    def _places(self, run: Run, wait: Wait) -> Iterator[tuple[dict[Any, Any], tuple[object, ...]]]:
        """Yield each index that lists the run, with the keys that lead to its entry."""
        if _counts_toward_limit(run):
            yield self.unstarted, (run.job_id, run.flow_id)
        needs_its_files = wait.end in (None, "met")  # a released or expired wait does not
        if wait.node and _is_unclaimed(run) and needs_its_files:
            yield self.pinned, _pinned_keys(run, wait)
        if run.is_waiting:
            if wait.since is None:
                yield self.new, ()
            elif wait.needs_file_checks:
                yield self.for_files, (run.required_node, (run.job_id, run.job_version), wait.files)
        if run.is_waiting or _may_wait_again(run, wait):
            for it in wait.conditions:
                if it.day is not None:  # a condition on a job, once the leader has set its date
                    yield self.for_jobs, (it.job_id, it.day.date, (it.day, it.evidence))


def _counts_toward_limit(run: Run) -> bool:
    """Whether the run counts toward `WAITING_MAX`: it has no node, and is not part of a backfill."""
    return run.node is None and not run.inherited.is_backfill and not run.backfill


def _is_unclaimed(run: Run) -> bool:
    """Whether no node has claimed its first attempt."""
    return run.state is RunState.PENDING and not run.attempts


def _may_wait_again(run: Run, wait: Wait) -> bool:
    """If `extract` runs again before a node has claimed `load`, then `load` waits for it again."""
    return wait.end == "met" and wait.is_rechecked and _is_unclaimed(run)


def _pinned_keys(run: Run, wait: Wait) -> tuple[str, tuple[object, ...]]:
    return "" if run.target else wait.node, (run.job_id, run.job_version, run.target, wait.files)


def _drop(index: dict[Any, Any], key: object, *rest: object) -> None:
    """Remove an entry from nested dictionaries, and those that become empty."""
    if rest and key in index:
        _drop(index[key], *rest)
    if not rest or not index.get(key):
        index.pop(key, None)
