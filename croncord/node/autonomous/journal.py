"""The node's durable record of its delegations, and of each time that it has not reported.

The store has these keys: `job/JOB`, `progress/JOB` and `entry/JOB/MILLISECONDS`.
"""

import asyncio
import logging
from collections.abc import Iterable, Iterator
from datetime import datetime, timedelta
from heapq import nsmallest
from itertools import takewhile
from typing import Final

import msgspec

from croncord.domain.delegation import Entry, Terms
from croncord.domain.feature_level import OLDEST_LEVEL
from croncord.domain.jobs.timetable import Timetable
from croncord.domain.model import Job, Value
from croncord.domain.runs.record import milliseconds
from croncord.node.autonomous.entries import Entries
from croncord.node.autonomous.ports import Store
from croncord.protocol.ports import LogKey

log = logging.getLogger(__name__)

ENTRIES_MAX: Final = 10_000
MILLISECOND: Final = timedelta(milliseconds=1)

_encode = msgspec.msgpack.encode
_decode = msgspec.msgpack.decode


class FormerSchedule(Value, frozen=True, kw_only=True):
    """A replaced schedule, by which the leader had already decided the times up to `until`."""

    job: Job
    first_due: datetime | None
    until: datetime


class Definition(Value, frozen=True, kw_only=True):
    terms: Terms
    job: Job | None
    """None if the delegation was recalled before this node learned of it."""
    former: tuple[FormerSchedule, ...] = ()
    level: int = OLDEST_LEVEL
    """The cluster's feature level, which decides how the script starts."""


class Progress(Value, frozen=True, kw_only=True):
    done_until: datetime
    """No time up to this one starts any more, unless the clock is set back."""
    sent_until: datetime
    """The cluster may know the times up to this one, so they never become due again."""
    shard: tuple[int, int]


class LocalJob:
    """A delegated job. Only `Journal` changes what is stored."""

    def __init__(self, job_id: str, definition: Definition, progress: Progress) -> None:
        self.id = job_id
        self.definition = definition
        self.progress = progress
        self.entries = Entries()
        self.look_at: datetime | None = progress.done_until
        """When it has to be decided again; None for never."""
        self.queued: datetime | None = None
        """The time that waits for a running script."""
        self.late: tuple[datetime, float] | None = None
        """The time that waits for the cluster's confirmation, and since when."""
        self.undecided_from: datetime | None = None
        """The job's first time that is in the cluster's future, as far as this node knows."""
        self.delay = timedelta()
        """How late its last script started."""

    @property
    def terms(self) -> Terms:
        return self.definition.terms

    def key_of(self, entry: Entry) -> LogKey:
        return LogKey(entry.run_id(self.id, self.terms.target), 1)

    def times_after(self, after: datetime) -> Iterator[datetime]:
        """Yield the scheduled times that have no entry. Raises ScheduleError."""
        return (it for it in self._scheduled_after(after) if not self.entries.has(it))

    def _scheduled_after(self, after: datetime) -> Iterator[datetime]:
        for it in self.definition.former:
            if after < it.until:
                yield from takewhile(it.until.__ge__, times_of(it.job, it.first_due, after))
                after = it.until
        if self.definition.job is not None:
            yield from times_of(self.definition.job, self.terms.first_due, after)


def times_of(job: Job, first_due: datetime | None, after: datetime) -> Iterator[datetime]:
    timetable = Timetable(msgspec.structs.replace(job, next_due=first_due), {})
    if first_due is not None and after < first_due:
        return timetable.from_next_due()
    return timetable.undecided(after + MILLISECOND)


class Journal:
    """Changes take effect in memory at once, and on disk with the next `sync`."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._unwritten: dict[str, bytes | None] = {}
        self.count = 0
        self._writing = asyncio.Lock()
        self.jobs: dict[str, LocalJob] = {}
        self.unsynced: set[str] = set()
        """The jobs with changes that must be on disk before anything starts or is reported."""

    def load(self) -> None:
        stored = self._store.load()
        for key in [it for it in stored if it.startswith("job/")]:
            job_id = key.removeprefix("job/")
            definition = _decode(stored.pop(key), type=Definition)
            progress = _decode(stored.pop(f"progress/{job_id}"), type=Progress)
            self.jobs[job_id] = LocalJob(job_id, definition, progress)
        self.count = len(stored)
        for key, value in stored.items():
            self.jobs[key.split("/")[1]].entries.add(_decode(value, type=Entry))

    async def sync(self) -> None:
        """Write all changes if a job is `unsynced`. Raises StoreError, and keeps them then."""
        async with self._writing:
            while self.unsynced:
                changes, self._unwritten = self._unwritten, {}
                try:
                    await self._store.write(changes)
                except BaseException:
                    self._unwritten = changes | self._unwritten
                    raise
                if not self._unwritten:
                    self.unsynced.clear()

    def begin(self, job_id: str, definition: Definition, progress: Progress) -> LocalJob:
        local = self.jobs[job_id] = LocalJob(job_id, definition, progress)
        self.define(local, definition)
        self.advance(local)
        return local

    def define(self, local: LocalJob, definition: Definition) -> None:
        local.definition = definition
        self._unwritten[f"job/{local.id}"] = _encode(definition)

    def advance(self, local: LocalJob, **progress: object) -> None:
        local.progress = msgspec.structs.replace(local.progress, **progress)
        self._unwritten[f"progress/{local.id}"] = _encode(local.progress)

    def end(self, local: LocalJob) -> None:
        self.remove(local, local.entries)
        del self.jobs[local.id]
        self._unwritten |= {f"job/{local.id}": None, f"progress/{local.id}": None}

    def add(self, local: LocalJob, entries: Iterable[Entry]) -> None:
        for entry in entries:
            local.entries.add(entry)
            self._unwritten[_entry_key(local, entry)] = _encode(entry)
            self.count += 1

    def remove(self, local: LocalJob, entries: Iterable[Entry]) -> None:
        for entry in [*entries]:
            local.entries.remove(entry)
            self._unwritten[_entry_key(local, entry)] = None
            self.count -= 1

    def trim(self) -> list[LogKey]:
        """Drop the entries over the limit, and return the attempts that will never be reported.

        Times that did not start go first, and a frequent job does not displace a nightly one.
        """
        if self.count <= ENTRIES_MAX:
            return []
        ranked = (
            (entry.has_started, index - len(local.entries), local.id, entry)
            for local in self.jobs.values()
            for index, entry in enumerate(local.entries)
            if index < len(local.entries) - 1
        )
        dropped = nsmallest(self.count - ENTRIES_MAX + ENTRIES_MAX // 100, ranked)
        log.warning("too many unreported runs: %d old ones will stay lost", len(dropped))
        for _, _, job_id, entry in dropped:
            self.remove(self.jobs[job_id], [entry])
        return [self.jobs[job_id].key_of(it) for started, _, job_id, it in dropped if started]


def _entry_key(local: LocalJob, entry: Entry) -> str:
    return f"entry/{local.id}/{milliseconds(entry.time)}"
