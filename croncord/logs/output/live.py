"""In-memory tail of a log that is being written.

It is used only on the event loop's thread and passes only immutable data to the writer thread, so
it needs no lock. Only complete frames are stored: an incomplete frame waits in `_partial`, and is
neither readable nor counted.

*Offsets* are positions in the stored stream, and *source* offsets are positions in the producer's
stream. They differ once data has been dropped, because a gap frame replaces it.
"""

import asyncio
from collections.abc import Sequence

from croncord.errors import Conflict
from croncord.logs.output.chunks import CHUNK_BYTES, Chunk, Position, from_frame, merge
from croncord.logs.output.counters import Tally
from croncord.logs.output.keys import LogRow
from croncord.protocol.log_frames import (
    END,
    PREVIEW,
    SYSTEM,
    Frame,
    decode_frames,
    encode_frame,
    encode_gap,
    gap_bytes,
)


class LiveLog:
    """One active log. `tail` holds the data that is not in blocks yet; the rest is on disk."""

    def __init__(self, raw_key: bytes, row: LogRow, held: Position, tally: Tally) -> None:
        self.raw_key = raw_key
        self.row = row
        self.tally = tally
        self.blocks_end = held
        """Where the blocks on disk end."""
        self.tail: list[Chunk] = []
        self.end = held.offset
        self.handed_over = held.offset
        """Offset up to which data was passed to the writer thread."""
        self.first_entry: int | None = None
        """The oldest journal entry needed to recover the tail after a crash."""
        self.tail_since: float | None = None
        """Event loop time at which the oldest byte of the tail arrived."""
        self.finished = False
        """Whether the log is closed or about to be."""
        self.resting = False
        """Whether the log is idle and is evicted from memory with the next commit."""
        self.behind = False
        """Whether the run has ended and other nodes have more of the log."""
        self.is_own = False
        """Whether a process on this node is writing the log."""
        self.is_fenced = False
        """Whether writes are rejected because the writing node was declared lost."""
        self.durable_bytes = held.bytes
        """Log bytes that survive a crash of this node."""
        self._source = held.source
        self._partial = b""
        self.dropped_bytes = 0
        """Total log bytes dropped for lack of disk space."""
        self._pending_gap_bytes = 0
        self._gap_cause = ""
        self._changed = asyncio.Event()

    @property
    def taken(self) -> int:
        """The source offset at which the producer continues."""
        return self._source + len(self._partial)

    @property
    def is_ending(self) -> bool:
        """Whether the log is evicted from memory with the next commit."""
        return self.finished or self.resting

    @property
    def source_end(self) -> int:
        """The source offset after the last complete frame."""
        return self._source

    def feed(self, source: int, data: bytes, *, drop: str = "") -> int:
        """Append data that starts at the source offset `source`; return the bytes added.

        Data that was already received is ignored. If `drop` gives a reason, the data is counted and
        discarded: a preview marks the start, and a gap frame records the size and the reason. The
        end frame is always kept.

        Raises Conflict if earlier bytes are missing, or the log is closed or fenced.
        """
        known = self.taken - source
        if known < 0:
            hint = f"Continue at offset {self.taken}."
            raise Conflict(f"bytes {self.taken} to {source} of this log are missing", hint=hint)
        if known >= len(data):
            return 0
        if self.finished:
            raise Conflict("this log is closed", hint="Nothing can be appended to a closed log.")
        if self.is_fenced:
            raise Conflict(
                "this log accepts no more writes: the node that was writing it was declared lost"
            )
        waiting = self._partial + data[known:]
        frames, consumed = decode_frames(waiting)
        self._partial = waiting[consumed:]
        before = self.end
        if drop:
            self._drop(frames, drop)
        else:
            self._keep(frames, waiting)
        if self.end > before:
            self.announce()
        return self.end - before

    def _keep(self, frames: Sequence[Frame], data: bytes) -> None:
        if frames and self._pending_gap_bytes:
            self._note_gap(frames[0].milliseconds)
        batch: list[Frame] = []
        start = end = 0
        for frame in frames:
            batch.append(frame)
            end += frame.size
            if end - start >= CHUNK_BYTES:
                self._add(batch, data[start:end], end - start)
                batch = []
                start = end
        if batch:
            self._add(batch, data[start:end], end - start)

    def _add(self, frames: Sequence[Frame], data: bytes, source_bytes: int) -> None:
        self._source += source_bytes
        output, lines = self.tally.add(frames)
        self.tail.append(Chunk(self.end, data, self._source, output, lines))
        self.end += len(data)

    def _drop(self, frames: Sequence[Frame], reason: str) -> None:
        for frame in frames:
            if frame.stream == END:
                self._keep([frame], encode_frame(END, frame.payload, frame.milliseconds))
                continue
            size = len(frame.payload) if frame.is_output else gap_bytes(frame)
            if size and not self._pending_gap_bytes:
                self._begin_gap(reason, frame.milliseconds)
            self._source += frame.size
            self._pending_gap_bytes += size
            self.dropped_bytes += size

    def _begin_gap(self, cause: str, milliseconds: int) -> None:
        self._gap_cause = cause
        text = f"Output is dropped from this point: {cause}\n"
        preview = encode_frame(SYSTEM, text.encode(), milliseconds, PREVIEW)
        self._add(decode_frames(preview)[0], preview, 0)

    def _note_gap(self, milliseconds: int) -> None:
        gap = encode_gap(self._pending_gap_bytes, milliseconds, self._gap_cause)
        self._pending_gap_bytes = 0
        frames, _ = decode_frames(gap)
        self._add(frames, gap, 0)

    def finish(self) -> None:
        """Close the log, adding a gap frame for any data that was dropped last."""
        if self._pending_gap_bytes:
            self._note_gap(0)
        self._partial = b""
        self.finished = True
        self.announce()

    def read(self, offset: int, limit: int) -> bytes:
        """Return about `limit` bytes of frames at most, from an offset in the tail.

        Raises Invalid if `offset` is not a frame boundary.
        """
        pieces: list[bytes] = []
        size = 0
        for chunk in self.tail[self._chunk_at(offset) :]:
            skip = max(0, offset - chunk.offset)
            pieces.append(from_frame(chunk.data, skip) if skip else chunk.data)
            size += len(pieces[-1])
            if size >= limit:
                break
        return b"".join(pieces)

    def _chunk_at(self, offset: int) -> int:
        """Return the index of the chunk at `offset`. Searches from the end, where readers are."""
        index = len(self.tail)
        while index and self.tail[index - 1].end > offset:
            index -= 1
        return index

    def hand_over(self) -> list[Chunk]:
        """Return the chunks not yet passed to the writer thread, merging small ones."""
        first = len(self.tail)
        while first and self.tail[first - 1].offset >= self.handed_over:
            first -= 1
        self.tail[first:] = merge(self.tail[first:])
        self.handed_over = self.end
        return self.tail[first:]

    def forget_before(self, position: Position) -> None:
        """Free the chunks before `position`, which are now in blocks on disk."""
        self.blocks_end = position
        self.tail = [chunk for chunk in self.tail if chunk.offset >= position.offset]

    def announce(self) -> None:
        """Wake the tasks that are waiting in `change`."""
        self._changed.set()
        self._changed = asyncio.Event()

    async def change(self) -> None:
        """Wait until the log grows, is closed or is evicted."""
        await self._changed.wait()
