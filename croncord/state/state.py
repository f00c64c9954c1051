# Replicated state: CONTRIBUTING.md says how to change it.
"""The replicated state: tables and their indexes.

Only `croncord.state.apply` may change it. This module knows no commands; each is in the module
of its subject.
"""

import hashlib
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime
from functools import cache
from typing import TYPE_CHECKING, Any, Generic, Never, TypeVar, cast

import msgspec
from sortedcontainers import SortedDict, SortedList

from croncord.domain.audit.entry import AuditEntry, AuditText
from croncord.domain.audit.hash_chain import ChainHead
from croncord.domain.auth.credentials import Account, JobAddress, Link, Secret, Token, User
from croncord.domain.calendar_model import Calendar
from croncord.domain.feature_level import LEVEL
from croncord.domain.model import Job, SavedView
from croncord.domain.node_model import JoinToken
from croncord.domain.runs.record import Run, WorkflowState
from croncord.domain.workers import WorkerIdentity, WorkerPolicy
from croncord.state.discovery import module_globals
from croncord.state.tables.delegation_table import DelegationTable
from croncord.state.tables.deleted_table import DeletedTable
from croncord.state.tables.job_versions import JobVersions, needed_versions
from croncord.state.tables.node_table import NodeTable, RemovedTable
from croncord.state.tables.open_runs import OpenRuns
from croncord.state.tables.packed_table import Store, in_memory
from croncord.state.tables.table import BaseTable, Table
from croncord.state.tables.tag_index import TagIndex

LOST_KEPT = 1000
KEYS_KEPT = 10_000
DELETED_KEPT = 10_000
DELETED_OF_NAME = 10

V = TypeVar("V")
T = TypeVar("T", str, tuple[datetime, str])


class Refusal(msgspec.Struct, frozen=True):
    """The reason that a command was rejected."""

    code: str
    """The first argument of `refuse`, such as `not_found`, `conflict` or `version`. `error_of` in
    `croncord.service.state_client` chooses the exception by it."""
    message: str
    field: str = ""


class StepReport(msgspec.Struct, frozen=True):
    """The audit text and the change events of one job in a batch."""

    audit: AuditText
    events: tuple[dict[str, object], ...]


if TYPE_CHECKING:  # `typing` has defaults only from Python 3.13
    import typing_extensions

    R_co = typing_extensions.TypeVar("R_co", covariant=True, default=Any)
else:
    R_co = TypeVar("R_co", covariant=True)


class Outcome(msgspec.Struct, Generic[R_co], frozen=True):
    """A command's result: a value or a rejection, and the run records that it finalized."""

    value: R_co = cast("Any", None)
    """None if the command was rejected."""
    refusal: Refusal | None = None
    rows: tuple[Run, ...] = ()
    steps: tuple[StepReport, ...] = ()
    audit_entries: tuple[AuditEntry, ...] = ()
    """Set for the replica's listeners."""
    is_unchanged: bool = False
    """A job was saved as it already was, so there is no audit entry or event."""


def refuse(code: str, message: str, field: str = "") -> Outcome[Never]:
    """Reject a command."""
    return Outcome(refusal=Refusal(code, message, field))


class ClusterState(OpenRuns):
    """The replicated tables. Only `apply` changes them."""

    def __init__(self, store: Store = in_memory, *, level: int = LEVEL) -> None:  # noqa: PLR0915 - one line for each table and index
        super().__init__()
        self.level = level
        """The cluster feature level; see `croncord.domain.feature_level`."""
        self.cluster_id = ""
        self.session_key = b""
        self.paused = False
        self.term = 0
        """The newest Raft term from which a leader command was accepted."""
        self.fence = 0
        """Fencing token, incremented with every assignment."""
        self.audit_head: ChainHead | None = None
        """Advanced by `croncord.state.audit.chained`. Not in `digest`: differing audit text must
        not stop a node."""
        self.jobs = Table(Job)
        self.definitions_stamp = object()
        """For readers on this node: replaced when a job is added, removed, edited or suspended."""
        self.versions = JobVersions(store)
        self.open_runs = Table(Run)
        self.lost = Table(Run)
        """Lost runs that a late result may still correct, oldest first."""
        self.unclosed = Table(Run)
        """Finished runs with an earlier lost attempt whose logs are not finalized yet."""
        self.nodes: NodeTable = NodeTable()
        self.removed = RemovedTable()
        self.join_tokens = Table(JoinToken)
        self.workers = Table(WorkerIdentity)
        self.worker_policies = Table(WorkerPolicy)
        """At most one entry; see `croncord.state.cluster.workers.worker_policy`."""
        self.tokens = Table(Token)
        self.addresses = Table(tuple[JobAddress, ...])
        """Webhooks and ping URLs by job ID."""
        self.users = Table(User)
        self.links = Table(Link)
        self.ended_sessions = Table(datetime)
        """Digests of sessions that were signed out, until their cookies expire."""
        self.keys = Table(str)
        """Idempotency keys of manual runs to run ids, oldest first."""
        self.request_digests = Table(str)
        """For those of these keys that have one, the digest of the request that used the key."""
        self.flows = Table(WorkflowState)
        """Workflow runs that have a join, by the ID of their first run, oldest first."""
        self.calendars = Table(Calendar)
        self.secrets = Table(Secret)
        self.views = Table(tuple[SavedView, ...])
        """Saved list views by owner."""
        self.label_limits = Table(int)
        """Concurrency limit by `key=value` label, across all nodes with that label."""
        self.deleted = Table(tuple[str, ...])
        """The most recent IDs of deleted jobs by name, used to find their run history."""
        self.deleted_jobs = DeletedTable()
        self.delegations = DelegationTable()
        self.nodes.watch(self.delegations.changed_nodes)
        self.deleted_jobs.watch(self.delegations.changed_jobs)
        self._names: SortedDict[str, str] = SortedDict()
        self._ids: SortedList[str] = SortedList()
        self._after: dict[str, set[str]] = {}
        """IDs of the downstream jobs by job name."""
        self._waiters: dict[str, set[str]] = {}
        """Likewise, of the jobs that name it in `wait_for`."""
        self._due: SortedList[tuple[datetime, str]] = SortedList()
        self.paused_jobs: set[str] = set()
        self.host_event_jobs: set[str] = set()
        """The IDs of the jobs with `on_join` or `on_boot`."""
        self.tagged = TagIndex()
        for declared in _feature_tables():
            if hasattr(self, declared.name):
                raise TypeError(f"the table name {declared.name!r} is already in use")
            setattr(self, declared.name, Table(declared.kind))

    def digest(self) -> str:
        """Return a hash of the state that is equal on nodes that applied the same commands.

        Empty tables are omitted, so a release that lacks one of them gets the same hash.
        """
        scalars = (
            self.cluster_id,
            self.session_key,
            self.paused,
            self.term,
            self.fence,
            self.level,
        )
        digests = {name: f"{table.digest:032x}" for name, table in self.tables().items() if table}
        state = msgspec.msgpack.encode((scalars, sorted(digests.items())))
        return hashlib.blake2b(state, digest_size=16).hexdigest()

    def tables(self) -> dict[str, BaseTable[Any]]:
        """Return all tables by name."""
        return {name: table for name, table in vars(self).items() if isinstance(table, BaseTable)}

    def rows(self) -> int:
        """Return the total number of entries in all tables."""
        return sum(map(len, self.tables().values()))

    # Reading

    @property
    def definitions_digest(self) -> tuple[int, int]:
        """Changes when a job is saved, deleted or restored, but not when it runs."""
        return self.versions.digest, self.deleted_jobs.digest

    def job_or_deleted(self, job_id: str) -> Job | None:
        """Return the job, also if it was deleted and can still be restored."""
        deleted = self.deleted_jobs.get(job_id)
        return deleted.job if deleted else self.jobs.get(job_id)

    def job_named(self, name: str) -> Job | None:
        job_id = self._names.get(name)
        return None if job_id is None else self.jobs[job_id]

    def user_with(self, account: Account) -> User | None:
        """Return the user who is linked to an identity provider account."""
        return next((user for user in self.users.values() if user.account == account), None)

    def jobs_after(self, name: str) -> list[Job]:
        """Return the jobs that the named job triggers, sorted by ID."""
        if name not in self._after:
            return []
        jobs = (self.jobs[job_id] for job_id in sorted(self._after[name]))
        return [job for job in jobs if name not in job.rights.suspended]

    def has_waiters(self, name: str) -> bool:
        return name in self._waiters

    def downstream_jobs(self, name: str, *, with_suspended: bool = False) -> list[Job]:
        """Return the other jobs that have the name in `after` or `wait_for`, sorted by ID."""
        waiters = self._waiters.get(name, set()) - {self._names.get(name)}
        job_ids = {*self._after.get(name, ()), *waiters}
        jobs = (self.jobs[job_id] for job_id in sorted(job_ids))
        return [job for job in jobs if with_suspended or name not in job.rights.suspended]

    def job_version(self, job_id: str, version: int) -> Job | None:
        """Return a version of a job, if it is still retained."""
        return self.versions.find(job_id, version, is_active=job_id in self.jobs_with_runs())

    def has_room(self, name: str, run_id: str) -> bool:
        """Check whether the node's capacity and label limits allow this run."""
        node = self.nodes.get(name)
        if node is None:
            return True  # the node is unknown, so the run will be reassigned
        if node.max_runs and self.load_of(name, without=run_id) >= node.max_runs:
            return False
        if not self.label_limits:
            return True
        labels = {f"{key}={value}" for key, value in node.labels.items()}
        return all(
            self.load_of_label(label, run_id) < self.label_limits[label]
            for label in labels & self.label_limits.keys()
        )

    def load_of_label(self, label: str, without: str = "") -> int:
        key, _, value = label.partition("=")
        index = self.nodes.index
        own = self.open_runs.get(without)
        if index.label_loads is None:
            index.label_loads = self._count_label_loads()
        return index.label_loads[key, value] - ((key, value) in self._labels_of(own))

    def _count_label_loads(self) -> Counter[tuple[str, str]]:
        runs = (run for name in self.nodes_with_runs() for run in self.runs_of_node(name))
        return Counter(label for run in runs for label in self._labels_of(run))

    def _labels_of(self, run: Run | None) -> list[tuple[str, str]]:
        node = self.nodes.get(run.node) if run and run.node else None
        return [*node.labels.items()] if node else []

    def run(self, run_id: str) -> Run | None:
        """Return a run that is active, lost or recently finished."""
        found = self.open_runs.get(run_id) or self.lost.get(run_id)
        rows = () if found else self.recent.get(self._filed.get(run_id, ""), ())
        return found or next((row for row in rows if row.id == run_id), None)

    def has_finished_run(self, run_id: str) -> bool:
        """Check whether a run is lost or recently finished, without decoding it."""
        return run_id in self.lost or run_id in self._filed

    def has_row(self, job_id: str, run_id: str) -> bool:
        """Check whether the job's run is active, lost or recently finished."""
        return run_id in self.open_runs or run_id in self.lost or self._filed.get(run_id) == job_id

    def unclosed_outputs(self) -> Iterator[tuple[Run, int, tuple[str, ...]]]:
        """Yield the run, attempt number and replicas of each lost attempt with unfinalized logs."""
        rows = {**self.unclosed, **self.lost}
        rows |= self._open.lacking_log.get("", {})
        for run in rows.values():
            yield from (
                (run, attempt.number, attempt.replicas)
                for attempt in run.attempts
                if attempt.lacks_log
            )
            if run.lacks_log:
                yield run, run.attempt, run.replicas

    def jobs_by_name(self, after: str | None = None, *, descending: bool = False) -> Iterator[Job]:
        """Yield the jobs in name order, starting after the given name."""
        names = _onward(self._names, after, descending=descending)
        return (self.jobs[self._names[name]] for name in names)

    def jobs_by_id(self, after: str) -> Iterator[Job]:
        return (self.jobs[job_id] for job_id in _onward(self._ids, after, descending=False))

    def jobs_by_tick(
        self, after: tuple[datetime, str] | None = None, *, descending: bool = False
    ) -> Iterator[Job]:
        """Yield the jobs that have a next scheduled time, ordered by that time and ID."""
        ticks = _onward(self._due, after, descending=descending)
        return (self.jobs[job_id] for _, job_id in ticks)

    def jobs_by_last_run(
        self, after: tuple[datetime, str] | None = None, *, descending: bool = False
    ) -> Iterator[Job]:
        """Yield the jobs that have a finished run, ordered by the newest one's time and job ID."""
        ended = _onward(self._ended, after, descending=descending)
        return (self.jobs[job_id] for _, job_id in ended)

    def next_due(self) -> datetime | None:
        """Return the earliest undecided scheduled time."""
        return self._due[0][0] if self._due else None

    def count_due(self, since: datetime, until: datetime) -> int:
        """Return the number of jobs whose next scheduled time is in that period."""
        return int(self._due.bisect_left((until, "")) - self._due.bisect_left((since, "")))

    def due_jobs(self, until: datetime, limit: int) -> tuple[list[Job], datetime | None]:
        """Return up to `limit` jobs that are due by `until`, earliest first.

        The second value is the earliest scheduled time that was left out, because it is after
        `until` or over the limit.
        """
        jobs: list[Job] = []
        for due, job_id in self._due:
            if due > until or len(jobs) == limit:
                return jobs, due
            jobs.append(self.jobs[job_id])
        return jobs, None

    # Changing: used by the handlers only

    def put_job(self, job: Job) -> None:
        """Store a job and update the indexes."""
        old = self.jobs.get(job.id)
        self.jobs[job.id] = job
        if old is None or old.spec is not job.spec or old.rights is not job.rights:
            self._index_definition(job, old)
        was_due = None if old is None else old.next_due
        if old is None or _delegated_parts(old) != _delegated_parts(job):
            self.delegations.mark(job)
        if was_due != job.next_due:
            self.waits.mark(job.id, min(filter(None, (was_due, job.next_due))))
            if was_due is not None:
                self._due.remove((was_due, job.id))
            if job.next_due is not None:
                self._due.add((job.next_due, job.id))

    def _index_definition(self, job: Job, old: Job | None) -> None:
        if old is None:
            self.definitions_stamp = object()
            self._ids.add(job.id)
        else:
            if old.name != job.name:
                del self._names[old.name]
            self._unlink(old)
            if (old.spec, old.rights) != (job.spec, job.rights):
                self.definitions_stamp = object()
                self.queues.job_changed(job.id)
            for resumed in map(self.job_named, old.rights.suspended):
                if resumed is not None and resumed.name not in job.rights.suspended:
                    self.waits.mark(resumed.id)
        self._names[job.name] = job.id
        self._link(job)
        if old is None or _dependencies(old) != _dependencies(job):
            self._mark_dependencies(job)
        self.tagged.put(job, old)

    def remove_job(self, job: Job) -> None:
        """Remove a job and its recent runs. See `prune_versions` for its versions."""
        ids = (*self.deleted.pop(job.name, ()), job.id)
        self.deleted[job.name] = ids[-DELETED_OF_NAME:]
        while len(self.deleted) > DELETED_KEPT:
            del self.deleted[next(iter(self.deleted))]
        self.tagged.remove(self.jobs.pop(job.id))
        self.definitions_stamp = object()
        del self._names[job.name]
        self._ids.remove(job.id)
        if job.next_due is not None:
            self._due.remove((job.next_due, job.id))
        self._unlink(job)
        self.delegations.mark(job)
        self._mark_dependencies(job)
        self.queues.job_changed(job.id)
        self._forget_recent(job.id)
        self.watches.pop(job.id, None)
        self.prune_versions(job.id)

    def unlist_deleted(self, job: Job) -> None:
        """Stop finding a restored job's run history by the name that it was deleted with."""
        if ids := tuple(it for it in self.deleted.get(job.name, ()) if it != job.id):
            self.deleted[job.name] = ids
        else:
            self.deleted.pop(job.name, None)

    def put_run(self, run: Run) -> None:
        """Store an active run."""
        old = self.open_runs.get(run.id)
        self._unindex(old)
        self.open_runs[run.id] = run
        self._index(run)
        self._move_label_load(old, run)

    def _move_label_load(self, old: Run | None, new: Run | None) -> None:
        if (loads := self.nodes.index.label_loads) is not None:
            loads.subtract(self._labels_of(old))
            loads.update(self._labels_of(new))

    def reopen_run(self, run: Run) -> None:
        """Store a lost or queued run as active again."""
        self.lost.pop(run.id, None)
        self.unclosed.pop(run.id, None)
        self._remove_recent(run)
        self.put_run(run)

    def close_run(self, run: Run) -> None:
        """Move a finished run from the active runs to its job's recent runs."""
        was_open = self.open_runs.pop(run.id, None)
        self._unindex(was_open)
        self._move_label_load(was_open, None)
        self.lost.pop(run.id, None)
        if run.state == "lost" and not run.is_unreported:  # a report needs no record to correct
            self.lost[run.id] = run
            while len(self.lost) > LOST_KEPT:
                del self.lost[next(iter(self.lost))]
        self.unclosed.pop(run.id, None)
        if any(attempt.lacks_log for attempt in run.attempts):
            self.unclosed[run.id] = run
            while len(self.unclosed) > LOST_KEPT:
                del self.unclosed[next(iter(self.unclosed))]
        if run.job_id in self.jobs:
            self._add_recent(self.jobs[run.job_id], run)
            if not run.target and not self.delegations.of_job(run.job_id):  # it may wait for this
                self.delegations.mark(self.jobs[run.job_id])
        elif run.job_id in self.run_summaries:
            self._add_to_summary(run)
        if was_open is not None:
            self.prune_versions(run.job_id)

    def put_version(self, job: Job) -> None:
        self._retain_versions(job.id, (*self.versions.get(job.id, ()), job))

    def prune_versions(self, job_id: str) -> None:
        """Drop versions that are neither recent nor used by an active run.

        A deleted job has recent ones only while it can be restored.
        """
        if job_id not in self.jobs_with_runs():
            self.versions.release(job_id)
        if job_id not in self.jobs or self.versions.needs_pruning(job_id):
            self._retain_versions(job_id, self.versions.get(job_id, ()))

    def _retain_versions(self, job_id: str, versions: tuple[Job, ...]) -> None:
        pinned = set(self._open.versions.get(job_id, ()))
        if delegations := self.delegations.of_job(job_id):  # their nodes may report these versions
            oldest = min(it.confirmed_version for it in delegations.values())
            pinned.update(it.version for it in versions if it.version >= oldest)
        is_kept = job_id in self.jobs or job_id in self.deleted_jobs
        needed = needed_versions(versions, pinned, job_exists=is_kept)
        if not needed:
            self.versions.pop(job_id, None)
        elif needed != self.versions.get(job_id):
            self.versions[job_id] = needed

    def remember_key(self, key: str, run_id: str, request_digest: str = "") -> None:
        """Store the run ID for an idempotency key, evicting the oldest keys."""
        self.keys[key] = run_id
        if request_digest:
            self.request_digests[key] = request_digest
        while len(self.keys) > KEYS_KEPT:
            oldest = next(iter(self.keys))
            del self.keys[oldest]
            self.request_digests.pop(oldest, None)

    def rebuild_indexes(self) -> None:
        """Derive every index from the tables, after they were restored from a snapshot."""
        self._names = SortedDict({job.name: job.id for job in self.jobs.values()})
        self._ids = SortedList(self.jobs)
        self._after = {}
        self._waiters = {}
        self.paused_jobs = set()
        self.host_event_jobs = set()
        self.delegations.wanted = {}
        self.tagged = TagIndex(self.jobs.values())
        for job in self.jobs.values():
            self._link(job)
        ticks = ((job.next_due, job.id) for job in self.jobs.values() if job.next_due is not None)
        self._due = SortedList(ticks)
        self._index_open_runs()
        self.nodes.index.label_loads = None
        self._index_recent()
        self.delegations.changed_jobs.clear()
        self.delegations.changed_nodes.clear()

    def check(self) -> None:
        """Raise AssertionError when an invariant does not hold."""
        fresh = ClusterState(level=self.level)
        copies = fresh.tables()
        for name, table in self.tables().items():
            for key, value in table.items():
                copies[name][key] = value
            assert copies[name].digest == table.digest, f"digest of {name}"
        fresh.rebuild_indexes()
        assert self._names == fresh._names, "job names are unique and indexed"
        assert self._ids == fresh._ids, "job IDs are indexed"
        assert self._after == fresh._after, "dependents are indexed"
        assert self._waiters == fresh._waiters, "waiting jobs are indexed"
        assert self._filed == fresh._filed, "recent rows are indexed"
        assert self.paused_jobs == fresh.paused_jobs, "paused jobs are indexed"
        assert self.tagged.contents() == fresh.tagged.contents(), "tags are indexed"
        assert self._ended == fresh._ended, "last runs are indexed"
        assert self._last_due == fresh._last_due, "due times of last runs are indexed"
        assert self.by_last_state == fresh.by_last_state, "jobs are indexed by last state"
        assert self._last_state == fresh._last_state, "last states are indexed"
        self._check_open_runs()
        assert self.nodes.index.label_loads in (None, self._count_label_loads()), "label loads"
        assert self.host_event_jobs == fresh.host_event_jobs, "jobs for joins and boots are indexed"
        assert self.delegations.wanted == fresh.delegations.wanted, "autonomous jobs are indexed"
        self.nodes.check()
        assert self.deleted_jobs.keys() == self.run_summaries.keys(), "deleted jobs are whole"
        assert not any(it in self.jobs for it in self.deleted_jobs), "deleted jobs are gone"
        assert self._due == fresh._due, "due times are indexed"
        assert all(run.is_open for run in self.open_runs.values()), "open runs are open"
        assert all(run.job_id in self.versions for run in self.open_runs.values()), "versions kept"
        closed = [run for rows in self.recent.values() for run in rows]
        assert not any(run.is_open for run in closed), "recent rows are final"
        assert not self.open_runs.keys() & {run.id for run in closed}, "one row per run"

    def _mark_dependencies(self, job: Job) -> None:
        """Include the jobs that name it in `after`, which they can do before it exists."""
        for job_id in (job.id, *self._after.get(job.name, ())):
            self.waits.mark_dependencies(job_id)

    def _link(self, job: Job) -> None:
        self.delegations.link(job)
        if job.spec.paused:
            self.paused_jobs.add(job.id)
        if job.spec.target.on_join or job.spec.target.on_boot:
            self.host_event_jobs.add(job.id)
        for entry in job.spec.after:
            self._after.setdefault(entry.job, set()).add(job.id)
        for name in job.spec.awaited_jobs:
            self._waiters.setdefault(name, set()).add(job.id)

    def _unlink(self, job: Job) -> None:
        self.delegations.unlink(job)
        self.paused_jobs.discard(job.id)
        self.host_event_jobs.discard(job.id)
        for name in (*job.spec.upstream_jobs, *job.spec.awaited_jobs):
            for index in (self._after, self._waiters):
                index.get(name, set()).discard(job.id)
                if not index.get(name):
                    index.pop(name, None)


def _delegated_parts(job: Job) -> tuple[object, ...]:
    return job.next_due, job.version, job.spec.paused, job.set_back


def _dependencies(job: Job) -> tuple[object, ...]:
    return job.name, job.spec.after, job.rights.suspended


@dataclass(frozen=True, eq=False)
class FeatureTable(Generic[V]):
    """Assigned to a name in any state module, adds a table to the state and its snapshots."""

    name: str
    """Stored in snapshots and the digest, so it must never change."""
    kind: type[V]

    def of(self, state: ClusterState) -> Table[V]:
        table: Table[V] = getattr(state, self.name)
        return table


@cache
def _feature_tables() -> list[FeatureTable[object]]:
    found = {value for _, value in module_globals() if isinstance(value, FeatureTable)}
    return sorted(found, key=lambda declared: declared.name)


def _onward(
    entries: SortedDict[T, Any] | SortedList[T], after: T | None, *, descending: bool
) -> Iterator[T]:
    first, last = (None, after) if descending else (after, None)
    found: Iterator[T] = entries.irange(first, last, (False, False), reverse=descending)
    return found
