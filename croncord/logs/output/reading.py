"""Reading of local logs as frames, as chunks per stream, or from the last lines."""

import asyncio
import hashlib
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import asynccontextmanager
from typing import Final, Literal

from croncord.clock.pacing import checkpoint
from croncord.errors import NotFound, Unreachable
from croncord.logs.output.chunks import invalid_offset
from croncord.logs.output.counters import output_bytes
from croncord.logs.output.local import LocalLogs
from croncord.logs.output.local_reader import READ_BYTES
from croncord.protocol.frame_mask import FrameMask
from croncord.protocol.log_frames import STDERR, STDOUT, SYSTEM, Frame, decode_frames, shown
from croncord.protocol.ports import LogChunk, LogKey

COALESCE_SECONDS: Final = 0.002
"""When following, wait this long for more data before sending a small amount."""

Stream = Literal["stdout", "stderr", "system"]
_STREAMS: dict[int, Stream] = {STDOUT: "stdout", STDERR: "stderr", SYSTEM: "system"}
_CHUNK_BYTES = 64 * 1024


async def local_frames(
    logs: LocalLogs, key: LogKey, *, offset: int, follow: bool
) -> AsyncIterator[bytes]:
    """Yield complete frames of the local copy from `offset`; with `follow`, until closed.

    No transaction stays open while the caller works, and a slow caller holds only one piece. Raises
    NotFound if there is no copy, Unreachable when following a copy that is no longer updated, and
    Invalid if `offset` is not a frame boundary.
    """
    while True:
        await checkpoint()  # reads from memory or the index never yield to the loop
        data = await logs.piece(key, offset)
        if data:
            offset += len(data)
            yield data
            continue
        live = logs.live(key)
        if live is None:
            if _resting_size(logs, key, follow=follow) <= offset:
                return
            continue
        if live.end > offset:
            continue
        if live.finished or not follow:
            return
        await live.change()
        if logs.closing:
            raise Unreachable("this node is shutting down")
        if live.end - offset < READ_BYTES:
            await asyncio.sleep(COALESCE_SECONDS)


def _resting_size(logs: LocalLogs, key: LogKey, *, follow: bool) -> int:
    """Return the size of a log that is not being written here. Raises like `local_frames`."""
    status = logs.status(key)
    if status is None:
        raise NotFound(f"this node has no logs for run {key.run_id}")
    if follow and not status.complete:
        raise Unreachable(
            f"this node's copy of the logs of run {key.run_id} is no longer being updated"
        )
    return status.size


@asynccontextmanager
async def closing(stream: AsyncIterator[bytes]) -> AsyncIterator[AsyncIterator[bytes]]:
    """Close the stream, and any connection behind it, even if the reader stops early."""
    try:
        yield stream
    finally:
        if isinstance(stream, AsyncGenerator):
            await stream.aclose()


async def local_tail_offset(logs: LocalLogs, key: LogKey, lines: int) -> int:
    """Return the offset of the last frame from which at least `lines` lines follow, or 0.

    Raises NotFound if there is no local copy.
    """
    status = logs.status(key)
    if status is None:
        raise NotFound(f"this node has no logs for run {key.run_id}")
    if lines <= 0:
        return status.size
    live = logs.live(key)
    in_memory = sum(chunk.lines for chunk in live.tail) if live is not None else 0
    start = 0
    if live is not None and in_memory >= lines:
        start = live.blocks_end.offset
    elif live is not None or status.size:
        # Ignore the lines in memory: they may move to a block in the meantime.
        start = await logs.blocks_with_lines(key, lines)
    counts: list[tuple[int, int]] = []
    async for data in local_frames(logs, key, offset=start, follow=False):
        for frame in decode_frames(data)[0]:
            counts.append((start, output_bytes([frame]).count(b"\n")))
            start += frame.size
    for at, count in reversed(counts):
        lines -= count
        if lines <= 0:
            return at
    return counts[0][0] if counts else 0


class ChunkDecoder:
    """Incremental decoder from framed bytes to chunks. Frames may be split across inputs."""

    def __init__(self, offset: int, stream: Stream | None, mask: FrameMask | None = None) -> None:
        """Start at `offset`. If `stream` is given, other streams are omitted, but not gaps."""
        self.offset = 0 if mask else offset  # a credential can begin in any earlier frame
        """Offset up to which data has been decoded."""
        self._start = offset
        self._mask = mask
        self._stream = stream
        self._partial = b""

    def feed(self, data: bytes) -> list[LogChunk]:
        """Decode more bytes, merging adjacent frames of the same stream and millisecond."""
        waiting = self._partial + data
        frames, consumed = decode_frames(waiting)
        self._partial = waiting[consumed:]
        if self._mask:
            frames = self._masked(frames, self._mask)
        chunks: list[LogChunk] = []
        group: list[Frame] = []
        size = 0
        for frame in frames:
            if group and not (_alike(group[-1], frame) and size + frame.size <= _CHUNK_BYTES):
                self._finish(group, chunks)
                group = []
                size = 0
            group.append(frame)
            size += frame.size
        if group:
            self._finish(group, chunks)
        return chunks

    def _masked(self, frames: list[Frame], mask: FrameMask) -> list[Frame]:
        """Pass over the frames before the start. Raises Invalid if no frame begins there."""
        for index, frame in enumerate(frames):
            if self.offset >= self._start:
                return [*map(mask.masked, frames[index:])]
            mask.skip(frame)
            self.offset += frame.size
            if self.offset > self._start:
                raise invalid_offset()
        return []

    def _finish(self, group: list[Frame], chunks: list[LogChunk]) -> None:
        start = self.offset
        self.offset += sum(frame.size for frame in group)
        first = group[0]
        name = _STREAMS.get(first.stream)
        if name is None or not (first.is_gap or self._stream in {None, name}):
            return
        data = b"".join([shown(frame) for frame in group])
        chunk = LogChunk(
            name, data, start, self.offset, first.milliseconds, first.is_gap, first.is_preview
        )
        chunks.append(chunk)

    def drop_partial(self) -> None:
        """Discard an incomplete frame after its source failed."""
        self._partial = b""


def _alike(one: Frame, other: Frame) -> bool:
    return one.is_output and one.stream == other.stream and one.milliseconds == other.milliseconds


async def framed_prefix_sha256(local: LocalLogs, key: LogKey, size: int) -> str:
    """Return the digest of the first `size` framed bytes; empty if there are fewer.

    Raises NotFound or StoreError.
    """
    digest = hashlib.sha256()
    if size:
        async with closing(local_frames(local, key, offset=0, follow=False)) as pieces:
            async for data in pieces:
                digest.update(data[:size])
                size -= min(size, len(data))
                if not size:
                    break
    return "" if size else digest.hexdigest()


async def output_prefix_sha256(local: LocalLogs, key: LogKey, size: int) -> str:
    """Return the digest of the first `size` log bytes, or of all if there are fewer.

    Raises NotFound or StoreError.
    """
    digest = hashlib.sha256()
    async with closing(local_frames(local, key, offset=0, follow=False)) as pieces:
        async for data in pieces:
            output = output_bytes(decode_frames(data)[0])[:size]
            digest.update(output)
            size -= len(output)
            if not size:
                break
    return digest.hexdigest()
