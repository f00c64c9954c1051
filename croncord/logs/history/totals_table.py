"""The table of the run history that holds the daily totals.

c, day, job ID   -> a cell
d, day           -> the checksums of the day's cells, combined
j, transaction   -> the entries of the records that it deleted, until they are in their cells
p                -> `Progress`
"""

import hashlib
from collections.abc import Iterable, Iterator, Sequence
from itertools import takewhile
from typing import Final

import msgspec

from croncord.logs.history.change_log import ChangePosition
from croncord.logs.history.totals_cell import Cell, Entry, Packed, Place, from_bytes, to_bytes
from croncord.logs.output.blocks import DamagedError
from croncord.logs.output.keys import pack_number, with_check, without_check
from croncord.logs.store import Reading, Writing

TOTALS: Final = "totals"
_CELL = b"c"
_DAY = b"d"
_JOURNAL = b"j"
_PROGRESS = b"p"
_DAY_BYTES: Final = 3
_CHECKSUM_BYTES: Final = 7

Entries = Sequence[tuple[Place, Entry]]
_decode_entries = msgspec.msgpack.Decoder(list[tuple[Place, Entry]]).decode


class Progress(msgspec.Struct, frozen=True, kw_only=True):
    """Which run records the cells and the journal cover."""

    position: ChangePosition
    """Later changes may be missing."""
    scan_before: bytes = b""
    """So may the records with lower keys."""
    complete_since_ms: int | None = None
    """Runs that were scheduled earlier may have been deleted before they were counted."""


def load_progress(reading: Reading) -> Progress | None:
    """Return None if it is missing or corrupted."""
    try:
        value = without_check(reading.get(TOTALS, _PROGRESS) or b"")
        return msgspec.msgpack.decode(value, type=Progress)
    except (DamagedError, ValueError):
        return None


def store_progress(writing: Writing, progress: Progress) -> None:
    writing.put(TOTALS, _PROGRESS, with_check(msgspec.msgpack.encode(progress)))


def cell_at(reading: Reading, place: Place) -> bytes | None:
    return reading.get(TOTALS, _cell_key(*place))


def cells_of(reading: Reading, day: int, after: str = "") -> Iterator[tuple[str, bytes]]:
    """Yield the job IDs above `after`, and their cells."""
    for key, value in _below(reading, _cell_key(day), after.encode() + b"\0"):
        yield key.decode(errors="replace"), value


def checksums(reading: Reading) -> dict[int, int]:
    return {int.from_bytes(day): int.from_bytes(value) for day, value in _below(reading, _DAY)}


def merge(writing: Writing, place: Place, news: Iterable[Entry] | Packed) -> bool:
    """Add runs to a cell, and return whether it has changed. Raises DamagedError."""
    day, job_id = place
    value = cell_at(writing, place)
    old = None if value is None else from_bytes(value)
    if isinstance(news, Packed) and (old is None or old == news):
        new = news
    else:
        cell = Cell(old)
        if not cell.add(Cell(news) if isinstance(news, Packed) else news):
            return False
        new = cell.pack()
    if new == old:
        return False
    writing.put(TOTALS, _cell_key(*place), to_bytes(new))
    checksum = int.from_bytes(writing.get(TOTALS, _day_key(day)) or b"")
    _store_checksum(writing, day, checksum ^ _checksum(job_id, old) ^ _checksum(job_id, new))
    return True


def remove_damaged(writing: Writing, day: int) -> None:
    """Delete a day's corrupted cells, so that its checksum differs from that of other members."""
    checksum = 0
    damaged = []
    for key, value in _below(writing, _cell_key(day)):
        try:
            checksum ^= _checksum(key.decode(), from_bytes(value))
        except (DamagedError, UnicodeDecodeError):
            damaged.append(key)
    for key in damaged:
        writing.delete(TOTALS, _cell_key(day) + key)
    _store_checksum(writing, day, checksum)


def delete_day(writing: Writing, day: int) -> None:
    writing.delete_prefix(TOTALS, _cell_key(day))
    writing.delete(TOTALS, _day_key(day))


def append_to_journal(writing: Writing, entries: Entries) -> None:
    value = with_check(msgspec.msgpack.encode(entries))
    writing.put(TOTALS, _JOURNAL + pack_number(writing.id), value)


def journal(reading: Reading) -> Iterator[tuple[bytes, Entries | None]]:
    """Yield the rows of the journal by key; None for a corrupted one."""
    for key, value in _below(reading, _JOURNAL):
        try:
            yield _JOURNAL + key, _decode_entries(without_check(value))
        except (DamagedError, ValueError):
            yield _JOURNAL + key, None


def _below(reading: Reading, prefix: bytes, first: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
    items = takewhile(lambda it: it[0].startswith(prefix), reading.from_key(TOTALS, prefix + first))
    return ((key[len(prefix) :], value) for key, value in items)


def _cell_key(day: int, job_id: str = "") -> bytes:
    return _CELL + day.to_bytes(_DAY_BYTES) + job_id.encode()


def _day_key(day: int) -> bytes:
    return _DAY + day.to_bytes(_DAY_BYTES)


def _checksum(job_id: str, packed: Packed | None) -> int:
    if packed is None:
        return 0
    # Not a CRC: the same change in the cells of two jobs would cancel out.
    text = f"{job_id}/{packed.checksum}".encode()
    return int.from_bytes(hashlib.blake2b(text, digest_size=_CHECKSUM_BYTES).digest())


def _store_checksum(writing: Writing, day: int, checksum: int) -> None:
    writing.put(TOTALS, _day_key(day), checksum.to_bytes(_CHECKSUM_BYTES))
