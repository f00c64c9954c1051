"""On-disk audit log of this node; implements the `AuditStore` port.

Table `entry`: time in milliseconds (8 bytes), index (8 bytes), step if any (8 bytes) -> entry.

Keys sort by command time, so a page is a reverse range scan. The volume is thousands of entries a
day, not millions, so filters are checked entry by entry for a limited number of steps, and the
cursor continues from there. Entries are derived deterministically from commands: writes are
idempotent, and other nodes hold the same entries.
"""

import asyncio
import logging
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from datetime import UTC, datetime, timedelta
from itertools import islice
from typing import Final

import msgspec

from croncord.clock import Clock
from croncord.domain.audit.entry import KEPT_DAYS, AuditEntry, AuditFilter
from croncord.domain.runs.record import milliseconds
from croncord.errors import FieldError, Invalid, StoreError
from croncord.logs.history.day_store import DayStore
from croncord.logs.output.blocks import DamagedError
from croncord.logs.output.keys import day_of, pack_number, with_check, without_check

STEPS_MAX: Final = 1000
"""Entries scanned per page (a few milliseconds) before a partial page is returned."""
PAGE_ENTRIES: Final = 500
"""Page size for requests from other nodes."""
_SWEEP_SECONDS: Final = 6 * 3600.0
_SWEPT_AT_ONCE: Final = 1000

_TABLE = "entry"
_KEY_BYTES = (16, 24)
_AFTER_ALL = b"\xff" * (max(_KEY_BYTES) + 1)
_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(AuditEntry)
_log = logging.getLogger(__name__)


class AuditLog(DayStore[AuditEntry]):
    """Implements `AuditStore` and `AuditPages`."""

    NAME = "audit log"
    TABLE = _TABLE

    def put(self, entries: Sequence[AuditEntry]) -> None:
        """Write entries. Durable within the commit window."""
        self._write({_key(entry): entry for entry in entries})
        self._let_go()

    def page(
        self, where: AuditFilter, *, limit: int, before: str = ""
    ) -> tuple[list[AuditEntry], str]:
        """Return at most `limit` entries, newest first, and the cursor; see `AuditStore`."""
        low = _bound(where.since) if where.since is not None else b""
        high = _bound(where.until) if where.until is not None else _AFTER_ALL
        if before:
            high = min(high, _key_of(before))
        found: list[AuditEntry] = []
        last = b""
        for steps, (key, entry) in enumerate(self._downwards(low, high), 1):
            last = key
            if entry is not None and where.matches(entry):
                found.append(entry)
            if len(found) == limit or steps == STEPS_MAX:
                return found, last.hex()
        return found, ""

    def _downwards(self, low: bytes, high: bytes) -> Iterator[tuple[bytes, AuditEntry | None]]:
        """Yield keys and entries from below `high` down to `low`; None for a damaged entry."""
        recent = {**self._in_flight, **self._waiting}
        fresh = sorted((key for key in recent if low <= key < high), reverse=True)
        with self._store.read() as reading:
            limit = high
            while True:
                item = reading.below(_TABLE, limit)
                stored = item[0] if item is not None and item[0] >= low else b""
                while fresh and fresh[0] > stored:
                    key = fresh.pop(0)
                    yield key, recent[key]
                if item is None or not stored:
                    return
                if fresh and fresh[0] == stored:
                    fresh.pop(0)
                yield stored, _unpack(item[1])
                limit = stored

    def has(self, entry: AuditEntry) -> bool:
        """Check whether an entry with the same time and index is stored; False on a read error."""
        key = _key(entry)
        if key in self._waiting or key in self._in_flight:
            return True
        try:
            with self._store.read() as reading:
                return reading.get(_TABLE, key) is not None
        except StoreError:
            return False

    async def scan(self) -> AsyncIterator[AuditEntry | str]:
        """Yield all stored entries, oldest first, with an error message for each bad record."""
        first = b""
        while items := await asyncio.to_thread(self._records_from, first):
            for key, value in items:
                entry = _unpack(value)
                if entry is None:
                    yield f"the record with the key {key.hex()} is corrupted"
                elif _key(entry) != key:
                    yield f"the record with the key {key.hex()} belongs to another time or index"
                else:
                    yield entry
            first = items[-1][0] + b"\0"

    def _records_from(self, first: bytes) -> list[tuple[bytes, bytes]]:
        with self._store.read() as reading:
            return list(islice(reading.from_key(_TABLE, first), PAGE_ENTRIES))

    # Requests from other nodes

    @staticmethod
    def _day_of(key: bytes) -> str:
        return day_of(key[2:8])[-8:]

    @staticmethod
    def _day_keys(day: str) -> tuple[bytes, bytes]:
        try:
            start = datetime.strptime(day, "%Y%m%d").replace(tzinfo=UTC)
        except ValueError:
            raise Invalid([FieldError("day", "must be in YYYYMMDD format")]) from None
        return _bound(start), _bound(start + timedelta(days=1))

    async def entries_of(self, day: str, after: str) -> tuple[list[AuditEntry], str]:
        """Return a page of a day's stored entries, oldest first, and the next cursor."""
        first, end = self._day_keys(day)
        if after:
            first = _key_of(after) + b"\0"
        items = await asyncio.to_thread(self.rows, first, end, PAGE_ENTRIES)
        entries = [entry for _, value in items if (entry := _unpack(value)) is not None]
        return entries, items[-1][0].hex() if len(items) == PAGE_ENTRIES else ""

    # Retention

    async def sweep(self, clock: Clock) -> None:
        """Delete expired entries now and every six hours, until cancelled."""
        while True:
            end = _bound(clock.now() - timedelta(days=KEPT_DAYS))
            try:
                while old := await asyncio.to_thread(self._delete_before, end):
                    self._changed(old)
            except StoreError as error:
                # The next sweep deletes the rest.
                _log.warning("could not delete old audit log entries yet: %s", error)
            await clock.sleep(_SWEEP_SECONDS)

    def _delete_before(self, end: bytes) -> list[bytes]:
        """Delete one batch of entries below `end` and return their keys."""
        with self._store.write() as writing:
            items = islice(writing.from_key(_TABLE, b""), _SWEPT_AT_ONCE)
            old = [key for key, _ in items if key < end]
            for key in old:
                writing.delete(_TABLE, key)
        return old

    # Writing

    def _commit(self, batch: Mapping[bytes, AuditEntry]) -> None:
        with self._store.write() as writing:
            for key, entry in batch.items():
                stored = writing.get(_TABLE, key)
                if stored is None or _unpack(stored) is None:
                    writing.put(_TABLE, key, with_check(_encoder.encode(entry)))


def _unpack(value: bytes) -> AuditEntry | None:
    try:
        return _decoder.decode(without_check(value))
    except (DamagedError, msgspec.DecodeError, ValueError) as error:
        # Skip it: other nodes have a copy.
        _log.error("an audit log entry is corrupted: %s", error)
        return None


def _key(entry: AuditEntry) -> bytes:
    numbers = (milliseconds(entry.at), entry.index, *([entry.step] if entry.step else []))
    return b"".join(pack_number(max(0, it)) for it in numbers)


def _bound(instant: datetime) -> bytes:
    """Return a key above all entries before `instant`, and not above any other entry."""
    return pack_number(max(0, milliseconds(instant) + bool(instant.microsecond % 1000)))


def _key_of(cursor: str) -> bytes:
    try:
        key = bytes.fromhex(cursor)
    except ValueError:
        key = b""
    if len(key) not in _KEY_BYTES:
        raise Invalid(
            [FieldError("cursor", "must be a cursor from a previous page of the audit log")]
        )
    return key
