"""On-disk log store: an index environment and one block environment per day.

Tables of the index:

- `jrn`: sequence -> the data received during one commit window
- `run`: log key -> row of a closed log, with the whole log inline if it is small
- `act`: log key -> row of an open log
- `cfg`: name -> format version, next journal sequence, days that have blocks

A day's `blocks` table maps log key and offset to about 128 KiB of compressed frames.

Blocks are committed before the index. A crash in between leaves some bytes in both the blocks and
the journal; their offsets identify the overlap.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from heapq import merge
from itertools import groupby, islice
from pathlib import Path
from typing import Final

from croncord.errors import StoreError
from croncord.logs.output.block_table import after_block, block_below, blocks_from, put_block
from croncord.logs.output.blocks import (
    BlockHeader,
    DamagedError,
    compress,
    decode_block,
    decode_header,
    decompress,
    encode_block,
)
from croncord.logs.output.chunks import Block, Position
from croncord.logs.output.days import BLOCKS, Days, disk_bytes
from croncord.logs.output.journal import Record, encode_entry
from croncord.logs.output.keys import (
    LogRow,
    block_key,
    block_offset,
    day_of,
    pack_number,
    pack_row,
    unpack_number,
    unpack_row,
)
from croncord.logs.store import Reading, Store
from croncord.storage.disk_reserve import DELETION_BYTES, Reserve

JOURNAL: Final = "jrn"
ROWS: Final = "run"
OPEN_ROWS: Final = "act"
SETTINGS: Final = "cfg"
FORMAT: Final = b"1"
INLINE_BYTES_MAX: Final = 1024

_NOTHING = b""
_NEXT = b"next"
_FLOOR = b"floor"
_DAY = b"day/"
_NO_KEY = b"\xff"
"""Sorts after every real key."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Batch:
    """The changes of one commit."""

    sequence: int
    """Sequence number of the journal entry that holds `records`."""
    oldest_needed: int
    """After this commit, the data of earlier journal entries is in blocks."""
    records: Sequence[Record] = ()
    blocks: Sequence[tuple[bytes, Block]] = ()
    rows: Sequence[tuple[bytes, LogRow]] = ()
    deleted: Sequence[bytes] = ()
    """Logs to delete before any other change."""
    forgotten: Sequence[bytes] = ()
    """Like `deleted`, but the blocks stay because their whole day is about to be dropped."""
    cut: Sequence[tuple[bytes, int]] = ()
    """Logs whose blocks are deleted from an offset on, also before other changes."""
    floor: bytes = b""
    """If set, no log before this key is stored, for lack of disk space."""


class Disk:
    """The log store's LMDB environments. Any thread may read; only one at a time may write.

    Disk failures raise StoreError.
    """

    def __init__(self, root: Path) -> None:
        root.mkdir(parents=True, exist_ok=True, mode=0o700)
        self.root = root
        self.days = Days(root)
        self.reserve = Reserve(root, DELETION_BYTES)
        self.reserve.take()
        self.index = Store(root / "index", [JOURNAL, ROWS, OPEN_ROWS, SETTINGS])
        with self.index.read() as reading:
            found = reading.get(SETTINGS, b"format")
        if found is None:
            with self.index.write() as writing:
                writing.put(SETTINGS, b"format", FORMAT)
        elif found == FORMAT:
            self._move_open_rows()
        elif found != FORMAT:
            self.index.close()
            hint = (
                "Run the version of CronCord that wrote this directory, or move the directory away."
            )
            raise StoreError(
                f"{root} has format {found.decode()}, but this version of CronCord supports format {FORMAT.decode()}",
                hint=hint,
            )

    def _move_open_rows(self) -> None:
        """Migrate the open rows that the first version stored among the closed ones."""
        with self.index.read() as reading:
            left = [key for key, row in reading.from_key(OPEN_ROWS, _NOTHING) if not row]
        if left:
            with self.index.write() as writing:
                for raw_key in left:
                    writing.put(OPEN_ROWS, raw_key, writing.get(ROWS, raw_key) or _NOTHING)
                    writing.delete(ROWS, raw_key)

    def write(self, batch: Batch) -> None:
        """Commit a batch durably. Idempotent."""
        try:
            self._write(batch)
        except DamagedError as error:
            if not error.is_file:
                raise
            self._write(batch)  # the corrupted day was moved aside; write to a new one

    def make_room(self, batch: Batch) -> None:
        """Commit deletions so that the next commit can reuse their space.

        LMDB reuses pages two commits after they were freed. On a full disk, the second commit would
        itself need those pages, so it is made here without data.
        """
        self.write(batch)
        for day in {day_of(raw_key) for raw_key in batch.deleted}:
            with self.days.existing(day) as store:
                if store is not None:
                    _commit_nothing(store, BLOCKS)
        _commit_nothing(self.index, SETTINGS)

    def _write(self, batch: Batch) -> None:
        self._delete_blocks([*((raw_key, 0) for raw_key in batch.deleted), *batch.cut])
        self._write_blocks(batch.blocks)
        entry = encode_entry(batch.records) if batch.records else None
        with self.index.write() as index:
            for raw_key in (*batch.deleted, *batch.forgotten):
                index.delete(ROWS, raw_key)
                index.delete(OPEN_ROWS, raw_key)
            # Insert rows in key order and in their final table. Rows that arrive out of order or
            # grow split pages in the middle, which leaves them half empty.
            for raw_key, row in sorted(batch.rows, key=lambda item: item[0]):
                table, other = (ROWS, OPEN_ROWS) if row.closed else (OPEN_ROWS, ROWS)
                index.put(table, raw_key, pack_row(row))
                index.delete(other, raw_key)
            for day in {_DAY + day_of(raw_key).encode() for raw_key, _ in batch.blocks}:
                if index.get(SETTINGS, day) is None:
                    index.put(SETTINGS, day, _NOTHING)
            if batch.floor:
                index.put(SETTINGS, _FLOOR, batch.floor)
            if entry is not None:
                index.put(JOURNAL, pack_number(batch.sequence), entry)
                index.put(SETTINGS, _NEXT, pack_number(batch.sequence + 1))
            limit = pack_number(batch.oldest_needed)
            for key in _keys_below(index, limit):
                index.delete(JOURNAL, key)

    def _write_blocks(self, blocks: Sequence[tuple[bytes, Block]]) -> None:
        in_order = sorted(blocks, key=lambda item: (item[0], item[1].offset))
        for day, of_day in groupby(in_order, key=lambda item: day_of(item[0])):
            encoded = [
                (block_key(raw_key, block.offset), encode_block(block.header, block.data))
                for raw_key, block in of_day
            ]
            with self.days.created(day) as store:
                try:
                    _put_blocks(store, encoded)
                except DamagedError:
                    raise
                except StoreError:
                    # The disk is nearly full. Some blocks may fit one by one, and those need no
                    # more space on a retry.
                    for one in encoded:
                        _put_blocks(store, [one])

    def _delete_blocks(self, deleted: Sequence[tuple[bytes, int]]) -> None:
        by_day = sorted(deleted, key=lambda item: day_of(item[0]))
        for day, of_day in groupby(by_day, key=lambda item: day_of(item[0])):
            with self.days.existing(day) as store:
                if store is None:
                    continue
                with store.write() as writing:
                    for raw_key, offset in of_day:
                        first = block_key(raw_key, offset)
                        writing.delete_prefix(BLOCKS, raw_key, first=first)

    def next_sequence(self) -> int:
        """Return the next journal sequence number, which never decreases."""
        with self.index.read() as reading:
            value = reading.get(SETTINGS, _NEXT)
        return 0 if value is None else unpack_number(value)

    def floor(self) -> bytes:
        """Return the key before which no log is stored for lack of disk space."""
        with self.index.read() as reading:
            return reading.get(SETTINGS, _FLOOR) or b""

    def has_vanished(self, day: str) -> bool:
        """Check whether blocks were written to a day whose directory no longer exists."""
        with self.index.read() as reading:
            had_blocks = reading.get(SETTINGS, _DAY + day.encode()) is not None
        return had_blocks and not (self.root / day).is_dir()

    def journal(self) -> list[tuple[int, bytes]]:
        """Return the journal entries with their sequence numbers, oldest first."""
        with self.index.read() as reading:
            return [(unpack_number(key), value) for key, value in reading.from_key(JOURNAL, b"")]

    def row(self, raw_key: bytes) -> LogRow | None:
        with self.index.read() as reading:
            value = row_value(reading, raw_key)
        return None if value is None else unpack_row(value)

    def packed_rows(self, raw_keys: Iterable[bytes]) -> list[bytes | None]:
        """Return the packed rows of many logs, read in one transaction."""
        with self.index.read() as reading:
            return [row_value(reading, raw_key) for raw_key in raw_keys]

    def open_logs(self) -> list[bytes]:
        """Return the keys of the open logs."""
        with self.index.read() as reading:
            return [key for key, _ in reading.from_key(OPEN_ROWS, _NOTHING)]

    def has_blocks(self, raw_key: bytes) -> bool:
        """Check whether a log has any blocks, intact or not."""
        with self.days.existing(day_of(raw_key)) as store:
            if store is None:
                return False
            with store.read() as reading:
                first = next(blocks_from(reading, raw_key), None)
        return first is not None and first[0].startswith(raw_key)

    def blocks_end(self, raw_key: bytes) -> Position:
        with self.days.existing(day_of(raw_key)) as store:
            if store is None:
                return Position()
            with store.read() as reading:
                last = block_below(reading, _after(raw_key))
        if last is None or not last[0].startswith(raw_key):
            return Position()
        header = decode_header(last[1])
        return _end_of(block_offset(last[0]), header)

    def read(self, raw_key: bytes, offset: int, limit: int) -> tuple[int, bytes]:
        """Return the offset of the block that contains `offset`, and the frames from there.

        It reads at least one block if there is one, then further contiguous, intact blocks up to
        `limit` bytes. Decompression happens after the transaction. Raises DamagedError if the first
        block is corrupted.
        """
        values: list[bytes] = []
        start = offset
        with self.days.existing(day_of(raw_key)) as store:
            if store is None:
                return offset, b""
            with store.read() as reading:
                first = block_below(reading, block_key(raw_key, offset + 1))
                if first is None or not first[0].startswith(raw_key):
                    return offset, b""
                start = block_offset(first[0])
                size = 0
                for key, value in blocks_from(reading, first[0]):
                    if size and (size >= limit or key != block_key(raw_key, start + size)):
                        break
                    values.append(value)
                    try:
                        size += decode_header(value).size
                    except DamagedError:
                        break
        pieces: list[bytes] = []
        for value in values:
            try:
                pieces.append(decode_block(value))
            except DamagedError:
                if not pieces:
                    raise
                break  # the next read raises the error
        return start, b"".join(pieces)

    def sound_from(self, raw_key: bytes, offset: int) -> int | None:
        """Return the offset of the first intact block that starts at or after `offset`."""
        key = block_key(raw_key, offset)
        with self.days.existing(day_of(raw_key)) as store:
            if store is None:
                return None
            while True:
                with store.read() as reading:
                    found = next(blocks_from(reading, key), None)
                if found is None or not found[0].startswith(raw_key):
                    return None
                try:
                    decode_block(found[1])
                except DamagedError:
                    key = after_block(found[0])
                else:
                    return block_offset(found[0])

    def first_damage(self, raw_key: bytes, size: int) -> int:
        """Read a log and return the length of its intact prefix, at most `size`."""
        offset = 0
        while offset < size:
            try:
                start, data = self.read(raw_key, offset, 1)
            except DamagedError:
                break
            if start != offset or not data:
                break
            offset += len(data)
        return offset

    def count_closed(self) -> int:
        with self.index.read() as reading:
            return reading.count(ROWS)

    def file_bytes(self) -> int:
        """Return the disk usage of the index and all days."""
        return disk_bytes(self.root / "index") + sum(self.days.disk_bytes().values())

    def outputs(self, first: bytes = b"", limit: int = 1000) -> list[tuple[bytes, bytes]]:
        """Return keys and packed rows in order, starting at `first`."""
        with self.index.read() as reading:
            return list(islice(row_values(reading, first), limit))

    def block_with_lines(self, raw_key: bytes, lines: int) -> int:
        """Return the offset of the last block from which at least `lines` lines follow, else 0."""
        with self.days.existing(day_of(raw_key)) as store:
            if store is None:
                return 0
            with store.read() as reading:
                key = _after(raw_key)
                counted = 0
                while counted < lines:
                    item = block_below(reading, key)
                    if item is None or not item[0].startswith(raw_key):
                        return 0
                    key = item[0]
                    counted += decode_header(item[1]).lines
        return block_offset(key) if lines > 0 else 0

    def tidy(self) -> None:
        """Release the reader slots of killed processes, and the days that are no longer used."""
        self.index.free_dead_readers()
        self.days.tidy()

    def close(self) -> None:
        """Close all environments. No read or write may be in progress."""
        self.days.close()
        self.index.close()


def row_value(reading: Reading, raw_key: bytes) -> bytes | None:
    """Return a log's packed row, closed or not."""
    return reading.get(ROWS, raw_key) or reading.get(OPEN_ROWS, raw_key) or None


def row_values(reading: Reading, first: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Yield keys and packed rows in order, closed or not, starting at `first`."""
    return merge(reading.from_key(ROWS, first), reading.from_key(OPEN_ROWS, first))


def _commit_nothing(store: Store, table: str) -> None:
    for change in (True, False):
        with store.write() as writing:
            if change:
                writing.put(table, _NO_KEY, _NOTHING)
            else:
                writing.delete(table, _NO_KEY)


def _put_blocks(store: Store, encoded: Sequence[tuple[bytes, bytes]]) -> None:
    with store.write() as writing:
        for key, value in encoded:
            if len(encoded) > 1 or next(blocks_from(writing, key), None) != (key, value):
                put_block(writing, key, value)


def pack_inline(data: bytes) -> bytes:
    """Compress a small log for storage in its index row."""
    return compress(data) if data else b""


def unpack_inline(row: LogRow) -> bytes:
    """Return the log stored inline in a row. Raises DamagedError."""
    return decompress(row.inline, row.size) if row.inline else b""


def _end_of(offset: int, header: BlockHeader) -> Position:
    return Position(
        offset + header.size,
        header.source_end,
        header.bytes_before + header.bytes,
        header.lines_before + header.lines,
    )


def _after(raw_key: bytes) -> bytes:
    return raw_key + b"\xff" * 9


def _keys_below(reading: Reading, limit: bytes) -> list[bytes]:
    keys: list[bytes] = []
    for key, _ in reading.from_key(JOURNAL, _NOTHING):
        if key >= limit:
            break
        keys.append(key)
    return keys
