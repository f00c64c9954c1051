"""Reading and following the logs of an attempt, for the API and the web UI."""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing
from typing import Literal

import msgspec

from croncord.domain.runs.lifecycle import OPEN_STATES
from croncord.errors import NotFound, Unreachable
from croncord.operations import Json
from croncord.operations.runs import RunView
from croncord.protocol.log_frames import LogText
from croncord.protocol.ports import LogChunk, LogKey
from croncord.service import Caller, Services

POLL_SECONDS = 1.0
"""Polling interval for following logs when no event arrives."""
START_POLL_SECONDS = 0.1
"""Polling interval for the logs of a run that was just claimed."""

Stream = Literal["stdout", "stderr"]


class Output:
    """The logs of one attempt of a run. Create it with `find`."""

    def __init__(
        self,
        services: Services,
        caller: Caller,
        found: tuple[LogKey, list[str], RunView],
        stream: Stream | None,
    ) -> None:
        self._services = services
        self._caller = caller
        self.key, self._holders, self.run = found
        self.stream = stream
        self._masked = services.runs.masked_in_logs(caller, self.run.id)

    @classmethod
    async def find(
        cls,
        services: Services,
        caller: Caller,
        run_id: str,
        *,
        attempt: int | None = None,
        stream: Stream | None = None,
        stale: bool = False,
    ) -> "Output":
        """Look up an attempt, by default the latest. Raises NotFound."""
        found = await services.runs.log(caller, run_id, attempt=attempt, stale=stale)
        return cls(services, caller, found, stream)

    def check(self) -> None:
        """Raise NotFound if the caller may no longer see the run's job."""
        self._services.runs.require_visible(self._caller, self.run.id, self.run.job_id)

    @property
    def is_open(self) -> bool:
        """Whether the logs may still grow."""
        return self.run.attempt == self.key.attempt and self.run.state in OPEN_STATES

    @property
    def is_complete(self) -> bool:
        """Whether the logs are completely stored and finalized."""
        return not self.is_open and self.run.log.complete

    @property
    def truncated_bytes(self) -> int:
        """Number of bytes that are missing in the gaps."""
        return self.run.log.truncated_bytes

    @property
    def is_sized(self) -> bool:
        """Whether the run's record has the size of the text. It does not count the gaps' markers."""
        return self.stream is None and self.is_complete and not self.truncated_bytes

    async def size(self) -> int:
        """Return the current size of the selected stream in bytes."""
        if self.is_sized:
            return self.run.log.bytes
        total = 0
        async with aclosing(self.chunks()) as chunks:
            async for chunk in chunks:
                total += len(chunk.data)
        return total

    async def tail_offset(self, lines: int) -> int:
        """Return an offset at or shortly before the last `lines` lines, or 0 without logs."""
        if lines:
            lines += 1  # the store counts line ends, and a line may start in an earlier frame
        try:
            return await self._services.logs.tail_offset(self.key, lines, holders=self._holders)
        except NotFound:
            return 0

    async def chunks(
        self, offset: int = 0, *, follow: bool = False, system: bool = False
    ) -> AsyncGenerator[LogChunk, None]:
        """Yield the output and the markers of its gaps, with `follow` until the run ends.

        `system` adds the node's messages and the current previews. Raises NotFound if logs should
        exist but no node has all of them, Invalid for a bad offset, Unreachable, StoreError.
        """
        text = LogText()
        async with aclosing(self._all_chunks(offset, follow=follow)) as chunks:
            async for chunk in chunks:
                if chunk.is_text:
                    data = text.add(chunk.data, is_marker=chunk.is_gap)
                    yield msgspec.structs.replace(chunk, data=data) if chunk.is_gap else chunk
                elif system:
                    yield chunk

    async def _all_chunks(self, offset: int, *, follow: bool) -> AsyncGenerator[LogChunk, None]:
        if follow and self.is_open:
            async with aclosing(self._followed(offset)) as chunks:
                async for chunk in chunks:
                    offset = chunk.next_offset
                    yield chunk
        try:
            async with aclosing(_without_superseded(self._stored(offset))) as chunks:
                async for chunk in chunks:
                    yield chunk
        except NotFound:
            if not self.is_open and self.run.log.bytes:
                raise

    async def _followed(self, offset: int) -> AsyncGenerator[LogChunk, None]:
        changed = asyncio.Event()

        def note(event: Json) -> None:
            if event.get("id") == self.key.run_id:
                changed.set()

        stop = self._services.watch(note)
        try:
            while self.is_open:
                changed.clear()
                wait_seconds = POLL_SECONDS
                if self.run.state == "running":
                    try:
                        stored = self._stored(offset, follow=True)
                        async with aclosing(stored) as chunks:
                            async for chunk in chunks:
                                offset = chunk.next_offset
                                yield chunk
                    except NotFound:
                        wait_seconds = START_POLL_SECONDS
                    except Unreachable:
                        pass  # the node either returns, or the run ends as lost
                await self._wait_and_reload(changed, wait_seconds)
        finally:
            stop()

    async def _wait_and_reload(self, changed: asyncio.Event, wait_seconds: float) -> None:
        """Wait at most `wait_seconds` seconds for an event about the run, then reload the run."""
        try:
            async with asyncio.timeout(wait_seconds):
                await changed.wait()
        except TimeoutError:
            pass  # reload even without an event
        self.key, self._holders, self.run = await self._services.runs.log(
            self._caller, self.key.run_id, attempt=self.key.attempt, stale=True
        )

    async def _stored(self, offset: int, *, follow: bool = False) -> AsyncGenerator[LogChunk, None]:
        source = self._services.logs.read(
            self.key,
            holders=self._holders,
            offset=offset,
            stream=self.stream,
            follow=follow,
            expected_bytes=0 if self.is_open else self.run.log.bytes,
            masked=self._masked,
        )
        try:
            async for chunk in source:
                yield chunk
        finally:
            await _close(source)


async def _without_superseded(
    chunks: AsyncGenerator[LogChunk, None],
) -> AsyncGenerator[LogChunk, None]:
    """Omit the previews that output or a newer preview follows."""
    undecided: list[LogChunk] = []  # a preview, and the messages after it
    async with aclosing(chunks):
        async for chunk in chunks:
            if undecided and (chunk.is_preview or chunk.stream != "system"):
                for message in undecided[1:]:
                    yield message
                undecided = []
            if undecided or chunk.is_preview:
                undecided.append(chunk)
            else:
                yield chunk
    for chunk in undecided:
        yield chunk


async def _close(source: AsyncIterator[LogChunk]) -> None:
    if isinstance(source, AsyncGenerator):
        await source.aclose()


async def without_first_lines(
    chunks: AsyncGenerator[LogChunk, None], lines: int
) -> AsyncGenerator[LogChunk, None]:
    async with aclosing(chunks):
        async for chunk in chunks:
            if lines > 0 and not chunk.is_text:
                continue
            data = chunk.data
            while lines > 0 and data:
                _, end, data = data.partition(b"\n")
                lines -= bool(end)
            if data:
                yield msgspec.structs.replace(chunk, data=data)


async def count_lines(chunks: AsyncGenerator[LogChunk, None]) -> int:
    """Count the lines, including an unterminated last line."""
    lines = 0
    last = b"\n"
    async with aclosing(chunks):
        async for chunk in chunks:
            lines += chunk.data.count(b"\n")
            last = chunk.data[-1:] or last
    return lines + (last != b"\n")
