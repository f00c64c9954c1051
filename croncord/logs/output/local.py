"""The logs on this node, written by its own runs or copied from other nodes.

This is the write side: begin, append, close and delete. `HeldLogs` is the read side.
"""

import asyncio
import logging
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Final

from croncord.clock.pacing import checkpoint
from croncord.domain.runs.record import LogInfo
from croncord.errors import Conflict, NotFound, StoreError
from croncord.logs.group_commit import RETRY_SECONDS, GroupWriter
from croncord.logs.output.blocks import DAMAGED_HINT, DamagedError
from croncord.logs.output.chunks import Position
from croncord.logs.output.counters import Tally, is_same_output
from croncord.logs.output.disk import INLINE_BYTES_MAX, Batch, Disk, unpack_inline
from croncord.logs.output.disk_budget import Budget
from croncord.logs.output.keys import LogRow, day_of, day_start, pack, unpack
from croncord.logs.output.live import LiveLog
from croncord.logs.output.live_logs import TAIL_AGE_SECONDS, LiveLogs
from croncord.logs.output.local_reader import HeldLogs, replay
from croncord.logs.output.recovery import recover, try_to_recover
from croncord.logs.replication.gaps import Gaps
from croncord.logs.start_check import check_before_open, mark_closed, mark_open
from croncord.protocol.ports import LogKey, LogStatus

ROOM_BYTES: Final = 32 * 1024 * 1024
"""Write buffer limit. Beyond it, producers wait, or data is dropped if disk writes are failing."""
CLOSE_PATIENCE_SECONDS: Final = 10.0
"""Closing returns after this long even if disk writes are still failing."""

DELETED_AT_ONCE: Final = 200
"""Logs deleted per commit, which takes about a millisecond."""

_ROOM_POLL_SECONDS = 0.05
_log = logging.getLogger(__name__)


class LocalLogs(HeldLogs):
    """Logs on this node's disk, with the newest bytes in memory. Event loop only."""

    def __init__(
        self,
        disk: Disk,
        *,
        is_recovered: bool,
        room_bytes: int,
        retry_seconds: float,
        disk_bytes: int,
    ) -> None:
        super().__init__(disk, LiveLogs(disk.next_sequence(), asyncio.get_running_loop().time))
        self._room_bytes = room_bytes
        self.budget = Budget(disk, disk_bytes)
        self.gaps = Gaps(disk.index)
        self._logged_shortage = ""
        self._is_recovered = is_recovered
        self._floor = disk.floor()
        self.closing = False
        self._beginning = asyncio.Lock()
        self._writer = GroupWriter(
            "logs-write",
            collect=self._live.collect,
            commit=self._commit,
            settle=lambda _: self._live.settle(),
            relieve=self._relief,
            retry_seconds=retry_seconds,
        )
        self._housekeeping = asyncio.create_task(self._run_housekeeping(), name="logs-housekeeping")

    async def _run_housekeeping(self) -> None:
        while True:
            await asyncio.sleep(TAIL_AGE_SECONDS)
            self._writer.kick()
            await self.in_thread(self._disk.tidy)
            if self.failure is None:
                await self.in_thread(self._disk.reserve.take)

    @classmethod
    async def open(
        cls,
        root: Path,
        *,
        room_bytes: int = ROOM_BYTES,
        retry_seconds: float = RETRY_SECONDS,
        disk_bytes: int = 0,
    ) -> "LocalLogs":
        """Open the store and run crash recovery. Raises StoreError.

        `disk_bytes` is the disk budget for logs; 0 means half of the file system. If recovery fails
        because the disk is full, it is retried before the next write.
        """

        def prepare() -> tuple[Disk, bool]:
            check_before_open(root)
            disk = Disk(root)
            try:
                return disk, try_to_recover(disk)
            except BaseException:
                disk.close()
                raise

        disk, is_recovered = await asyncio.to_thread(prepare)
        mark_open(root)
        return cls(
            disk,
            is_recovered=is_recovered,
            room_bytes=room_bytes,
            retry_seconds=retry_seconds,
            disk_bytes=disk_bytes,
        )

    def _commit(self, batch: Batch) -> None:
        """Write a batch in the writer's thread, after any deferred crash recovery."""
        if not self._is_recovered:
            recover(self._disk)
            self._is_recovered = True
        self._disk.write(batch)

    def _relief(self) -> Callable[[], None] | None:
        batch = self._live.relief()
        if batch is None:
            return None

        def delete() -> None:
            try:
                self._disk.make_room(batch)
            except StoreError:
                if not self._disk.reserve.give_up():
                    raise
                self._disk.make_room(batch)

        return delete

    async def close(self) -> None:
        """Flush and close the store. Logs that are still open can be continued later."""
        self.closing = True
        self._live.announce()
        self._housekeeping.cancel()
        await asyncio.wait([self._housekeeping])
        await self._writer.close()
        self._readers.shutdown()
        self._disk.close()
        if self.failure is None:
            mark_closed(self._disk.root)

    @property
    def failure(self) -> StoreError | None:
        """The current write error, if any."""
        return self._writer.failure

    async def begin(
        self,
        key: LogKey,
        *,
        started_ms: int = 0,
        behind: bool = False,
        is_own: bool = False,
        repairs: bool = False,
    ) -> int:
        """Start or continue a log; return the source offset at which to append.

        `behind` means that other nodes have more of it, `is_own` that a process on this node writes
        it. A corrupted log is discarded and restarts at 0. A new log causes no commit until it
        has data.

        Raises Conflict if the log is fenced, unless `is_own` or `repairs` is set. Raises StoreError
        if its crash recovery is still pending because the disk is full.
        """
        raw_key = pack(key)
        async with self._beginning:
            live = self._live.get(raw_key)
            if live is None:
                row = self._row(raw_key)
                if row is not None and row.closed:
                    return row.source_end
                if row is not None and row.fenced and not (is_own or repairs):
                    raise _fenced(key)
                if row is not None and not self._is_recovered:
                    raise self.failure or StoreError("the disk is full", hint="Free up disk space.")
                is_new = row is None
                # Blocks without a row are left over from a lost index.
                if row is not None or self._has_blocks(raw_key):
                    live = await self._continued(raw_key, row or self._live.new_row(started_ms))
                if live is None:
                    is_new = True
                    live = LiveLog(raw_key, self._live.new_row(started_ms), Position(), Tally())
                self._live.add(live, is_new=is_new)
                self._damage.mark_repaired(raw_key)  # any stored data was just verified
            if live.row.fenced and not (is_own or repairs):
                raise _fenced(key)
            live.is_fenced = False
            live.resting = False
            live.behind = behind
            live.is_own = is_own
        return live.taken

    def _has_blocks(self, raw_key: bytes) -> bool:
        try:
            return self._disk.has_blocks(raw_key)
        except DamagedError:  # reported when the blocks are replayed
            return True

    async def _continued(self, raw_key: bytes, row: LogRow) -> LiveLog | None:
        try:
            held, tally = await self.in_thread(lambda: replay(self._disk, raw_key))
        except DamagedError:
            _log.exception("log %s is corrupted; writing it again from the start", unpack(raw_key))
            self._live.delete(raw_key)
            self._damage.mark_repaired(raw_key)
            return None
        return LiveLog(raw_key, row, held, tally)

    async def append(
        self, key: LogKey, source: int, data: bytes, *, drops_as: str | None = None
    ) -> int:
        """Append data at the source offset `source`; return the next source offset.

        Waits while the disk cannot keep up. Raises StoreError if the disk budget is used up, or
        writes fail and the buffer is full. With `drops_as`, the name of this node, such data is
        instead replaced by a gap. Raises Conflict if earlier bytes are missing or the log is
        closed, and NotFound if it was not begun.
        """
        if source:  # a log that arrives whole is closed before a commit can find it open
            await checkpoint()  # producers append in a loop that rarely has to wait
        while self._live.unwritten_bytes > self._room_bytes and self.failure is None:
            self._writer.kick()
            await asyncio.sleep(_ROOM_POLL_SECONDS)
        live = self._live.get(pack(key))
        if live is None:
            return self._append_to_closed(key, source, data)
        shortage = self._shortage()
        if shortage and drops_as is None:
            raise self._no_room(shortage)
        cause = f"node {drops_as} has no room for logs ({shortage})" if shortage else ""
        self._live.feed(live, source, data, drop=cause)
        self._writer.kick()
        return live.taken

    def require_room(self) -> None:
        """Raise StoreError unless new data can reach the disk."""
        shortage = self._shortage()
        if shortage or self.failure is not None:
            raise self._no_room(shortage)

    def _no_room(self, shortage: str) -> StoreError:
        hint = "Free up disk space, or raise the log storage limit (--output-bytes)."
        return self.failure or StoreError(f"no space for run logs: {shortage}", hint=hint)

    def _shortage(self) -> str:
        """Return why no more log data can be stored, or "" if it can."""
        shortage = self.budget.shortage()
        if self.failure is not None and self._live.unwritten_bytes > self._room_bytes:
            shortage = f"cannot write to disk: {self.failure}"
        if shortage and not self._logged_shortage:
            _log.error("this node has no room for run logs: %s", shortage)
        elif self._logged_shortage and not shortage:
            _log.warning("this node has resumed storing run logs")
        self._logged_shortage = shortage
        return shortage

    @property
    def dropped_bytes(self) -> int:
        """Log bytes dropped for lack of disk space since startup."""
        return self._live.dropped_bytes

    def _append_to_closed(self, key: LogKey, source: int, data: bytes) -> int:
        row = self.row(key)
        if row is None or not row.closed:
            raise NotFound(f"log {key} is not open", hint="Open the log first.")
        if source + len(data) > row.source_end:
            raise Conflict(f"log {key} is closed", hint="Nothing can be appended to a closed log.")
        return row.source_end

    async def close_log(self, key: LogKey) -> LogInfo:
        """Finalize a log; return its counts and digest once it is on disk.

        If disk writes fail for `CLOSE_PATIENCE_SECONDS`, it returns anyway; the data stays in memory
        and is retried. Raises NotFound if the log was never begun.
        """
        raw_key = pack(key)
        live = self._live.get(raw_key)
        if live is None:
            row = self._row(raw_key)
            if row is None:
                raise NotFound(f"log {key} does not exist", hint="Open the log first.")
            if row.closed:
                return row.info
            await self.begin(key)
            return await self.close_log(key)
        if not live.finished:
            self._live.finish(live)
        info = live.tally.final()
        await self._flush_with_timeout(f"log {key}")
        return info

    async def take_whole(
        self, taken: Mapping[LogKey, tuple[bytes, LogInfo]], spacing_seconds: float = 0.0
    ) -> set[LogKey]:
        """Store complete logs, given with their digests; return the stored keys.

        A log is skipped if its digest differs, or this node already has part of it. Such logs are
        copied individually. The others are readable at once, and on disk on return.
        """
        async with self._beginning:
            held = {
                key
                for key in self.unknown(taken)
                if not self._shortage() and self._add_whole(pack(key), *taken[key])
            }
        if held:
            await self._flush_with_timeout(f"{len(held)} log copies", spacing_seconds)
        return held

    def _add_whole(self, raw_key: bytes, data: bytes, state: LogInfo) -> bool:
        if len(data) > INLINE_BYTES_MAX and self._has_blocks(raw_key):
            return False
        live = LiveLog(raw_key, self._live.new_row(started_ms=0), Position(), Tally())
        live.feed(0, data)
        if live.end != len(data) or not is_same_output(live.tally.final(), state):
            return False
        self._live.add_whole(live)
        return True

    async def _flush_with_timeout(self, what: str, spacing_seconds: float = 0.0) -> None:
        try:
            async with asyncio.timeout(CLOSE_PATIENCE_SECONDS):
                await self._writer.flush(spacing_seconds)
        except (TimeoutError, StoreError):
            _log.error(
                "finished receiving %s, but could not write the data to disk yet: %s",
                what,
                self.failure,
            )

    def keep_up(self, key: LogKey) -> None:
        """Mark a copy as current: it receives its source's data as it is written."""
        live = self._live.get(pack(key))
        if live is not None:
            live.behind = False

    def rest(self, key: LogKey, *, lost_writer: bool = False) -> None:
        """Mark a log as idle: keep its data and notify the readers that follow it.

        `lost_writer` means that the worker writing it has disconnected, so it may be fenced.
        """
        live = self._live.get(pack(key))
        if live is not None and not live.finished:
            live.resting = True
            live.is_own = live.is_own and not lost_writer
            self._writer.kick()

    async def fence(self, key: LogKey) -> LogStatus:
        """Reject further data from a log's writer; return its durable status and digest.

        A missing log is created so that it is fenced too. Raises Conflict if a process on this node
        is writing it, and StoreError if it is corrupted or the write fails.
        """
        raw_key = pack(key)
        if raw_key in self._damage:
            raise DamagedError(f"this node's copy of log {key} is corrupted", hint=DAMAGED_HINT)
        row = self._row(raw_key)
        if self._live.get(raw_key) is None and row is not None and row.closed:
            return LogStatus(
                size=row.size, complete=True, info=row.info, durable_bytes=row.info.bytes
            )
        live = self._live.get(raw_key)
        if live is not None and live.is_own:
            raise Conflict(f"a process on this node is still writing log {key}")
        if live is None:
            await self.begin(key, behind=True, repairs=True)
            live = self._live.get(raw_key)
        if live is None:
            raise StoreError(f"log {key} was deleted during the repair")
        self._live.fence(live)
        live.resting = True
        live.announce()
        size = live.end
        info = live.tally.final()
        try:
            async with asyncio.timeout(CLOSE_PATIENCE_SECONDS):
                await self._writer.flush()
        except TimeoutError:
            raise self.failure or StoreError("timed out writing to disk") from None
        return LogStatus(size=size, complete=False, info=info, durable_bytes=info.bytes)

    async def reopen(self, key: LogKey) -> None:
        """Reopen a log, keeping its data, because a longer version exists."""
        raw_key = pack(key)
        row = self._row(raw_key)
        if self._live.get(raw_key) is not None or row is None or not row.closed:
            return
        data = unpack_inline(row)
        if not data:
            self._live.cut_back(raw_key, row, row.size)
            await self.flush()
            return
        live = LiveLog(raw_key, self._live.new_row(row.started_ms), Position(), Tally())
        live.behind = live.resting = True
        self._live.add(live, is_new=True)
        self._live.feed(live, 0, data)
        await self.flush()

    async def flush(self) -> None:
        """Wait until all pending writes are on disk."""
        await self._writer.flush()

    async def delete(self, keys: Sequence[LogKey]) -> None:
        """Delete logs and wait until that is on disk."""
        await self._delete(keys, with_day=False)

    async def _delete(self, keys: Sequence[LogKey], *, with_day: bool) -> None:
        for key in keys:
            raw_key = pack(key)
            self._live.delete(raw_key, with_day=with_day)
            self._damage.mark_repaired(raw_key)
        await self._writer.flush_relief()

    async def drop_day(self, name: str) -> int:
        """Delete a day in small batches and free its space; return the number of its logs."""
        count = 0
        async for keys in self.logs_of_day(name):
            await self._delete(keys, with_day=True)
            count += len(keys)
        await self.in_thread(lambda: self._disk.days.drop(name))
        return count

    async def logs_of_day(self, name: str) -> AsyncIterator[list[LogKey]]:
        """Yield the keys of a day's logs in small batches."""
        first = day_start(name)
        while True:
            rows = await self.in_thread(partial(self._disk.outputs, first, DELETED_AT_ONCE))
            keys = [unpack(raw_key) for raw_key, _ in rows if day_of(raw_key) == name]
            if not keys:
                return
            yield keys
            first = rows[-1][0] + b"\0"

    async def days(self) -> list[str]:
        """Return the days in the index or on disk, oldest first."""
        days = set(self._disk.days.names())
        first = b""
        while rows := await self.in_thread(partial(self._disk.outputs, first, 1)):
            days.add(day := day_of(rows[0][0]))
            first = day_start(day, days_later=1)
        return sorted(days)

    async def shrink_day(self, name: str) -> bool:
        """Free the space of a day's deleted logs. Return False if that must be tried again."""
        rows = await self.in_thread(partial(self._disk.outputs, day_start(name), 1))
        if rows and day_of(rows[0][0]) == name:
            return await self.in_thread(lambda: self._disk.days.compact(name, lambda: self.closing))
        await self.in_thread(partial(self._disk.days.drop, name))
        return True

    def give_up_before(self, first: bytes) -> None:
        """Stop storing logs before the key `first`, for lack of space. Persists across restarts."""
        self._floor = max(self._floor, first)
        self._live.note_floor(self._floor)
        self._writer.kick()

    def is_given_up(self, key: LogKey) -> bool:
        """Check whether this node gave up the log for lack of disk space."""
        return pack(key) < self._floor

    async def cut_back(self, key: LogKey) -> None:
        """Truncate a corrupted log to its intact prefix, so that it can be continued."""
        raw_key = pack(key)
        row = self._row(raw_key)
        if self._live.get(raw_key) is None and row is not None and row.closed:
            size = 0 if row.inline else row.size
            intact_bytes = await self.in_thread(lambda: self._disk.first_damage(raw_key, size))
            _log.info("log %s is intact up to byte %d of %d", key, intact_bytes, row.size)
            self._live.cut_back(raw_key, row, intact_bytes)
            await self.flush()
        self._damage.mark_repaired(raw_key)


def _fenced(key: LogKey) -> Conflict:
    return Conflict(
        f"log {key} accepts no more writes: the node that was writing it was declared lost"
    )
