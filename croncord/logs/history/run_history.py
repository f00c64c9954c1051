"""On-disk run history of this node; implements the `RunHistory` port.

Tables (fields of index keys are separated by a zero byte):

- `run`: run ID -> run record
- `job_id`, `state`, `reason`, `node`, `trigger`, `flow`: value, run ID -> empty
- `job_state`: job, state, run ID -> empty; a single zero byte marks this index as complete
- `counts`: see `CountUpdate`
- `cutoffs`: job ID -> see `Cutoffs`
- `changes`: see `ChangeLog`
- `totals`: see `TotalsStore`

`Query` searches these indexes for the records of a page.
"""

import asyncio
import logging
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from datetime import datetime
from itertools import chain, islice
from operator import attrgetter
from pathlib import Path
from typing import Final, Self, TypeVar

from croncord.clock.pacing import checkpoint
from croncord.domain.retention import RetentionLimits
from croncord.domain.runs.record import Run
from croncord.domain.runs.summary import RunSummary, summary_of
from croncord.errors import FieldError, Invalid, StoreError
from croncord.logs.history.change_log import CHANGES, ChangeLog
from croncord.logs.history.counts import (
    COUNTS,
    ROWS,
    CountUpdate,
    Digests,
    is_complete,
    scanned_parts,
    stored_days,
    stored_parts,
)
from croncord.logs.history.cutoffs import CUTOFFS, load_cutoffs, store_cutoffs
from croncord.logs.history.day_store import DayStore
from croncord.logs.history.job_retention import excess_records
from croncord.logs.history.keys import (
    INDEXED,
    PAIR,
    bounds,
    day_ids,
    day_of_id,
    first_id,
    index_keys,
    newest_matching,
    pack_run,
    pair_key,
    unpack_run,
)
from croncord.logs.history.query import Query
from croncord.logs.history.revisions import Revisions
from croncord.logs.history.totals import TotalsStore
from croncord.logs.history.totals_table import TOTALS
from croncord.logs.output.blocks import DamagedError
from croncord.logs.store import Reading, Store, Writing
from croncord.protocol.ports import RunFilter

PAGE_ROWS: Final = 300
"""Page size for requests from other nodes."""

INDEXED_AT_ONCE: Final = 5000
COUNTED_AT_ONCE: Final = 20_000
COUNTING_PAUSE_SECONDS: Final = 0.1
_DELETIONS_READ_MAX: Final = 200
"""A larger deletion changes all revisions, because reading its records would take too long."""

_Result = TypeVar("_Result")
_ID = attrgetter("id")
_NOTHING = b""
_COMPLETE = b"\0"
_log = logging.getLogger(__name__)


class RunHistoryStore(DayStore[Run | None]):
    """The run history. A pending write of None deletes a record."""

    NAME = "run history"
    TABLE = ROWS
    SPACING_SECONDS = 10.0

    def __init__(self, store: Store) -> None:
        super().__init__(store)
        self.changes = ChangeLog(store)
        with store.read() as reading:
            self.cutoffs = load_cutoffs(reading)
        self.totals = TotalsStore(store, self.changes, self._transact)
        self.copied_count = 0
        """The number of records that were copied from other members."""
        self._changed_jobs: set[str] = set()
        self._has_damage = False
        """A record was found corrupted, which the stored checksums do not show to other nodes."""
        self._revisions = Revisions()
        self._unwritten_keys: dict[str, set[bytes]] | None = None
        """By job ID, with deletions under "". Built by the first reader after a commit."""

    @classmethod
    def _open(cls, path: Path) -> Store:
        store = Store(path, [ROWS, *INDEXED, PAIR, COUNTS, CUTOFFS, CHANGES, TOTALS])
        _complete_pairs(store)
        return store

    @classmethod
    async def start(cls, path: Path) -> Self:
        history = await super().start(path)
        await history.totals.load()
        return history

    async def stop(self) -> None:
        await self.totals.close()
        await super().stop()

    def sync_revision(self) -> int | None:
        return None if self.is_filling or self.lacks_rows.is_set() else self.copied_count

    def revision(self, key: str = "") -> int:
        return self._revisions.of(key)

    def put(self, rows: Sequence[Run]) -> None:
        """Insert or replace records. They are readable at once, and durable after `flush`.

        A record never replaces one that corrects it.
        """
        kept: dict[bytes, Run] = {}
        for run in rows:
            key = run.id.encode()
            may_be_outdated = run.is_unreported or run.never_started
            held = (kept.get(key) or self._if_readable(run.id)) if may_be_outdated else None
            if held is None or not held.corrects(run):
                kept[key] = run
                self._revisions.change(run)
        self.totals.add(rows)
        self._write(kept)
        buffered = len(self._waiting)
        self._let_go()
        if len(self._waiting) < buffered:
            self._unwritten_keys = None
            self._revisions.change_all()

    def _if_readable(self, run_id: str) -> Run | None:
        try:
            return self.get(run_id)
        except StoreError as error:
            self._note_damage(str(error))
            return None

    async def delete(self, run_ids: Sequence[str]) -> None:
        """Delete records and wait until that is on disk. Works on a full disk too."""
        if len(run_ids) > _DELETIONS_READ_MAX:
            self._revisions.change_all()
        else:
            for run in filter(None, map(self.get, run_ids)):
                self._revisions.change(run)
        self._write({run_id.encode(): None for run_id in run_ids})
        await self._writer.flush_relief()
        self.totals.note_changes(len(run_ids))

    def get(self, run_id: str) -> Run | None:
        key = run_id.encode()
        for changes in (self._waiting, self._in_flight):
            if key in changes:
                return changes[key]
        if not key:
            return None
        with self._store.read() as reading:
            value = reading.get(ROWS, key)
        return None if value is None else self._decode_or_none(value)

    def get_many(self, run_ids: Sequence[str]) -> list[Run | None]:
        """Return `get` for each ID, reading in one transaction."""
        keys = [run_id.encode() for run_id in run_ids]
        with self._store.read() as reading:
            values = {key: reading.get(ROWS, key) for key in keys}
        found = {key: self._decode_or_none(it) for key, it in values.items() if it is not None}
        return list(map({**found, **self._in_flight, **self._waiting}.get, keys))

    def _decode_or_none(self, value: bytes) -> Run | None:
        """Decode a record. A corrupted one counts as missing and is fetched from another node."""
        try:
            return unpack_run(value)
        except DamagedError as error:
            self._note_damage(str(error))
            return None

    def _note_damage(self, message: str) -> None:
        _log.error("%s", message)
        self._has_damage = True
        self.lacks_rows.set()

    def page(self, where: RunFilter, *, limit: int, before: str = "") -> list[Run]:
        """Return up to `limit` records with IDs below `before`, latest scheduled time first.

        `since` is inclusive, `until` exclusive. The search stops after 50,000 steps, which happens
        only with two filters that each match very many records but never the same one.
        """
        found = chain.from_iterable(self._batches(where, limit, before))
        return sorted(found, key=_ID, reverse=True)[:limit]

    async def paced_page(self, where: RunFilter, *, limit: int, before: str = "") -> list[Run]:
        """Like `page`, but without blocking the event loop for long."""
        found: list[Run] = []
        for batch in self._batches(where, limit, before):
            found += batch
            await checkpoint()
        return sorted(found, key=_ID, reverse=True)[:limit]

    def _batches(self, where: RunFilter, limit: int, before: str) -> Iterator[list[Run]]:
        """Yield the candidates for a page. No transaction is open between two batches."""
        low, high = bounds(where, before)
        recent = self._unwritten(where.job_id)
        yield newest_matching(filter(None, recent.values()), where, limit, before)
        query = Query(where, low, high, limit)
        while limit > 0 and not query.is_done:
            with self._store.read() as reading:
                keys = (key for key in query.advance(reading) if key not in recent)
                values = (reading.get(ROWS, key) for key in keys)
                runs = (self._decode_or_none(value) for value in values if value is not None)
                batch = list(islice((run for run in runs if run is not None), limit))
            limit -= len(batch)
            yield batch

    def _unwritten(self, job_id: str | None) -> dict[bytes, Run | None]:
        """Return the pending writes; with a job ID, only its records and all deletions."""
        if not job_id:
            return {**self._in_flight, **self._waiting}
        if self._unwritten_keys is None:
            self._unwritten_keys = {}
            _add_keys(self._unwritten_keys, self._unwritten(""))
        keys = chain(*(self._unwritten_keys.get(it, ()) for it in (job_id, "")))
        return {key: self._waiting.get(key, self._in_flight.get(key)) for key in keys}

    def _write(self, rows: Mapping[bytes, Run | None]) -> None:
        super()._write(rows)
        if self._unwritten_keys is not None:
            _add_keys(self._unwritten_keys, rows)

    def newest(self, job_id: str, limit: int) -> list[RunSummary]:
        return [summary_of(run) for run in self.page(RunFilter(job_id=job_id), limit=limit)]

    @staticmethod
    def _day_of(key: bytes) -> str:
        return day_of_id(key.decode())

    @staticmethod
    def _day_keys(day: str) -> tuple[bytes, bytes]:
        first, last = day_ids(day)
        return first.encode(), last.encode()

    async def days(self) -> Digests:
        """Return the record count and checksum for each UTC day (`YYYYMMDD`).

        It first writes the waiting records, so that `parts` and `rows_from` have them too.
        """
        await self.try_to_flush()
        stored = self._stored_digests(stored_days)
        return await super().days() if stored is None else stored

    async def parts(self, day: str) -> Digests:
        """Return the same as `days` for the parts of one day, by ID prefix. Raises Invalid."""
        try:
            day_ids(day)
        except (ValueError, OverflowError):
            raise Invalid([FieldError("day", "must be in YYYYMMDD format")]) from None
        stored = self._stored_digests(lambda reading: stored_parts(reading, day))
        if stored is not None:
            return stored
        return await self._store.inspect(lambda reading: scanned_parts(reading, day))

    async def verify(self, day: str) -> None:
        """Read the records of a day. If any is corrupted, have it fetched from another node."""

        def is_intact(reading: Reading) -> bool:
            try:
                stored = stored_parts(reading, day)
            except DamagedError:
                return False
            return not is_complete(reading) or stored == scanned_parts(reading, day)

        if not await self._store.inspect(is_intact):
            self._day_counts.pop(day, None)
            self._note_damage(f"the run records of day {day} do not match their checksum")
            await self._discard_counts()

    def _stored_digests(self, read: Callable[[Reading], Digests]) -> Digests | None:
        """Return None if the digests must be computed from the records."""
        with suppress(DamagedError), self._store.read() as reading:
            if not self._has_damage and is_complete(reading):
                return read(reading)
        return None

    async def inspect(self, work: Callable[[Reading], _Result]) -> _Result:
        """Read the tables on disk in another thread."""
        return await self._store.inspect(work)

    async def save_cutoffs(self) -> None:
        """Write the changed cutoffs, which must not change meanwhile. Raises StoreError."""
        changed = {job_id: self.cutoffs.by_job.get(job_id) for job_id in self.cutoffs.unsaved}
        if changed:
            await self._transact(lambda writing: store_cutoffs(writing, changed))
            self.cutoffs.unsaved.clear()

    def take_changed_jobs(self) -> set[str]:
        """Return the jobs whose records were written to disk since the last call."""
        changed, self._changed_jobs = self._changed_jobs, set()
        return changed

    async def excess(self, limits: Mapping[str, RetentionLimits], until: datetime) -> list[str]:
        """Return the IDs of the records on disk that exceed these jobs' limits on runs and bytes.

        Records scheduled at or after `until` do not count. Missing counts are built first.
        Raises StoreError.
        """
        end = first_id(until)

        def find(reading: Reading) -> list[str] | None:
            if not is_complete(reading):
                return None
            found = (excess_records(reading, job_id, keep, end) for job_id, keep in limits.items())
            return [key.decode() for keys in found for key in keys]

        try:
            while (found := await self._store.inspect(find)) is None:
                while not await self._writer.between_batches(self._count_more):
                    await asyncio.sleep(COUNTING_PAUSE_SECONDS)
        except DamagedError:
            await self._discard_counts()
            raise
        return found

    def _count_more(self) -> bool:
        with self._change() as (_, counts):
            return counts.extend(COUNTED_AT_ONCE)

    async def _discard_counts(self) -> None:
        def discard() -> None:
            with self._change() as (_, counts):
                counts.discard()

        await self._writer.between_batches(discard)

    async def _transact(self, work: Callable[[Writing], _Result]) -> _Result:
        def write() -> _Result:
            with self._change() as (writing, _):
                return work(writing)

        return await self._writer.between_batches(write)

    @contextmanager
    def _change(self, keys: Iterable[bytes] = ()) -> Iterator[tuple[Writing, CountUpdate]]:
        """Begin a write transaction that changes these records.

        A write that bypasses this method invalidates the counts and the change log.
        """
        with self._store.write() as writing:
            counts = CountUpdate(writing)
            yield writing, counts
            counts.save()
            self.changes.append(writing, (key.decode() for key in keys))

    async def rows_from(self, first: str, last: str) -> list[Run]:
        """Return one page of records on disk with IDs from `first` to `last` (exclusive)."""
        rows = await asyncio.to_thread(self.rows, first.encode(), last.encode(), PAGE_ROWS)
        return [run for _, value in rows if (run := self._decode_or_none(value)) is not None]

    def job_ids(self) -> list[str]:
        """Return the IDs of the jobs that have records on disk."""
        found: list[str] = []
        key = b""
        with self._store.read() as reading:
            while True:
                item = next(reading.from_key("job_id", key), None)
                if item is None:
                    return found
                prefix = item[0].partition(b"\0")[0]
                found.append(prefix.decode())
                key = prefix + b"\1"

    def _commit(self, batch: Mapping[bytes, Run | None]) -> None:
        with self._change(batch) as (writing, counts):
            deleted = []
            for key, run in batch.items():
                replaced = _replace(writing, counts, key, run)
                if run is None and replaced is not None:
                    deleted.append(replaced)
            self.totals.before_deletion(writing, deleted)

    def _settle(self, batch: Mapping[bytes, Run | None]) -> None:
        super()._settle(batch)
        self._unwritten_keys = None
        self._changed_jobs.update(run.job_id for run in batch.values() if run is not None)

    def _relief(self) -> Callable[[], None] | None:
        changes = {**self._in_flight, **self._waiting}
        deleted = {key: None for key, run in changes.items() if run is None}
        return (lambda: self._commit(deleted)) if deleted else None


def _add_keys(by_job: dict[str, set[bytes]], rows: Mapping[bytes, Run | None]) -> None:
    for key, run in rows.items():
        by_job.setdefault(run.job_id if run else "", set()).add(key)


def _complete_pairs(store: Store) -> None:
    """Build the job and state index for records from a release that lacked it."""
    with store.read() as reading:
        if reading.get(PAIR, _COMPLETE) is not None:
            return
    first = b""
    while True:
        with store.read() as reading:
            rows = list(islice(reading.from_key(ROWS, first), INDEXED_AT_ONCE))
        with store.write() as writing:
            for _key, value in rows:
                with suppress(DamagedError):  # indexed when it is fetched from another node
                    writing.put(*pair_key(unpack_run(value)), _NOTHING)
            if not rows:
                writing.put(PAIR, _COMPLETE, _NOTHING)
                return
        first = rows[-1][0] + b"\0"


def _replace(writing: Writing, counts: CountUpdate, key: bytes, run: Run | None) -> Run | None:
    """Write or delete a record, and return the one that was there."""
    stored = writing.get(ROWS, key)
    value = b"" if run is None else pack_run(run)
    if run is not None and value == stored:
        return run
    replaced = None
    old: set[tuple[str, bytes]] = set()
    new: set[tuple[str, bytes]] = set()
    if stored is not None:
        try:
            replaced = unpack_run(stored)
        except DamagedError:
            counts.discard()  # its index entries remain; readers skip entries without a record
        else:
            old.update(index_keys(replaced))
            counts.change(key, stored, replaced, -1)
    if run is None:
        writing.delete(ROWS, key)
    else:
        writing.put(ROWS, key, value)
        new.update(index_keys(run))
        counts.change(key, value, run, 1)
    for field, entry in old - new:
        writing.delete(field, entry)
    for field, entry in new - old:
        writing.put(field, entry, _NOTHING)
    return replaced
