"""Read access to this node's logs: from memory while they are written, then from disk."""

import asyncio
import logging
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Final, TypeVar

from croncord.domain.runs.record import LogInfo
from croncord.logs.output.blocks import DAMAGED_HINT, DamagedError
from croncord.logs.output.chunks import Position, from_frame
from croncord.logs.output.counters import Tally
from croncord.logs.output.disk import Disk, unpack_inline
from croncord.logs.output.keys import LogRow, pack, unpack, unpack_row
from croncord.logs.output.live import LiveLog
from croncord.logs.output.live_logs import LiveLogs
from croncord.protocol.log_frames import decode_frames
from croncord.protocol.ports import LogKey, LogStatus

READ_BYTES: Final = 256 * 1024
"""Approximate size of one read, and thus the memory used per reader."""
BUNDLE_BYTES: Final = 512 * 1024
"""The framed bytes in one result of `whole`. In Base64, they fit in a response to another node."""


def read_blocks(disk: Disk, raw_key: bytes, offset: int) -> bytes:
    """Return about `READ_BYTES` of frames from `offset`; empty at the end of the blocks.

    Raises Invalid if `offset` is not a frame boundary, or DamagedError.
    """
    start, data = disk.read(raw_key, offset, READ_BYTES)
    skip = offset - start
    if skip >= len(data):
        return b""
    return from_frame(data, skip) if skip else data


def _read_whole(disk: Disk, raw_keys: Sequence[bytes]) -> tuple[dict[bytes, bytes], list[bytes]]:
    """Return the closed logs that fit in a bundle, and the keys of corrupted ones."""
    found = {}
    damaged = []
    room = BUNDLE_BYTES
    for raw_key, packed in zip(raw_keys, disk.packed_rows(raw_keys), strict=True):
        try:
            row = None if packed is None else unpack_row(packed)
            if row is not None and 0 < row.size <= min(room, READ_BYTES):
                room -= row.size
                data = unpack_inline(row) or read_blocks(disk, raw_key, 0)
                if len(data) == row.size:
                    found[raw_key] = data
        except DamagedError:
            damaged.append(raw_key)
    return found, damaged


def replay(disk: Disk, raw_key: bytes) -> tuple[Position, Tally]:
    """Rebuild a log's tally, as a running digest cannot be stored. Raises DamagedError."""
    end = disk.blocks_end(raw_key)
    tally = Tally()
    offset = 0
    while offset < end.offset:
        data = read_blocks(disk, raw_key, offset)
        frames, consumed = decode_frames(data)
        if not consumed:
            raise DamagedError(
                f"bytes {offset} to {end.offset} of log {unpack(raw_key)} are missing"
            )
        tally.add(frames)
        offset += consumed
    return end, tally


_log = logging.getLogger(__name__)


class Damage:
    """The keys of corrupted logs, with listeners for new ones."""

    def __init__(self) -> None:
        self._raw_keys: set[bytes] = set()
        self._listeners: list[Callable[[LogKey], None]] = []

    def listen(self, listener: Callable[[LogKey], None]) -> None:
        """Call `listener` whenever a log is found to be corrupted."""
        self._listeners.append(listener)

    def note(self, raw_key: bytes) -> None:
        """Mark a log as corrupted and notify the listeners once."""
        if raw_key in self._raw_keys:
            return
        self._raw_keys.add(raw_key)
        key = unpack(raw_key)
        _log.error("log %s is corrupted on this node's disk", key)
        for listener in self._listeners:
            listener(key)

    def mark_repaired(self, raw_key: bytes) -> None:
        """Mark a log as repaired or deleted."""
        self._raw_keys.discard(raw_key)

    def __contains__(self, raw_key: bytes) -> bool:
        return raw_key in self._raw_keys

    @property
    def keys(self) -> list[LogKey]:
        return [unpack(raw_key) for raw_key in self._raw_keys]


_READ_THREADS: Final = 4
_Result = TypeVar("_Result")


class HeldLogs:
    """The read side of `LocalLogs`. Use it only on the event loop."""

    def __init__(self, disk: Disk, live: LiveLogs) -> None:
        self._disk = disk
        self._live = live
        self._damage = Damage()
        self._readers = ThreadPoolExecutor(_READ_THREADS, thread_name_prefix="logs-read")

    @property
    def disk(self) -> Disk:
        """The on-disk store, for maintenance tasks."""
        return self._disk

    async def in_thread(self, work: Callable[[], _Result]) -> _Result:
        """Run a blocking disk read in the reader thread pool."""
        return await asyncio.get_running_loop().run_in_executor(self._readers, work)

    # Single logs

    def live(self, key: LogKey) -> LiveLog | None:
        """Return the in-memory state of a log that is being written on this node."""
        return self._live.get(pack(key))

    def is_current(self, key: LogKey) -> bool:
        """Check whether the copy is closed or receiving live data."""
        live = self.live(key)
        if live is not None:
            return not (live.resting or live.behind)
        row = self.row(key)
        return row is not None and row.closed

    def is_written(self, key: LogKey) -> bool:
        """Check whether a process on this node is writing the log."""
        live = self._live.get(pack(key))
        return live is not None and live.is_own

    @property
    def written(self) -> list[LogKey]:
        """The logs that processes on this node are writing."""
        return [unpack(raw_key) for raw_key in self._live.own()]

    def row(self, key: LogKey) -> LogRow | None:
        """Return a log's index row; None if it is missing, deleted or corrupted."""
        return self._row(pack(key))

    def _row(self, raw_key: bytes) -> LogRow | None:
        if self._live.is_deleted(raw_key):
            return None
        try:
            return self._disk.row(raw_key)
        except DamagedError:
            self._damage.note(raw_key)
            return None

    def status(self, key: LogKey) -> LogStatus | None:
        """Return the status of the local copy; None if it is missing or corrupted."""
        raw_key = pack(key)
        if raw_key in self._damage:
            return None
        live = self._live.get(raw_key)
        if live is not None:
            growing = live.tally.growing()
            return LogStatus(
                size=live.end, complete=False, info=growing, durable_bytes=live.durable_bytes
            )
        return self._status_on_disk(raw_key, self._row(raw_key))

    def _status_on_disk(self, raw_key: bytes, row: LogRow | None) -> LogStatus | None:
        if row is None:
            return None
        if row.closed:
            closed = row.info
            durable = row.info.bytes
            return LogStatus(size=row.size, complete=True, info=closed, durable_bytes=durable)
        try:
            held = self._disk.blocks_end(raw_key)
        except DamagedError:
            self._damage.note(raw_key)
            return None
        info = LogInfo(bytes=held.bytes, lines=held.lines)
        return LogStatus(size=held.offset, complete=False, info=info, durable_bytes=held.bytes)

    def final_info(self, key: LogKey) -> LogInfo:
        """Return the metadata that the log would have if it were closed now."""
        live = self._live.get(pack(key))
        if live is not None:
            return live.tally.final()
        row = self.row(key)
        return LogInfo() if row is None else row.info

    def open_logs(self) -> list[LogKey]:
        """Return this node's open logs, oldest first."""
        return [unpack(raw_key) for raw_key in self._disk.open_logs()]

    def count_whole(self) -> int:
        """Return the number of closed logs."""
        return self._disk.count_closed()

    async def piece(self, key: LogKey, offset: int) -> bytes:
        """Return about `READ_BYTES` of complete frames from `offset`; empty at the end.

        Raises Invalid if `offset` is not a frame boundary, or StoreError if the log is corrupted.
        """
        raw_key = pack(key)
        live = self._live.get(raw_key)
        if live is not None and offset >= live.blocks_end.offset:
            return live.read(offset, READ_BYTES)
        try:
            row = self._row(raw_key)
            if row is not None and row.inline:
                data = unpack_inline(row)
                return from_frame(data, offset) if offset < len(data) else b""
            data = await self.in_thread(lambda: read_blocks(self._disk, raw_key, offset))
            if not data and await self._expects_blocks(raw_key, offset):
                message = (
                    f"the log of run {key.run_id} is corrupted: data is missing at offset {offset}"
                )
                raise DamagedError(message, hint=DAMAGED_HINT)  # noqa: TRY301 - noted below as any
        except DamagedError:
            self._damage.note(raw_key)
            raise
        return data

    async def _expects_blocks(self, raw_key: bytes, offset: int) -> bool:
        """After an empty read, check whether blocks should exist at `offset`."""
        live = self._live.get(raw_key)
        if live is not None:
            return offset < live.blocks_end.offset
        row = self._row(raw_key)
        if row is None:
            return False
        if row.closed:
            return not row.inline and offset < row.size
        return offset < self._disk.blocks_end(raw_key).offset

    async def blocks_with_lines(self, key: LogKey, lines: int) -> int:
        """Return the offset of the last block from which `lines` lines follow on disk, or 0."""
        raw_key = pack(key)
        try:
            return await self.in_thread(lambda: self._disk.block_with_lines(raw_key, lines))
        except DamagedError:
            self._damage.note(raw_key)
            raise

    # Batch operations

    def unknown(self, keys: Iterable[LogKey]) -> list[LogKey]:
        """Return the keys that have no local copy, not even a corrupted one."""
        new = [
            key
            for key in keys
            if self._live.get(pack(key)) is None and pack(key) not in self._damage
        ]
        rows = self._disk.packed_rows([pack(key) for key in new])
        return [key for key, row in zip(new, rows, strict=True) if row is None]

    def statuses(self, keys: Sequence[LogKey]) -> list[LogStatus | None]:
        """Return the `status` of each log, reading the index in one transaction."""
        raw_keys = [pack(key) for key in keys]
        try:
            rows = self._disk.packed_rows(raw_keys)
        except DamagedError:  # `status` notes which logs it affects
            return [self.status(key) for key in keys]
        return list(map(self._status_by, keys, raw_keys, rows))

    def _status_by(self, key: LogKey, raw_key: bytes, packed: bytes | None) -> LogStatus | None:
        if self._live.get(raw_key) is not None:
            return self.status(key)
        if packed is None or raw_key in self._damage or self._live.is_deleted(raw_key):
            return None
        try:
            return self._status_on_disk(raw_key, unpack_row(packed))
        except DamagedError:
            self._damage.note(raw_key)
            return None

    async def whole(self, keys: Sequence[LogKey]) -> list[bytes | None]:
        """Return the contents of each small, closed log, and None for the others."""
        raw_keys = [pack(key) for key in keys]
        found, damaged = await self.in_thread(lambda: _read_whole(self._disk, raw_keys))
        for raw_key in damaged:
            self._damage.note(raw_key)
        for raw_key in raw_keys:
            if raw_key in self._damage or self._live.is_deleted(raw_key):
                found.pop(raw_key, None)
        return [found.get(raw_key) for raw_key in raw_keys]

    # Corruption

    def on_damage(self, listener: Callable[[LogKey], None]) -> None:
        """Call `listener` whenever a log on this node's disk is found to be corrupted."""
        self._damage.listen(listener)

    def note_damage(self, key: LogKey) -> None:
        """Mark a log as corrupted, so that it counts as missing until it is repaired."""
        self._damage.note(pack(key))

    def is_damaged(self, key: LogKey) -> bool:
        return pack(key) in self._damage

    @property
    def damaged(self) -> list[LogKey]:
        """The corrupted logs that have not been repaired yet."""
        return self._damage.keys

    async def check(self, key: LogKey) -> None:
        """Read a closed log in full and record any corruption."""
        raw_key = pack(key)
        row = self._row(raw_key)
        if row is None or not row.closed or row.inline or self._live.get(raw_key) is not None:
            return
        if await self.in_thread(lambda: self._disk.first_damage(raw_key, row.size)) < row.size:
            self._damage.note(raw_key)

    async def sound_from(self, key: LogKey, offset: int) -> int | None:
        """Return the offset of the next intact block of a corrupted log, if any."""
        return await self.in_thread(lambda: self._disk.sound_from(pack(key), offset))
