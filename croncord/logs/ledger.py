"""The launch ledger on this node's disk: the port `Ledger`.

    run       run id                 -> the row
    job_id, state, reason, node, trigger, flow:
              value, zero, run id    -> empty
    job_state job, zero, state, zero, run id -> empty; a lone zero: it is complete

A page walks the indexes of all filters at once, from the newest down: whichever stands highest is
moved to the others' position, so the cost is that of the rarest value (a leapfrog join, Veldhuizen
2014).
"""

import asyncio
import heapq
import logging
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import cycle, islice
from pathlib import Path
from typing import Final

import msgspec

from croncord.domain.lifecycle import RunState
from croncord.domain.run import Run
from croncord.domain.run_summary import RunSummary
from croncord.logs.blocks import DamagedError
from croncord.logs.day_store import DayStore
from croncord.logs.ledger_rows import (
    INDEXED,
    NOT_SKIPPED,
    PAIR,
    SKIPPING,
    bounds,
    day_ids,
    day_of_id,
    index_keys,
    matches,
    pack_run,
    pair_key,
    stored_bytes,
    unpack_run,
    wanted_prefixes,
)
from croncord.logs.newest_rows import NewestRows
from croncord.logs.store import Reading, Store, Writing
from croncord.ports import RunFilter

ROWS: Final = "run"
STEPS_MAX: Final = 50_000
"""A page gives up after so many index steps, about a tenth of a second, with what it has."""

PAGE_ROWS: Final = 300
"""What another node gets at a time."""

INDEXED_AT_ONCE: Final = 5000

_NOTHING = b""
_COMPLETE = b"\0"
_log = logging.getLogger(__name__)


class RunLedger(DayStore[Run | None]):
    """Implements `croncord.ports.Ledger`; None stands for a row to delete."""

    NAME = "run history"
    TABLE = ROWS

    def __init__(self, store: Store) -> None:
        super().__init__(store)
        self.added: Counter[str] = Counter()
        """Rows by job since somebody emptied it."""
        self.added_idle: Counter[str] = Counter()
        """Those of them that stand for ticks which never started."""
        self.added_bytes: Counter[str] = Counter()
        """Bytes of output of these rows."""
        self._newest = NewestRows(lambda job_id, n: self.page(RunFilter(job_id=job_id), limit=n))

    @classmethod
    def _open(cls, path: Path) -> Store:
        store = Store(path, [ROWS, *INDEXED, PAIR])
        _complete_pairs(store)
        return store

    def put(self, rows: Sequence[Run]) -> None:
        """Write rows; a row of the same id is replaced. Durable within the commit window."""
        for run in rows:
            self.added[run.job_id] += 1
            self.added_idle[run.job_id] += run.never_started
            self.added_bytes[run.job_id] += stored_bytes(run)
            self._newest.put(run)
        self._write({run.id.encode(): run for run in rows})
        self._let_go()

    async def delete(self, run_ids: Sequence[str]) -> None:
        """Forget rows; returns when that is on disk, which works on a full disk too."""
        self._write({run_id.encode(): None for run_id in run_ids})
        self._newest.delete(run_ids)
        await self._writer.flush_relief()

    def get(self, run_id: str) -> Run | None:
        """Return a row."""
        key = run_id.encode()
        for changes in (self._waiting, self._in_flight):
            if key in changes:
                return changes[key]
        if not key:
            return None
        with self._store.read() as reading:
            value = reading.get(ROWS, key)
        return None if value is None else self._sound(value)

    def _sound(self, value: bytes) -> Run | None:
        """Return a stored row; a damaged one counts as missing and is fetched from elsewhere."""
        try:
            return unpack_run(value)
        except DamagedError as error:
            _log.error("%s", error)
            self.lacks_rows.set()
            return None

    def page(self, where: RunFilter, *, limit: int, before: str = "") -> list[Run]:
        """Return at most `limit` rows, newest nominal time first, with ids below `before`.

        `since` is inclusive, `until` exclusive. Gives up after `STEPS_MAX` steps, which takes two
        filters that each match very many rows but never the same one.
        """
        low, high = bounds(where, before)
        recent = {**self._in_flight, **self._waiting}
        found = [
            run
            for key, run in recent.items()
            if run is not None and key < high and matches(run, where)
        ]
        with self._store.read() as reading:
            stored = 0
            for key in _in_reach(reading, where, low, high):
                if stored >= limit:
                    break
                value = reading.get(ROWS, key)
                if value is None or key in recent:
                    continue
                run = self._sound(value)
                if run is not None:
                    found.append(run)
                    stored += 1
        found.sort(key=lambda run: run.id, reverse=True)
        return found[:limit]

    def newest(self, job_id: str, limit: int) -> list[RunSummary]:
        """Return the first page of a job's rows in short; cheap when it is asked for again."""
        return self._newest.of(job_id, limit)

    @staticmethod
    def _day_of(key: bytes) -> str:
        return day_of_id(key.decode())

    @staticmethod
    def _day_keys(day: str) -> tuple[bytes, bytes]:
        first, last = day_ids(day)
        return first.encode(), last.encode()

    async def rows_from(self, first: str, last: str) -> list[Run]:
        """Return rows on disk from the id `first` to below `last`, oldest first: some hundred."""
        rows = await asyncio.to_thread(self.rows, first.encode(), last.encode(), PAGE_ROWS)
        return [run for _, value in rows if (run := self._sound(value)) is not None]

    def job_ids(self) -> list[str]:
        """Return the jobs that have rows on disk."""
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
        with self._store.write() as writing:
            for key, run in batch.items():
                _replace(writing, key, run)

    def _relief(self) -> Callable[[], None] | None:
        changes = {**self._in_flight, **self._waiting}
        deleted = {key: None for key, run in changes.items() if run is None}
        return (lambda: self._commit(deleted)) if deleted else None


def _complete_pairs(store: Store) -> None:
    """Make the index of job and state for rows of a version that had none."""
    with store.read() as reading:
        if reading.get(PAIR, _COMPLETE) is not None:
            return
    first = b""
    while True:
        with store.read() as reading:
            rows = list(islice(reading.from_key(ROWS, first), INDEXED_AT_ONCE))
        with store.write() as writing:
            for _key, value in rows:
                with suppress(DamagedError):  # it is fetched from elsewhere, and indexed then
                    writing.put(*pair_key(unpack_run(value)), _NOTHING)
            if not rows:
                writing.put(PAIR, _COMPLETE, _NOTHING)
                return
        first = rows[-1][0] + b"\0"


def _replace(writing: Writing, key: bytes, run: Run | None) -> None:
    value = writing.get(ROWS, key)
    old = _index_keys(value) if value is not None else set()
    new = set(index_keys(run)) if run is not None else set()
    for field, entry in old - new:
        writing.delete(field, entry)
    for field, entry in new - old:
        writing.put(field, entry, _NOTHING)
    if run is not None:
        writing.put(ROWS, key, pack_run(run))
    else:
        writing.delete(ROWS, key)


def _index_keys(value: bytes) -> set[tuple[str, bytes]]:
    try:
        return set(index_keys(unpack_run(value)))
    except DamagedError:
        return set()  # its entries stay behind; a page passes over what has no row


def _in_reach(reading: Reading, where: RunFilter, low: bytes, high: bytes) -> Iterator[bytes]:
    """Yield matching run ids from the newest down, of the jobs asked for."""
    if where.state == RunState.SKIPPED and not where.skipped:
        return iter(())
    # So that many skipped ticks cost nothing to pass over.
    apart: list[dict[str, str]] = []
    if not where.state and not (where.skipped and where.paused):
        apart = [{"state": state} for state in NOT_SKIPPED]
        apart += [{"state": RunState.SKIPPED}] * where.skipped
    elif where.state == RunState.SKIPPED and not where.paused and not where.reason:
        apart = [{"reason": reason} for reason in SKIPPING]
    if apart:
        one_each = (msgspec.structs.replace(where, **fields) for fields in apart)
        return heapq.merge(*(_in_reach(reading, one, low, high) for one in one_each), reverse=True)
    if where.job_ids is None or where.job_id:
        asked_for = where.job_ids is None or where.job_id in where.job_ids
        return _matching(reading, where, low, high) if asked_for else iter(())
    one_each = (msgspec.structs.replace(where, job_id=job_id) for job_id in where.job_ids)
    return heapq.merge(*(_matching(reading, one, low, high) for one in one_each), reverse=True)


def _matching(reading: Reading, where: RunFilter, low: bytes, high: bytes) -> Iterator[bytes]:
    """Yield run ids from below `high` down to `low` that are in all wanted indexes."""
    lists = wanted_prefixes(where) or [(ROWS, b"")]
    limit = high
    agreed = 0
    for table, prefix in islice(cycle(lists), STEPS_MAX):
        item = reading.below(table, prefix + limit)
        if item is None or not item[0].startswith(prefix):
            return
        found = item[0][len(prefix) :]
        if found < low:
            return
        agreed = agreed + 1 if limit == found + b"\0" else 1
        limit = found + b"\0"
        if agreed == len(lists):
            yield found
            limit, agreed = found, 0
