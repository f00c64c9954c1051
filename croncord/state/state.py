# Replicated state: CONTRIBUTING.md says how to change it.
"""What the cluster has agreed, as tables.

House rules: only `croncord.state.apply` changes it. This file keeps the tables and their indexes
together and knows no command; what commands mean is in `jobs_apply`, `runs_apply`, `nodes_apply`.
"""

import hashlib
from collections.abc import Iterator
from datetime import datetime
from typing import Any, TypeVar

import msgspec
from sortedcontainers import SortedDict, SortedList

from croncord.domain.audit.entry import AuditEntry
from croncord.domain.audit.hash_chain import ChainHead
from croncord.domain.auth.credentials import Account, JobAddress, Link, Secret, Token, User
from croncord.domain.model import Calendar, Job, JoinToken, Node, RemovedNode, SavedView
from croncord.domain.runs.record import Flow, Run
from croncord.domain.workers import WorkerIdentity, WorkerPolicy
from croncord.state.job_versions import JobVersions, needed_versions
from croncord.state.open_runs import OpenRuns
from croncord.state.packed_table import Store, in_memory
from croncord.state.table import BaseTable, Table
from croncord.state.tag_index import TagIndex

LOST_KEPT = 1000
KEYS_KEPT = 10_000
DELETED_KEPT = 10_000
DELETED_OF_NAME = 10

T = TypeVar("T", str, tuple[datetime, str])


class Refusal(msgspec.Struct, frozen=True):
    """Why a command changed nothing."""

    code: str
    """not_found, conflict, version, stale_term, behind, invalid, forbidden, malformed."""
    message: str
    field: str = ""


class Outcome(msgspec.Struct, frozen=True):
    """What applying a command gave: a value or a refusal, and the ledger rows it made final."""

    value: Any = None
    refusal: Refusal | None = None
    rows: tuple[Run, ...] = ()
    old_message: str = ""
    audit_entry: AuditEntry | None = None
    """Set for the replica's listeners, if the command has an entry."""


def refuse(code: str, message: str, field: str = "", *, before: str = "") -> Outcome:
    """Refuse a command. Below feature level 4, `apply` returns the wording `before`, if given."""
    return Outcome(refusal=Refusal(code, message, field), old_message=before)


class ClusterState(OpenRuns):
    """The agreed tables. Changed only by `apply`; everybody else reads."""

    def __init__(self, store: Store = in_memory) -> None:  # noqa: PLR0915 - one line for each table and index
        super().__init__()
        self.cluster_id = ""
        self.session_key = b""
        self.paused = False
        self.level = 1
        """Which fields, commands and rules count; see `croncord.domain.feature_level`."""
        self.term = 0
        """Newest term a leader's decision was accepted from."""
        self.fence = 0
        """Grows with every launch decision."""
        self.audit_head: ChainHead | None = None
        """Moved by `audit_chain`. Not in `digest`: differing audit text must not stop a node."""
        self.jobs: Table[Job] = Table()
        self.versions = JobVersions(store)
        self.open_runs: Table[Run] = Table()
        self.lost: Table[Run] = Table()
        """Rows that the truth may still replace, oldest first."""
        self.unclosed: Table[Run] = Table()
        """Final rows with an earlier attempt that was lost and whose output is not agreed yet."""
        self.nodes: Table[Node] = Table()
        self.removed: Table[RemovedNode] = Table()
        """Disks that were members once, oldest first."""
        self.join_tokens: Table[JoinToken] = Table()
        self.workers: Table[WorkerIdentity] = Table()
        self.worker_policies: Table[WorkerPolicy] = Table()
        """At most one entry; see `croncord.state.workers_apply.worker_policy`."""
        self.tokens: Table[Token] = Table()
        self.addresses: Table[tuple[JobAddress, ...]] = Table()
        """Secret addresses that start a job, by its id."""
        self.users: Table[User] = Table()
        self.links: Table[Link] = Table()
        self.ended_sessions: Table[datetime] = Table()
        """Digests of sessions that were signed out, until their cookies expire."""
        self.keys: Table[str] = Table()
        """Idempotency keys of manual runs to run ids, oldest first."""
        self.request_digests: Table[str] = Table()
        """For those of these keys that have one, the digest of the request that used the key."""
        self.flows: Table[Flow] = Table()
        """Those with a job that waits for several, by the run that began them, oldest first."""
        self.calendars: Table[Calendar] = Table()
        self.secrets: Table[Secret] = Table()
        self.views: Table[tuple[SavedView, ...]] = Table()
        """Saved views of lists, by whose they are."""
        self.label_limits: Table[int] = Table()
        """Labels as `key=value` to how many runs all nodes with them may have at once."""
        self.deleted: Table[tuple[str, ...]] = Table()
        """Names of deleted jobs to the ids of the last that had it, so that their rows are found."""
        self._names: SortedDict[str, str] = SortedDict()
        self._after: dict[str, set[str]] = {}
        """Names of jobs to the ids of those that run after them."""
        self._due: SortedList[tuple[datetime, str]] = SortedList()
        self.paused_jobs: set[str] = set()
        self.tagged = TagIndex()

    def digest(self) -> str:
        """Hash of everything agreed: equal on nodes that applied the same commands.

        What is empty is not in it, so a release without one of the tables has the same.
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
        agreed = msgspec.msgpack.encode((scalars, sorted(digests.items())))
        return hashlib.blake2b(agreed, digest_size=16).hexdigest()

    def tables(self) -> dict[str, BaseTable[Any]]:
        """All tables by name."""
        return {name: table for name, table in vars(self).items() if isinstance(table, BaseTable)}

    def rows(self) -> int:
        """How many entries all tables have together."""
        return sum(map(len, self.tables().values()))

    # Reading

    def job_named(self, name: str) -> Job | None:
        """Return the job of that name."""
        job_id = self._names.get(name)
        return None if job_id is None else self.jobs[job_id]

    def user_with(self, account: Account) -> User | None:
        """Return whoever signs in with that account at an identity provider."""
        return next((user for user in self.users.values() if user.account == account), None)

    def calendars_of(self, job: Job) -> list[Calendar]:
        """Return the calendars that a job names."""
        found = (self.calendars.get(name) for name in job.spec.calendars)
        return [calendar for calendar in found if calendar is not None]

    def jobs_after(self, name: str, *, with_suspended: bool = False) -> list[Job]:
        """Return the jobs that run after the one of that name, in the order of their ids."""
        jobs = (self.jobs[job_id] for job_id in sorted(self._after.get(name, ())))
        return [job for job in jobs if with_suspended or name not in job.rights.suspended]

    def job_version(self, job_id: str, version: int) -> Job | None:
        """Return a definition as it was, while it is kept."""
        return self.versions.find(job_id, version, is_active=job_id in self.jobs_with_runs())

    def has_room(self, name: str, run_id: str) -> bool:
        """Whether a node may have the run besides those that it, and its labels, have in hand."""
        node = self.nodes.get(name)
        if node is None:
            return True  # whoever gave it there did not know yet; it is taken away again
        if node.max_runs and self.load_of(name, without=run_id) >= node.max_runs:
            return False
        labels = {f"{key}={value}" for key, value in node.labels.items()}
        return all(
            self._load_of_label(label, run_id) < self.label_limits[label]
            for label in labels & self.label_limits.keys()
        )

    def _load_of_label(self, label: str, without: str) -> int:
        key, _, value = label.partition("=")
        busy = filter(None, map(self.nodes.get, self.nodes_with_runs()))
        names = (node.name for node in busy if node.labels.get(key) == value)
        return sum(self.load_of(name, without=without) for name in names)

    def run(self, run_id: str) -> Run | None:
        """Return a run that is open, lost, or among the last of its job."""
        found = self.open_runs.get(run_id) or self.lost.get(run_id)
        rows = () if found else self.recent.get(self._filed.get(run_id, ""), ())
        return found or next((row for row in rows if row.id == run_id), None)

    def has_row(self, job_id: str, run_id: str) -> bool:
        """Whether the job's run is open, lost, or among its last ones."""
        if run_id in self.open_runs or run_id in self.lost:
            return True
        rows = self.recent.get(job_id, ()) if run_id in self._filed else ()
        return any(row.id == run_id for row in rows)

    def unclosed_outputs(self) -> Iterator[tuple[Run, int, tuple[str, ...]]]:
        """Yield the attempts that were lost without an agreed output: row, number, who keeps it."""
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
        """Yield the jobs whose names come after the given one, in the order of names."""
        names = _onward(self._names, after, descending=descending)
        return (self.jobs[self._names[name]] for name in names)

    def jobs_by_tick(
        self, after: tuple[datetime, str] | None = None, *, descending: bool = False
    ) -> Iterator[Job]:
        """Yield the jobs that have a next tick, in the order of it and of their ids."""
        ticks = _onward(self._due, after, descending=descending)
        return (self.jobs[job_id] for _, job_id in ticks)

    def jobs_by_last_run(
        self, after: tuple[datetime, str] | None = None, *, descending: bool = False
    ) -> Iterator[Job]:
        """Yield the jobs that have a final row, in the order of the newest one's time and of their ids."""
        ended = _onward(self._ended, after, descending=descending)
        return (self.jobs[job_id] for _, job_id in ended)

    def next_due(self) -> datetime | None:
        """Nominal time of the earliest undecided tick."""
        return self._due[0][0] if self._due else None

    def due_jobs(self, until: datetime, limit: int) -> tuple[list[Job], datetime | None]:
        """Jobs whose next tick is not after `until`, earliest first, at most `limit`.

        The second value is the earliest tick that was left out: later than `until`, or over the
        limit.
        """
        jobs: list[Job] = []
        for due, job_id in self._due:
            if due > until or len(jobs) == limit:
                return jobs, due
            jobs.append(self.jobs[job_id])
        return jobs, None

    # Changing: used by the handlers only

    def put_job(self, job: Job) -> None:
        """Store a job under its id, keeping names and due times in step."""
        old = self.jobs.get(job.id)
        if old is not None:
            if old.name != job.name:
                del self._names[old.name]
            self._unlink(old)
            if (old.spec, old.rights) != (job.spec, job.rights):
                self.queues.job_changed(job.id)
        self.jobs[job.id] = job
        self._names[job.name] = job.id
        self._link(job)
        self.tagged.put(job, old)
        was_due = None if old is None else old.next_due
        if was_due != job.next_due:
            if was_due is not None:
                self._due.remove((was_due, job.id))
            if job.next_due is not None:
                self._due.add((job.next_due, job.id))

    def remove_job(self, job: Job) -> None:
        """Forget a job and its recent rows; versions that open runs pin stay."""
        ids = (*self.deleted.pop(job.name, ()), job.id)
        self.deleted[job.name] = ids[-DELETED_OF_NAME:]
        while len(self.deleted) > DELETED_KEPT:
            del self.deleted[next(iter(self.deleted))]
        self.tagged.remove(self.jobs.pop(job.id))
        del self._names[job.name]
        if job.next_due is not None:
            self._due.remove((job.next_due, job.id))
        self._unlink(job)
        self.queues.job_changed(job.id)
        self._forget_recent(job.id)
        self.watches.pop(job.id, None)
        self.prune_versions(job.id)

    def put_run(self, run: Run) -> None:
        """Store an open run."""
        self._unindex(self.open_runs.get(run.id))
        self.open_runs[run.id] = run
        self._index(run)

    def reopen_run(self, run: Run) -> None:
        """Take a row that was final, or that waited, among the open ones as it is now."""
        self.lost.pop(run.id, None)
        self.unclosed.pop(run.id, None)
        self._remove_recent(run)
        self.put_run(run)

    def close_run(self, run: Run) -> None:
        """File a final row: out of the open ones, into the recent ones of its job."""
        was_open = self.open_runs.pop(run.id, None)
        self._unindex(was_open)
        self.lost.pop(run.id, None)
        if run.state == "lost":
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
        if was_open is not None:
            self.prune_versions(run.job_id)

    def put_version(self, job: Job) -> None:
        """Keep this definition as a version."""
        self._retain_versions(job.id, (*self.versions.get(job.id, ()), job))

    def prune_versions(self, job_id: str) -> None:
        """Drop versions that are neither recent nor needed by an open run."""
        if job_id not in self.jobs_with_runs():
            self.versions.release(job_id)
        if job_id not in self.jobs or self.versions.needs_pruning(job_id):
            self._retain_versions(job_id, self.versions.get(job_id, ()))

    def _retain_versions(self, job_id: str, versions: tuple[Job, ...]) -> None:
        pinned = self._open.versions.get(job_id, {}).keys()
        needed = needed_versions(versions, pinned, job_exists=job_id in self.jobs)
        if not needed:
            self.versions.pop(job_id, None)
        elif needed != self.versions.get(job_id):
            self.versions[job_id] = needed

    def remember_key(self, key: str, run_id: str, request_digest: str = "") -> None:
        """Remember what an idempotency key led to; the oldest keys are forgotten."""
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
        self._after, self.paused_jobs = {}, set()
        self.tagged = TagIndex(self.jobs.values())
        for job in self.jobs.values():
            self._link(job)
        ticks = ((job.next_due, job.id) for job in self.jobs.values() if job.next_due is not None)
        self._due = SortedList(ticks)
        self._index_open_runs()
        self._index_recent()

    def check(self) -> None:
        """Raise AssertionError when an invariant does not hold."""
        fresh = ClusterState()
        copies = fresh.tables()
        for name, table in self.tables().items():
            for key, value in table.items():
                copies[name][key] = value
            assert copies[name].digest == table.digest, f"digest of {name}"
        fresh.rebuild_indexes()
        assert self._names == fresh._names, "job names are unique and indexed"
        assert self._after == fresh._after, "dependents are indexed"
        assert self._filed == fresh._filed, "recent rows are indexed"
        assert self.paused_jobs == fresh.paused_jobs, "paused jobs are indexed"
        assert self.tagged.contents() == fresh.tagged.contents(), "tags are indexed"
        assert self._ended == fresh._ended, "last runs are indexed"
        assert self._last_due == fresh._last_due, "due times of last runs are indexed"
        assert self._last_state == fresh._last_state, "last states are indexed"
        assert self.last_states == fresh.last_states, "last states are counted"
        self._check_open_runs()
        assert self._due == fresh._due, "due times are indexed"
        assert all(run.is_open for run in self.open_runs.values()), "open runs are open"
        assert all(run.job_id in self.versions for run in self.open_runs.values()), "versions kept"
        closed = [run for rows in self.recent.values() for run in rows]
        assert not any(run.is_open for run in closed), "recent rows are final"
        assert not self.open_runs.keys() & {run.id for run in closed}, "one row per run"

    def _link(self, job: Job) -> None:
        if job.spec.paused:
            self.paused_jobs.add(job.id)
        for entry in job.spec.after:
            self._after.setdefault(entry.job, set()).add(job.id)

    def _unlink(self, job: Job) -> None:
        self.paused_jobs.discard(job.id)
        for name in {entry.job for entry in job.spec.after}:
            self._after[name].discard(job.id)
            if not self._after[name]:
                del self._after[name]


def _onward(
    entries: SortedDict[T, Any] | SortedList[T], after: T | None, *, descending: bool
) -> Iterator[T]:
    first, last = (None, after) if descending else (after, None)
    found: Iterator[T] = entries.irange(first, last, (False, False), reverse=descending)
    return found
