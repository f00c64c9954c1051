"""Integrity check for log stores: `python -m croncord.logs.check WHAT ROOT [DAY]`.

It runs as a separate process, because reading a corrupted page can crash the reader. WHAT is one
of:

- `structure`: visit every page that holds keys, and read the last byte of every value.
- `content`: decompress every log of a day and compare it with its index row, reading at most
  `BYTES_PER_SECOND`.

It prints one line per result:

- `output KEY`: the log with this hexadecimal key is corrupted.
- `sound` (last line): everything was read, and only the listed logs are corrupted.
- `damaged` (last line): the file itself is corrupted.

A crash also means a corrupted file. Any other exit without a last line means that the check could
not run, for example for lack of memory or file descriptors.
"""

import os
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from croncord.logs.file_integrity import DAMAGED, SOUND
from croncord.logs.output.block_table import after_block, blocks_from
from croncord.logs.output.blocks import DamagedError, decode_block, decode_header
from croncord.logs.output.days import BLOCKS
from croncord.logs.output.disk import (
    JOURNAL,
    OPEN_ROWS,
    ROWS,
    SETTINGS,
    row_value,
    row_values,
    unpack_inline,
)
from croncord.logs.output.keys import (
    KEY_BYTES,
    LogRow,
    block_offset,
    day_of,
    day_start,
    is_day,
    unpack_row,
)
from croncord.logs.store import Store
from croncord.storage.lmdb_env import is_resource_error
from croncord.storage.lock_table import inherit_lock_tables
from croncord.storage.truncation import has_used_pages, is_short

BYTES_PER_SECOND: Final = 16 * 1024 * 1024
"""Read rate of a scrub in compressed bytes. It costs about 5% of a core."""
INDEX_TABLES: Final = (JOURNAL, ROWS, OPEN_ROWS, SETTINGS)
OUTPUT: Final = "output"

_ROWS_AT_ONCE = 500
_NICE = 19


def main(arguments: list[str]) -> int:
    what, root, *rest = arguments
    os.nice(_NICE)
    inherit_lock_tables()
    try:
        if what == "structure":
            check_structure(Path(root))
        else:
            for raw_key in check_content(Path(root), rest[0]):
                print(OUTPUT, raw_key.hex(), flush=True)  # noqa: T201 - this is a program
    except Exception as error:  # a corrupted page can raise anything
        if not is_resource_error(error.__cause__ or error):
            print(DAMAGED, flush=True)  # noqa: T201 - this is a program
        raise
    print(SOUND, flush=True)  # noqa: T201 - this is a program
    return 0


def check_structure(path: Path) -> None:
    """Traverse one LMDB environment. Corruption raises DamagedError or crashes the process."""
    if is_short(path) and not has_used_pages(path):
        raise DamagedError(f"{path} is truncated")
    if path.name != "index" and not is_day(path.name):
        return
    tables = INDEX_TABLES if path.name == "index" else (BLOCKS,)
    store = Store(path, tables, read_only=True)
    for table in tables:
        with store.read() as reading:
            last = b""
            for key, value in reading.from_key(table, b""):
                if key <= last:
                    raise DamagedError(f"{path} is corrupted: keys out of order")
                last = key
                _ = value[-1:]
    store.close()


def check_content(root: Path, day: str) -> Iterator[bytes]:
    """Yield the keys of a day's corrupted logs, including inline ones."""
    index = Store(root / "index", INDEX_TABLES, read_only=True)
    blocks = None
    limiter = _Pace()
    first = day_start(day)
    while rows := _rows(index, first, day):
        # Open it after reading the rows: blocks are committed first, so their day exists by now.
        if blocks is None and (root / day).is_dir():
            blocks = Store(root / day, [BLOCKS], read_only=True)
        for raw_key, value in rows:
            if not _is_intact(blocks, raw_key, value, limiter) and _row(index, raw_key) == value:
                yield raw_key
        first = rows[-1][0] + b"\0"
    index.close()
    if blocks is not None:
        blocks.close()


def _rows(index: Store, first: bytes, day: str) -> list[tuple[bytes, bytes]]:
    rows: list[tuple[bytes, bytes]] = []
    with index.read() as reading:
        for raw_key, value in row_values(reading, first):
            if len(rows) == _ROWS_AT_ONCE or day_of(raw_key) != day:
                break
            rows.append((raw_key, value))
    return rows


def _row(index: Store, raw_key: bytes) -> bytes | None:
    with index.read() as reading:
        return row_value(reading, raw_key)


def _is_intact(blocks: Store | None, raw_key: bytes, value: bytes, limiter: "_Pace") -> bool:
    try:
        row = unpack_row(value)
        if row.inline:
            return len(unpack_inline(row)) == row.size
        end = 0 if blocks is None else _verify_blocks(blocks, raw_key, limiter)
    except DamagedError:
        return False
    return _covers(row, end)


def _covers(row: LogRow, end: int) -> bool:
    """Check that the blocks have the expected length; an open log may have any length."""
    return end == row.size if row.closed else True


def _verify_blocks(blocks: Store, raw_key: bytes, limiter: "_Pace") -> int:
    """Return where a log's blocks end. Raises DamagedError for a corrupted or missing block."""
    end = 0
    key = raw_key
    while True:
        with blocks.read() as reading:
            found = next(blocks_from(reading, key), None)
        if found is None or not found[0].startswith(raw_key) or len(found[0]) <= KEY_BYTES:
            return end
        if block_offset(found[0]) != end:
            raise DamagedError("a block is missing")
        end += decode_header(found[1]).size
        decode_block(found[1])
        limiter.read(len(found[1]))
        key = after_block(found[0])


class _Pace:
    """Read rate limiter."""

    def __init__(self) -> None:
        self._debt_seconds = 0.0

    def read(self, size: int) -> None:
        self._debt_seconds += size / BYTES_PER_SECOND
        if self._debt_seconds > 0.1:
            time.sleep(self._debt_seconds)
            self._debt_seconds = 0.0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
