# Replicated state: CONTRIBUTING.md says how to change it.
"""Updates a job's result, one finished run at a time.

A result has entries for each node. The indexes here keep the cost of a run independent of their number.
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping
from datetime import datetime
from typing import Protocol, TypeVar

from croncord.domain.feature_level import Rule
from croncord.domain.jobs.eligibility import EligibilityTables
from croncord.domain.jobs.result import JobResult, RunEntry, is_current_scope, was_never_due
from croncord.domain.model import Job
from croncord.domain.runs.placement import cleared_scopes, overlap_scope
from croncord.domain.runs.record import Run, slots_above
from croncord.domain.runs.status import status

_Key = TypeVar("_Key")


class ResultTables(EligibilityTables, Protocol):
    """What a builder reads of `croncord.state.state.ClusterState`."""

    def has(self, rule: Rule) -> bool:
        """Check whether the rule applies at the cluster's feature level."""


class _Latest:
    """`JobResult.latest`."""

    def __init__(self, entries: Mapping[str, RunEntry]) -> None:
        self.entries: dict[str, RunEntry] = {}
        self.failures = 0
        self.exempt_nodes: Counter[str] = Counter()
        self.idle_nodes: Counter[str] = Counter()
        self._due: datetime | None = None
        self._below: defaultdict[str, set[str]] = defaultdict(set)
        self._without_lane: defaultdict[str, set[str]] = defaultdict(set)
        for slot, entry in entries.items():
            self._put(slot, entry)

    @property
    def due(self) -> datetime | None:
        return self._due if self.entries else None

    def offer(self, slot: str, entry: RunEntry) -> None:
        """Store the entry in place of those in overlapping slots, unless one of them is newer."""
        rivals = {it for it in (slot, *slots_above(slot)) if it in self.entries}
        rivals |= self._below.get(slot, set())
        if entry.lane:  # a stored step can lack its lane, although its rerun has one
            rivals |= self._without_lane.get(entry.flow, set())
        if not _has_newer((self.entries[it] for it in rivals), entry):
            for rival in rivals:
                self._remove(rival)
            self._put(slot, entry)

    def _put(self, slot: str, entry: RunEntry) -> None:
        self.entries[slot] = entry
        self._due = entry.nominal_time
        for slots in self._sets_of(slot, entry):
            slots.add(slot)
        self._count(entry, 1)

    def _remove(self, slot: str) -> None:
        entry = self.entries.pop(slot)
        for slots in self._sets_of(slot, entry):
            slots.remove(slot)
        self._count(entry, -1)

    def _sets_of(self, slot: str, entry: RunEntry) -> list[set[str]]:
        sets = [self._below[it] for it in slots_above(slot)]
        return sets if entry.lane else [*sets, self._without_lane[entry.flow]]

    def _count(self, entry: RunEntry, change: int) -> None:
        if status(entry).job == "failure":
            self.failures += change
        elif status(entry).job == "exempt":
            _add(self.exempt_nodes, entry.target, change)
        elif status(entry).dependents == "nothing":
            _add(self.idle_nodes, entry.target, change)


class _Conclusive:
    """`JobResult.conclusive`."""

    def __init__(self, entries: Mapping[str, RunEntry]) -> None:
        self.entries: dict[str, RunEntry] = {}
        self.failed: dict[str, RunEntry] = {}
        self.broken: dict[str, RunEntry] = {}
        self.run_ids: Counter[str] = Counter()
        self.due_times: Counter[datetime] = Counter()
        for scope, entry in entries.items():
            self._put(scope, entry)

    def offer(self, scope: str, entry: RunEntry, replaces: Iterable[str]) -> None:
        """Store the entry in place of those of these scopes, unless one of them is newer."""
        rivals = {it for it in (scope, *replaces) if it in self.entries}
        if not _has_newer((self.entries[it] for it in rivals), entry):
            for rival in rivals:
                self.remove(rival)
            self._put(scope, entry)

    def withdraw(self, run_id: str) -> None:
        """Remove a run's entries, if any: a lost run may turn out to have been killed."""
        if run_id in self.run_ids:
            for scope in [key for key, it in self.entries.items() if it.id == run_id]:
                self.remove(scope)

    def remove(self, scope: str) -> None:
        entry = self.entries.pop(scope)
        self.failed.pop(scope, None)
        self.broken.pop(scope, None)
        _add(self.run_ids, entry.id, -1)
        _add(self.due_times, entry.nominal_time, -1)

    def _put(self, scope: str, entry: RunEntry) -> None:
        self.entries[scope] = entry
        if status(entry).job == "failure":
            self.failed[scope] = entry
        if status(entry).broke != "no":
            self.broken[scope] = entry
        self.run_ids[entry.id] += 1
        self.due_times[entry.nominal_time] += 1


class ResultBuilder:
    """A mutable `JobResult`."""

    def __init__(self, result: JobResult) -> None:
        self._latest = _Latest(result.latest)
        self._conclusive = _Conclusive(result.conclusive)
        self._dropped = dict(result.dropped)
        self._succeeded_at = result.succeeded_at

    def __len__(self) -> int:
        return len(self._latest.entries) + len(self._conclusive.entries) + len(self._dropped)

    def result(self) -> JobResult:
        return JobResult(
            latest=dict(self._latest.entries),
            conclusive=dict(self._conclusive.entries),
            dropped=dict(self._dropped),
            succeeded_at=self._succeeded_at,
        )

    def add(self, run: Run, job: Job, tables: ResultTables) -> None:
        """Add a run that has finished, or whose record was corrected."""
        if was_never_due(run):
            return
        if run.node_left and run.shard_count == 1:  # a boot run whose worker left is no result
            return
        entry = RunEntry.of(run)
        scope = overlap_scope(job.spec.target, run.target)
        slot = f"{entry.flow} {run.slot}"
        self._add_to_latest(slot, entry)
        is_first_of_due_time = len(self._latest.entries) == 1
        if is_first_of_due_time:  # this scans all nodes, so it is not repeated for each of them
            self._forget_former_nodes(job, tables)
        meaning = status(run).job
        if meaning == "success" and run.had_no_work and tables.has(Rule.IDLE_RUNS):
            self._add_idle(run, slot, job, tables)
            return
        if meaning in ("success", "failure"):
            self._conclusive.offer(scope, entry, cleared_scopes(job.spec, run.target))
            self._forget_dropped(scope, until=run.nominal_time)
        else:
            self._conclusive.withdraw(run.id)
        if meaning == "dropped":
            self._dropped[scope] = entry
        elif meaning == "success":
            is_newest = self._conclusive.entries.get(scope) is entry
            if _is_late_report(run) or (is_newest and self._is_complete(entry, job, tables)):
                self._succeeded_at = _last_success(run, self._succeeded_at)
        elif meaning == "exempt":
            self._complete_others(run, slot, job, tables)

    def _add_idle(self, run: Run, slot: str, job: Job, tables: ResultTables) -> None:
        """Leave the last success or failure in place for a run that had nothing to do."""
        self._conclusive.withdraw(run.id)
        self._forget_dropped(overlap_scope(job.spec.target, run.target), until=run.nominal_time)
        if run.shard_count > 1:
            self._complete_others(run, slot, job, tables)

    def _complete_others(self, run: Run, slot: str, job: Job, tables: ResultTables) -> None:
        """If n1 has succeeded, and n2 then leaves or has nothing to do, the job has succeeded."""
        entry = RunEntry.of(run)
        is_newest = self._latest.entries.get(slot) == entry
        if is_newest and self._is_complete(entry, job, tables):
            self._succeeded_at = _last_success(run, self._succeeded_at)

    def has_success_for(self, due: datetime) -> bool:
        """Whether a node has done its work for that due time."""
        failed = sum(it.nominal_time == due for it in self._conclusive.failed.values())
        return self._conclusive.due_times[due] > failed

    def ran_without_errors(self, nodes: int, job: Job, tables: ResultTables) -> bool:
        """Whether that many nodes have finished the newest due time, and no script went wrong."""
        idle = self._idle_nodes(tables)
        broken = (it for it in self._conclusive.broken.values() if it.target not in idle)
        return len(self._latest.entries) >= nodes and not _concerns_job(broken, job, tables)

    def _idle_nodes(self, tables: ResultTables) -> Collection[str]:
        """Return those that had nothing to do for the newest due time. Only the others count.

        A former primary that once failed must not hide the successes of the new one forever.
        """
        if not tables.has(Rule.IDLE_RUNS):
            return ()
        return self._latest.idle_nodes

    def _add_to_latest(self, slot: str, entry: RunEntry) -> None:
        due = self._latest.due
        if due is None or due < entry.nominal_time:
            self._latest = _Latest({slot: entry})
        elif due == entry.nominal_time:
            self._latest.offer(slot, entry)

    def _forget_dropped(self, scope: str, until: datetime) -> None:
        """Once the run for 10:00 has a result, the one that was skipped at 9:00 no longer counts."""
        for key in {"", scope} & self._dropped.keys():
            if self._dropped[key].nominal_time <= until:
                del self._dropped[key]

    def _forget_former_nodes(self, job: Job, tables: EligibilityTables) -> None:
        for scope in [*self._conclusive.entries]:
            if not is_current_scope(scope, job, tables):
                self._conclusive.remove(scope)
        for scope in [*self._dropped]:
            if not is_current_scope(scope, job, tables):
                del self._dropped[scope]

    def _is_complete(self, entry: RunEntry, job: Job, tables: ResultTables) -> bool:
        """Whether all nodes have succeeded for the entry's due time or a later one."""
        latest = self._latest
        conclusive = self._conclusive
        done = sum(
            count for due, count in conclusive.due_times.items() if due >= entry.nominal_time
        )
        exempt = len(latest.exempt_nodes) if latest.due == entry.nominal_time else 0
        idle = self._idle_nodes(tables)
        if done < max(1, entry.shard_count - exempt - len(idle)):
            return False
        failed = (it for it in conclusive.failed.values() if it.target not in idle)
        if _concerns_job(failed, job, tables):
            return False
        return not latest.failures or not self.result().failures(job, tables)


def replaced_by(result: JobResult, run: Run) -> JobResult | None:
    """Return what a builder would, at a fraction of its cost, if the run replaces all entries."""
    meaning = status(run).job
    is_whole = not (run.target or run.is_later or run.node_left) and run.shard_count == 1
    if not is_whole or run.had_no_work or meaning not in ("success", "failure"):
        return None
    if result.dropped or any(result.conclusive):
        return None
    entry = RunEntry.of(run)
    for old in (*result.latest.values(), *result.conclusive.values()):
        if old.nominal_time >= entry.nominal_time or old.flow == entry.flow:
            return None
    succeeded_at = result.succeeded_at
    if meaning == "success":
        succeeded_at = _last_success(run, succeeded_at)
    latest = {f"{entry.flow} {run.slot}": entry}
    return JobResult(latest=latest, conclusive={"": entry}, succeeded_at=succeeded_at)


def _is_late_report(run: Run) -> bool:
    """Whether the job's only node has reported the run in a backlog.

    Its success counts despite newer entries: those may be unreported, and turn out to be skips.
    """
    return bool(run.late_report) and run.shard_count == 1


def _last_success(run: Run, known: datetime | None) -> datetime:
    ended = run.finished_at or run.decided_at
    return max(ended, known or ended)


def _has_newer(rivals: Iterable[RunEntry], entry: RunEntry) -> bool:
    return any(it.id != entry.id and it.supersedes(entry) for it in rivals)


def _concerns_job(entries: Iterable[RunEntry], job: Job, tables: EligibilityTables) -> bool:
    scopes = (overlap_scope(job.spec.target, it.target) for it in entries)
    return any(is_current_scope(scope, job, tables) for scope in scopes)


def _add(counts: Counter[_Key], key: _Key, change: int) -> None:
    counts[key] += change
    if not counts[key]:
        del counts[key]


def result_of_runs(runs: Iterable[Run], job: Job, tables: ResultTables) -> JobResult:
    builder = ResultBuilder(JobResult())
    for run in sorted(runs, key=lambda run: RunEntry.of(run).order):
        builder.add(run, job, tables)
    return builder.result()
