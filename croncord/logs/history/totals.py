"""Keeps the daily totals of this node; implements the `RunTotals` port.

New runs wait in memory and are saved by the thousand. After a crash, the change log names the
records that were not saved, and the journal has those that retention has deleted meanwhile.
"""

import asyncio
import logging
from collections import Counter
from collections.abc import AsyncIterator, Callable, Collection, Iterable, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from functools import partial
from itertools import islice
from typing import Final, Protocol, TypeVar

from msgspec.structs import replace

from croncord.clock.pacing import checkpoint, paced
from croncord.domain.runs.record import Run, milliseconds
from croncord.domain.totals import Total, TotalsIndex, TotalsPage
from croncord.errors import StoreError
from croncord.logs.history import totals_table as table
from croncord.logs.history.change_log import ChangeLog
from croncord.logs.history.counts import ROWS
from croncord.logs.history.keys import unpack_run
from croncord.logs.history.totals_cell import (
    DAY_MS,
    FAILURE_BITS,
    Entry,
    Packed,
    Place,
    Result,
    entries_of,
    from_bytes,
    marks_between,
    pieces_of,
    sum_up,
    to_bytes,
)
from croncord.logs.history.totals_table import TOTALS, Entries, Progress
from croncord.logs.output.blocks import DamagedError
from croncord.logs.store import Reading, Store, Writing

SAVED_EVERY: Final = 5000
"""Written or deleted run records."""
UNSAVED_MAX: Final = 100_000
"""Runs that wait for a failing disk. Beyond that, they are fetched from other members later."""
AT_ONCE: Final = 1000
"""Cells or records in one transaction."""
SCAN_PAUSE_SECONDS: Final = 0.05
_READ_AT_ONCE: Final = 100
_PAGE_BYTES: Final = 256 * 1024
_ALL: Final = b"~"
_READER: Final = "totals"

T = TypeVar("T")
_News = Sequence[tuple[Place, Sequence[Entry] | Packed]]
_log = logging.getLogger(__name__)


class Transact(Protocol):
    async def __call__(self, work: Callable[[Writing], T]) -> T:
        """Run `work` in a transaction of the run history, in its thread. Raises StoreError."""


class TotalsStore:
    """Use it only on the event loop's thread. All async methods can raise StoreError."""

    def __init__(self, store: Store, changes: ChangeLog, transact: Transact) -> None:
        self._store = store
        self._changes = changes
        self._transact = transact
        self._unsaved: dict[int, dict[str, list[Entry]]] = {}
        self._changes_since_save = 0
        self._saving = asyncio.Lock()
        self._save_task: asyncio.Task[None] | None = None
        self._progress = Progress(position=changes.end(), scan_before=_ALL)
        self._saved: Progress | None = None
        self._damaged_days: set[int] = set()
        self._revisions: Counter[int] = Counter()
        self.failure_revision = 0
        self.lacks_runs = asyncio.Event()
        """Set when the other members must be asked for their totals."""
        self.is_copying = False
        changes.hold(_READER)

    async def load(self) -> None:
        """Find the runs that were not saved. This writes nothing, so it works on a full disk."""

        def read() -> list[tuple[Place, Entry]]:
            with self._store.read() as reading:
                saved = table.load_progress(reading)
                found = []
                changed = saved and self._changes.after(saved.position, enough=10 * SAVED_EVERY)
                if saved and changed and changed[1] == self._progress.position:
                    self._progress = self._saved = saved
                    found = _entries(reading.get(ROWS, it.encode()) for it in {*changed[0]})
                elif saved and changed:  # too many to hold, but no other release has deleted any
                    self._progress = replace(saved, scan_before=_ALL)
                elif reading.count(ROWS) <= AT_ONCE:
                    self._progress = replace(self._progress, scan_before=b"")
                    found, _ = _scan(reading, _ALL)
                return found + [it for _, row in table.journal(reading) for it in row or ()]

        try:
            self._remember(await asyncio.to_thread(read))
        except StoreError as error:  # the node must still start and run jobs
            _log.error("cannot read the daily totals: %s", error)
            self._recount(None)

    async def close(self) -> None:
        if self._save_task is not None:
            self._save_task.cancel()
            await asyncio.wait([self._save_task])

    # Counting

    def add(self, runs: Iterable[Run]) -> None:
        """Count these records, which the caller is about to write."""
        self._remember(entries_of(runs))

    def before_deletion(self, writing: Writing, runs: Sequence[Run]) -> None:
        """Keep what the totals need of the records that a transaction deletes. In its thread."""
        if entries := entries_of(runs):
            table.append_to_journal(writing, entries)

    async def retract(self, runs: Iterable[Run]) -> None:
        """Stop counting these records, on all members."""
        entries = entries_of(runs)
        self._remember([(at, it._replace(result=Result.RETRACTED.value)) for at, it in entries])
        self.failure_revision += 1
        await self.save()

    async def mark_gap(self, job_ids: Iterable[str], since: datetime, until: datetime) -> None:
        """Record that these jobs may have had runs of which no member knows."""
        for job_id in job_ids:
            self._remember([*marks_between(job_id, since, until, Result.GAP)])
            if self._changes_since_save >= SAVED_EVERY:
                await self.save()
        await self.save()

    def _remember(self, entries: Entries) -> None:
        for (day, job_id), entry in entries:
            self._unsaved.setdefault(day, {}).setdefault(job_id, []).append(entry)
            self._revisions[day] += 1
            self.failure_revision += _is_failure(entry)
        self.note_changes(len(entries))

    def note_changes(self, count: int) -> None:
        """Start saving once enough records have been written or deleted."""
        self._changes_since_save += count
        is_idle = self._save_task is None or self._save_task.done()
        if is_idle and self._changes_since_save >= SAVED_EVERY:
            self._save_task = asyncio.create_task(self._try_to_save(), name="totals-save")

    async def _try_to_save(self) -> None:
        try:
            await self.save()
        except StoreError as error:
            _log.warning("cannot save the daily totals yet: %s", error)
            if sum(len(it) for day in self._unsaved.values() for it in day.values()) > UNSAVED_MAX:
                self._unsaved.clear()
                self._recount(None)

    async def save(self) -> None:
        """Write the runs in memory and in the journal to their cells."""
        async with self._saving:
            changes, self._changes_since_save = self._changes_since_save, 0
            position = self._changes.end()
            unsaved = [
                ((day, job_id), [*entries])
                for day, jobs in self._unsaved.items()
                for job_id, entries in sorted(jobs.items())
            ]
            await self._remove_damaged()
            for first in range(0, len(unsaved), AT_ONCE):
                batch = unsaved[first : first + AT_ONCE]
                await self._merge(batch)
                self._forget(batch)
            await self._empty_journal()
            if changes or unsaved or self._progress != self._saved:
                self._progress = replace(self._progress, position=position)
                await self._save_progress()

    def _forget(self, saved: Iterable[tuple[Place, list[Entry]]]) -> None:
        for (day, job_id), entries in saved:
            jobs = self._unsaved[day]
            # A new list, because readers may hold the old one.
            if later := jobs.pop(job_id)[len(entries) :]:
                jobs[job_id] = later
            if not jobs:
                del self._unsaved[day]

    async def _empty_journal(self) -> None:
        def read(reading: Reading) -> dict[bytes, Entries | None]:
            rows = {}
            count = 0
            for key, entries in table.journal(reading):
                rows[key] = entries
                if (count := count + len(entries or ())) >= AT_ONCE:
                    break
            return rows

        def delete(keys: Iterable[bytes], writing: Writing) -> None:
            for key in keys:
                writing.delete(TOTALS, key)

        while rows := await self._store.inspect(read):
            if None in rows.values():
                _log.error("the journal of the daily totals is corrupted")
                self._recount(None)
            await self._merge(_by_place(it for row in rows.values() for it in row or ()))
            await self._transact(partial(delete, rows))

    async def _save_progress(self) -> None:
        progress = self._progress
        await self._transact(lambda writing: table.store_progress(writing, progress))
        self._saved = progress
        self._changes.release(progress.position, _READER)

    async def _merge(self, news: _News) -> None:
        def write(writing: Writing) -> tuple[set[int], set[int]]:
            changed = set()
            damaged = set()
            for place, runs in news:
                try:
                    if table.merge(writing, place, runs):
                        changed.add(place[0])
                except DamagedError:
                    damaged.add(place[0])
            return changed, damaged

        changed, damaged = await self._transact(write)
        self._revisions.update(changed)
        self.failure_revision += bool(changed)
        if damaged:
            self._damaged_days |= damaged
            await self._remove_damaged()
            await self._merge(news)

    async def _remove_damaged(self) -> None:
        for day in sorted(self._damaged_days):
            _log.error("daily totals of %s are corrupted", _instant(day * DAY_MS).date())
            self._recount(self._complete_since_ms())
            await self._save_progress()
            await self._transact(partial(table.remove_damaged, day=day))
            self._damaged_days.discard(day)

    def _recount(self, complete_since_ms: int | None) -> None:
        """Have lost totals rebuilt from the records and from the other members."""
        self._progress = replace(
            self._progress, scan_before=_ALL, complete_since_ms=complete_since_ms
        )
        self.lacks_runs.set()

    async def count_history(self) -> None:
        """Count the records that were stored without being counted, newest first."""
        await self.save()
        while before := self._progress.scan_before:
            entries, rest = await self._store.inspect(partial(_scan, before=before))
            async with self._saving:
                await self._merge(_by_place(entries))
                await self._empty_journal()
                if self._progress.scan_before == before:
                    self._progress = replace(self._progress, scan_before=rest)
                await self._save_progress()
            await asyncio.sleep(SCAN_PAUSE_SECONDS)

    async def declare_complete(self, since_ms: int) -> None:
        """Record that this node has every run that was scheduled since then."""
        known = self._progress.complete_since_ms
        if known is None or since_ms < known:
            self._progress = replace(self._progress, complete_since_ms=since_ms)
            await self.save()

    async def delete_before(self, first_day: int) -> None:
        for day in await self._store.inspect(table.checksums):
            if day < first_day:
                await self._transact(partial(table.delete_day, day=day))
                self._revisions[day] += 1

    async def verify(self, day: int) -> None:
        """Read a day's cells, so that corrupted ones are found while other members have them."""
        async for _ in self._cells(day, None):
            pass

    # Copies for other members and backups

    async def index(self) -> TotalsIndex:
        await self.save()
        since = self._complete_since_ms()
        if self._progress.scan_before:
            since = None
        return TotalsIndex(
            checksums=await self._store.inspect(table.checksums), complete_since_ms=since
        )

    async def page(self, last: Place) -> TotalsPage:
        day, after = last
        cells = []
        size = 0
        async for job_id, packed in self._stored_cells(day, after):
            pieces = [packed]
            if len(packed.columns) > _PAGE_BYTES:
                pieces = await asyncio.to_thread(list, pieces_of(packed))
            cells += [(job_id, to_bytes(it)) for it in pieces]
            size += len(packed.sums) + len(packed.columns)
            if size >= _PAGE_BYTES or len(cells) >= AT_ONCE:
                break
        return TotalsPage(day=day, cells=cells)

    async def put(self, page: TotalsPage) -> None:
        """Add the runs of a page from another member or a backup."""
        async with self._saving:
            await self._merge([((page.day, job_id), from_bytes(it)) for job_id, it in page.cells])

    # Reading

    @property
    def is_counting(self) -> bool:
        return bool(self._progress.scan_before) or self.is_copying

    def complete_since(self) -> datetime | None:
        since = self._complete_since_ms()
        return None if since is None or self.is_counting else _instant(since)

    def _complete_since_ms(self) -> int | None:
        since = self._progress.complete_since_ms
        if since is None:
            return None
        return max([since, *((day + 1) * DAY_MS for day in self._damaged_days)])

    def revision(self, until: datetime) -> int:
        last = milliseconds(until) // DAY_MS
        return sum(count for day, count in self._revisions.items() if day <= last)

    async def sum_into(
        self, totals: Sequence[Total], edges: Sequence[datetime], job_ids: Collection[str] | None
    ) -> None:
        bounds = [*map(milliseconds, edges)]
        for day in _days(bounds):
            async for _, packed, unsaved in self._cells(day, job_ids):
                sum_up(day, packed, unsaved, bounds, totals)

    async def by_job(
        self,
        since: datetime,
        until: datetime,
        job_ids: Collection[str] | None = None,
        *,
        only_failures: bool = False,
    ) -> dict[str, Total]:
        found: dict[str, Total] = {}
        bounds = [milliseconds(since), milliseconds(until)]
        for day in _days(bounds):
            async for job_id, packed, unsaved in self._cells(day, job_ids):
                has_failures = packed is not None and packed.result_bits & FAILURE_BITS
                if has_failures or not only_failures or any(map(_is_failure, unsaved)):
                    sum_up(day, packed, unsaved, bounds, [found.setdefault(job_id, Total())])
        return {
            job_id: total
            async for job_id, total in paced(found.items())
            if (total.failures if only_failures else total.states)
        }

    async def _cells(
        self, day: int, job_ids: Collection[str] | None
    ) -> AsyncIterator[tuple[str, Packed | None, Sequence[Entry]]]:
        """Yield the saved and the unsaved runs of each job."""
        if job_ids is None:
            unsaved = dict(self._unsaved.get(day, {}))  # first, as a save moves them to the disk
            async for job_id, stored in self._stored_cells(day):
                yield job_id, stored, unsaved.pop(job_id, ())
            async for job_id, waiting in paced(unsaved.items()):
                yield job_id, None, waiting
            return
        for job_id in job_ids:
            await checkpoint()
            with self._store.read() as reading:
                packed = self._checked(day, table.cell_at(reading, (day, job_id)))
            entries = self._unsaved.get(day, {}).get(job_id, ())
            if packed or entries:
                yield job_id, packed, entries

    async def _stored_cells(self, day: int, after: str = "") -> AsyncIterator[tuple[str, Packed]]:
        while True:
            with self._store.read() as reading:
                rows = [*islice(table.cells_of(reading, day, after), _READ_AT_ONCE)]
            for job_id, value in rows:
                await checkpoint()
                if packed := self._checked(day, value):
                    yield job_id, packed
            if len(rows) < _READ_AT_ONCE:
                return
            after = rows[-1][0]

    def _checked(self, day: int, value: bytes | None) -> Packed | None:
        try:
            return None if value is None else from_bytes(value)
        except DamagedError:
            self._damaged_days.add(day)
            self.lacks_runs.set()
            return None


def _scan(reading: Reading, before: bytes) -> tuple[list[tuple[Place, Entry]], bytes]:
    """Return the entries of the next older records, and the key to continue from; empty at the end."""
    values: list[bytes] = []
    while len(values) < AT_ONCE and (row := reading.below(ROWS, before)):
        before = row[0]
        values.append(row[1])
    return _entries(values), before if len(values) == AT_ONCE else b""


def _entries(values: Iterable[bytes | None]) -> list[tuple[Place, Entry]]:
    found = []
    for value in filter(None, values):
        with suppress(DamagedError):  # counted when it is fetched from another member
            found.append(unpack_run(value))
    return entries_of(found)


def _by_place(entries: Iterable[tuple[Place, Entry]]) -> _News:
    found: dict[Place, list[Entry]] = {}
    for place, entry in entries:
        found.setdefault(place, []).append(entry)
    return sorted(found.items())


def _is_failure(entry: Entry) -> bool:
    return bool(FAILURE_BITS >> entry.result & 1)


def _days(bounds: Sequence[int]) -> range:
    return range(max(0, bounds[0] // DAY_MS), (bounds[-1] - 1) // DAY_MS + 1)


def _instant(time_ms: int) -> datetime:
    return datetime.fromtimestamp(time_ms / 1000, UTC)
