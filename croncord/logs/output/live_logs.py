"""The logs being written on this node, and the assembly of the next commit.

Used only on the event loop's thread.
"""

from collections.abc import Callable
from typing import Final, NamedTuple

import msgspec

from croncord.logs.output.blocks import BLOCK_BYTES
from croncord.logs.output.chunks import Block, Chunk, Position, cut_blocks, join
from croncord.logs.output.disk import INLINE_BYTES_MAX, Batch, pack_inline
from croncord.logs.output.journal import Record
from croncord.logs.output.keys import LogRow
from croncord.logs.output.live import LiveLog

TAIL_AGE_SECONDS: Final = 10.0
"""A tail older than this is written as a block, to keep the journal short."""


class _Settlement(NamedTuple):
    """The update to apply to a log once the in-flight batch is on disk."""

    log: LiveLog
    blocks_end: Position
    is_last: bool
    is_closed: bool
    output_bytes: int


class LiveLogs:
    """Groups incoming log data into batches, with one in flight at a time."""

    def __init__(self, sequence: int, now: Callable[[], float]) -> None:
        """`sequence` is the next journal sequence; `now` is a monotonic clock in seconds."""
        self._logs: dict[bytes, LiveLog] = {}
        self._rows: dict[bytes, LogRow] = {}
        self._deleted: list[bytes] = []
        self._deleting: list[bytes] = []
        self._forgotten: list[bytes] = []
        self._cuts: list[tuple[bytes, int]] = []
        self._floor = b""
        self._in_flight: list[_Settlement] = []
        self._in_flight_bytes = 0
        self._sequence = sequence
        self._now = now
        self.unwritten_bytes = 0
        """Bytes in memory that are not on disk in any form."""
        self.dropped_bytes = 0
        """Log bytes dropped for lack of disk space."""

    def get(self, raw_key: bytes) -> LiveLog | None:
        return self._logs.get(raw_key)

    def own(self) -> list[bytes]:
        """Return the keys of the logs that processes on this node are writing."""
        return [raw_key for raw_key, log in self._logs.items() if log.is_own]

    def new_row(self, started_ms: int) -> LogRow:
        """Return the index row for a log that starts now."""
        return LogRow(started_ms=started_ms, journal_from=self._sequence)

    def add(self, log: LiveLog, *, is_new: bool) -> None:
        """Register a log; `is_new` means that it has no index row yet."""
        self._logs[log.raw_key] = log
        if is_new:
            self._rows[log.raw_key] = log.row

    def add_whole(self, log: LiveLog) -> None:
        """Register a complete log and close it with the next commit."""
        self.add(log, is_new=True)
        log.finish()
        self.unwritten_bytes += log.end

    def feed(self, log: LiveLog, source: int, data: bytes, *, drop: str = "") -> None:
        """Append data to a log; see `LiveLog.feed`."""
        before = log.dropped_bytes
        self.unwritten_bytes += log.feed(source, data, drop=drop)
        self.dropped_bytes += log.dropped_bytes - before
        if log.tail and log.tail_since is None:
            log.tail_since = self._now()

    def finish(self, log: LiveLog) -> None:
        """End a log, and close it with the next commit."""
        before = log.end
        log.finish()
        self.unwritten_bytes += log.end - before

    def delete(self, raw_key: bytes, *, with_day: bool = False) -> None:
        """Delete a log with the next commit; `with_day` if its whole day is dropped afterwards."""
        self._rows.pop(raw_key, None)
        (self._forgotten if with_day else self._deleted).append(raw_key)
        log = self._logs.pop(raw_key, None)
        if log is not None:
            self.unwritten_bytes -= log.end - log.handed_over
            log.announce()

    def cut_back(self, raw_key: bytes, row: LogRow, offset: int) -> None:
        """Truncate a closed log at `offset` with the next commit."""
        self._cuts.append((raw_key, offset))
        self._rows[raw_key] = LogRow(started_ms=row.started_ms, journal_from=self._sequence)

    def fence(self, log: LiveLog) -> None:
        """Reject further data from the log's writer, and persist that with the next commit."""
        log.is_fenced = True
        log.row = msgspec.structs.replace(log.row, fenced=True)
        self._rows[log.raw_key] = log.row

    def note_floor(self, first: bytes) -> None:
        """Persist with the next commit that no log before the key `first` is stored."""
        self._floor = first

    def relief(self) -> Batch | None:
        """Return the pending deletions, to be committed while other writes fail.

        They are repeated with the next commit, because the failed batch may hold data of the same
        logs.
        """
        if not (self._deleted or self._forgotten or self._deleting):
            return None
        return Batch(
            sequence=self._sequence,
            oldest_needed=0,
            deleted=(*self._deleting, *self._deleted),
            forgotten=tuple(self._forgotten),
        )

    def is_deleted(self, raw_key: bytes) -> bool:
        """Check whether the log has a pending deletion, which overrides what is on disk."""
        return raw_key in self._deleted or raw_key in self._forgotten or raw_key in self._deleting

    def announce(self) -> None:
        """Wake the tasks that are waiting for a change to any log."""
        for log in self._logs.values():
            log.announce()

    def collect(self) -> Batch | None:
        """Return the next batch to commit; None if nothing is pending."""
        records, blocks = self._collect_data()
        rows, self._rows = self._rows, {}
        deleted, self._deleted = self._deleted, []
        forgotten, self._forgotten = self._forgotten, []
        cuts, self._cuts = self._cuts, []
        floor, self._floor = self._floor, b""
        self._deleting = [*deleted, *forgotten]
        has_changes = records or blocks or rows or self._deleting or cuts or floor
        # An idle log may have nothing to write, but only `settle` evicts it from memory.
        if not (has_changes or self._in_flight):
            return None
        needed = [log.first_entry for log in self._logs.values() if log.first_entry is not None]
        batch = Batch(
            sequence=self._sequence,
            oldest_needed=min(needed, default=self._sequence + 1),
            records=records,
            blocks=blocks,
            rows=list(rows.items()),
            deleted=deleted,
            forgotten=forgotten,
            cut=cuts,
            floor=floor,
        )
        if records:  # only then does the batch add a journal entry
            self._sequence += 1
        return batch

    def _collect_data(self) -> tuple[list[Record], list[tuple[bytes, Block]]]:
        """Return the new data as journal records and blocks, and queue the rows of finished logs."""
        records: list[Record] = []
        blocks: list[tuple[bytes, Block]] = []
        for log in self._logs.values():
            if not (log.is_ending or log.end > log.handed_over or self._is_old(log)):
                continue  # no new data, the common case with many concurrent runs
            self._in_flight_bytes += log.end - log.handed_over
            new = log.hand_over()
            cut, rest, end = self._blocks_to_write(log)
            if log.finished:
                self._rows[log.raw_key] = _closed_row(log)
            blocks += [(log.raw_key, block) for block in cut]
            # After new blocks, the journal needs only what follows them.
            to_journal = rest if cut else new
            if to_journal and not log.finished:
                one = join(to_journal)
                records.append(Record(log.raw_key, one.offset, one.source_end, one.data))
            self._update_first_entry(log, is_journaled=bool(to_journal), has_blocks=bool(cut))
            if new or cut or log.is_ending:
                self._in_flight.append(
                    _Settlement(log, end, log.is_ending, log.finished, log.tally.bytes)
                )
        return records, blocks

    def _blocks_to_write(self, log: LiveLog) -> tuple[list[Block], list[Chunk], Position]:
        """Return the blocks to write now, the chunks after them, and where the blocks end."""
        is_old = self._is_old(log)
        is_long = log.end - log.blocks_end.offset >= BLOCK_BYTES
        if _fits_row(log) or not (log.is_ending or is_old or is_long):
            return [], log.tail, log.blocks_end
        everything = log.is_ending or is_old
        cut, end = cut_blocks(log.tail, log.blocks_end, everything=everything)
        return cut, [chunk for chunk in log.tail if chunk.offset >= end.offset], end

    def _is_old(self, log: LiveLog) -> bool:
        since = log.tail_since
        return since is not None and self._now() - since >= TAIL_AGE_SECONDS

    def _update_first_entry(self, log: LiveLog, *, is_journaled: bool, has_blocks: bool) -> None:
        """Note the oldest journal entry that the log's tail needs after this batch, if any."""
        if log.finished or (has_blocks and not is_journaled):
            log.first_entry = log.tail_since = None
        elif has_blocks:
            log.first_entry = self._sequence
            log.tail_since = self._now()
        elif is_journaled and log.first_entry is None:
            log.first_entry = self._sequence

    def settle(self) -> None:
        """Free memory after the in-flight batch has been committed."""
        self.unwritten_bytes -= self._in_flight_bytes
        self._in_flight_bytes = 0
        for log, end, is_last, is_closed, output_bytes in self._in_flight:
            log.forget_before(end)
            log.durable_bytes = output_bytes
            # A log closed while the batch was in flight is closed on disk only by the next batch.
            is_settled = log.end == log.handed_over and log.finished == is_closed
            if is_last and log.is_ending and is_settled:
                if self._logs.get(log.raw_key) is log:
                    del self._logs[log.raw_key]
                log.announce()
        self._in_flight.clear()
        self._deleting = []


def _fits_row(log: LiveLog) -> bool:
    return log.finished and log.blocks_end.offset == 0 and log.end <= INLINE_BYTES_MAX


def _closed_row(log: LiveLog) -> LogRow:
    inline = b"".join([chunk.data for chunk in log.tail]) if _fits_row(log) else b""
    return msgspec.structs.replace(
        log.row,
        closed=True,
        size=log.end,
        source_end=log.source_end,
        info=log.tally.final(),
        inline=pack_inline(inline),
    )
