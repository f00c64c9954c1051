"""Streams a worker's run logs to the log stores of cluster members.

The leader chooses the nodes that store a run's log. The first one that responds and has room
receives it, and the others copy it from there. A worker stores no logs itself, but its shims spool
the whole log until the result is committed, so another member can take over at any time.

While no member has room, the log stays in the spool. Only if none has at the run's end does one of
them store a gap.

Most runs are short and print little, so the start of a new log is held back for a moment. If the
log ends by then, one request stores it.
"""

import asyncio
import logging
import time
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import contextmanager, suppress
from datetime import datetime
from typing import Final, Literal, TypeVar

from croncord.domain.runs.lifecycle import Trigger
from croncord.domain.runs.record import FILES_FROM, LogInfo
from croncord.errors import CronCordError, Forbidden, StoreError, Unreachable
from croncord.node.task_set import TaskSet
from croncord.node.worker.connection import Attachment
from croncord.node.worker.member_link import MemberLink
from croncord.protocol.ports import LogChunk, LogKey, OutputBehind
from croncord.protocol.worker import (
    AppendOutput,
    CatchUp,
    CloseOutput,
    DeleteOutput,
    OpenOutput,
    Pieces,
    ReadOutput,
    StoreOutput,
    WorkerRequest,
)

HOLD_SECONDS: Final = 0.5
HOLD_BYTES: Final = 16 * 1024
"""The start of a log is held for half a second, up to this size. That of a manual run is sent at once."""
RETRY_SECONDS: Final = 1.0
FULL_SECONDS: Final = 5.0
"""How often a growing log is offered again while no member has room."""
KEEP_SECONDS: Final = 5.0
"""Keepalive interval, so that both ends detect a lost idle connection."""

log = logging.getLogger(__name__)

T = TypeVar("T")


class _NoRoom(StoreError):
    """No member that responds has room."""


class _Upload:
    """State of one log upload."""

    def __init__(self, started_at: datetime) -> None:
        self.started_at = started_at
        self.link: MemberLink | None = None
        self.end = 0
        """Number of bytes that the member has stored."""
        self.held: bytes | None = None
        """The start of the log, until a member has it."""
        self.timer: asyncio.TimerHandle | None = None
        """Set while more bytes may be held."""
        self.lock = asyncio.Lock()
        self.full: dict[str, StoreError] = {}
        """The refusals of the members without room, by URL."""
        self.paused_until: float | None = None
        """Set while no member has room: the monotonic time of the next try."""
        self.is_last_try = False
        """Whether the run has ended during a pause."""
        self.needs_room = True
        """False once a gap is the only way to close the log."""

    def stop_holding(self) -> None:
        if self.timer is not None:
            self.timer.cancel()
            self.timer = None


class RemoteLogs:
    """Implements `croncord.protocol.ports.ScriptOutputs`. Calls block until a member responds."""

    def __init__(self, attachment: Attachment) -> None:
        self._attachment = attachment
        self._uploads: dict[LogKey, _Upload] = {}
        self._links: dict[str, MemberLink] = {}
        """Dedicated log connections, by URL."""
        self._connecting = asyncio.Lock()
        self._background = TaskSet("the log upload")

    async def open(self, key: LogKey, *, started_at: datetime) -> int:
        """Start or resume a log on a member, and return the offset to continue from."""
        may_hold = self._may_hold(key)
        upload = self._uploads.setdefault(key, _Upload(started_at))
        if may_hold:
            upload.held = b""
            upload.timer = asyncio.get_running_loop().call_later(HOLD_SECONDS, self._on_timer, key)
            return 0
        upload.stop_holding()
        if upload.paused_until is not None:
            upload.paused_until = None
            upload.full.clear()
        with self._pausing(key, upload):
            async with upload.lock:
                upload.held = None
                await self._begin(key, upload)
        return upload.end

    async def append(self, key: LogKey, offset: int, frames: bytes) -> int:
        """Append framed bytes.

        Raises OutputBehind after a failover to a member that lacks earlier bytes.
        """
        upload = self._uploads[key]
        if upload.timer and upload.held is not None and offset + len(frames) <= HOLD_BYTES:
            upload.held = upload.held[:offset] + frames
            return len(upload.held)
        if upload.paused_until is None:
            with self._pausing(key, upload):
                await self._send_held(key, upload)
                upload.end = await self._append(key, upload, offset, frames)
                return upload.end
        elif time.monotonic() >= upload.paused_until:
            await self.open(key, started_at=upload.started_at)
            if upload.paused_until is None:
                raise OutputBehind
        return offset + len(frames)

    async def close(self, key: LogKey) -> LogInfo:
        """Finalize the log on the member. Raises OutputBehind, like `append`."""
        upload = self._uploads[key]
        if upload.timer and upload.held is not None:
            upload.stop_holding()
            whole = StoreOutput(
                key=key, started_at=upload.started_at, frames=upload.held, needs_room=True
            )
            # After a failure, the separate requests find another member or report the cause.
            with suppress(CronCordError):
                upload.link = await self._link_for_whole_log(key)
                return await self._closed(key, await upload.link.ask(whole, LogInfo))
        if upload.paused_until is None:
            with self._pausing(key, upload):
                await self._send_held(key, upload)
                info = await self._ask(key, upload, CloseOutput(key=key), LogInfo)
                return await self._closed(key, info)
        upload.is_last_try = True
        raise OutputBehind

    @contextmanager
    def _pausing(self, key: LogKey, upload: _Upload) -> Iterator[None]:
        """If no member has room, leave a log in its spool for now. Artifacts fail."""
        try:
            yield
        except _NoRoom:
            if key.is_files:
                del self._uploads[key]
                raise
            upload.paused_until = time.monotonic() + FULL_SECONDS

    async def _closed(self, key: LogKey, info: LogInfo) -> LogInfo:
        del self._uploads[key]
        await self._close_idle_links()
        return info

    async def delete(self, keys: Sequence[LogKey]) -> None:
        """Delete logs that were just uploaded."""
        if self._attachment.link is not None:
            await self._attachment.link.ask(DeleteOutput(keys=tuple(keys)), type(None))

    async def read(
        self,
        key: LogKey,
        *,
        holders: Sequence[str] = (),
        offset: int = 0,
        stream: Literal["stdout", "stderr"] | None = None,
        follow: bool = False,  # noqa: ARG002  # of runs that have ended
        expected_bytes: int = 0,
    ) -> AsyncIterator[LogChunk]:
        """Yield the log of another run from any member that stores it."""
        while True:
            link = self._attachment.link
            if link is None:
                raise Unreachable("this worker cannot reach any member of the cluster")
            question = ReadOutput(
                key=key, holders=tuple(holders), offset=offset, expected_bytes=expected_bytes
            )
            pieces = await link.ask(question, Pieces)
            for chunk in pieces.chunks:
                offset = chunk.next_offset
                if stream in (None, chunk.stream):
                    yield chunk
            if not pieces.chunks:
                return

    async def stop(self) -> None:
        """Close the dedicated log connections. Held bytes are sent from the spool after a restart."""
        for upload in self._uploads.values():
            upload.stop_holding()
        await self._background.cancel()
        for link in self._links.values():
            await link.close()
        self._links.clear()

    def _may_hold(self, key: LogKey) -> bool:
        state = self._attachment.state
        # Of an earlier attempt, a member can have more than a power cut has left in the spool.
        if key in self._uploads or key in self._attachment.earlier_attempts:
            return False
        run = state.open_runs.get(key.run_id)
        return run is not None and run.trigger is not Trigger.MANUAL  # a user may follow its log

    async def _link_for_whole_log(self, key: LogKey) -> MemberLink:
        """Prefer the open connection, so that a failover does not cause a new one for each log."""
        attachment = self._attachment
        run = attachment.state.open_runs.get(key.run_id)
        if attachment.link is not None and run is not None and attachment.member in run.replicas:
            return attachment.link
        return await self._link_to(self._member_urls(key)[0])

    def _on_timer(self, key: LogKey) -> None:
        upload = self._uploads[key]

        async def send() -> None:
            # The next `append` or `close` tries again, and raises the error.
            with suppress(CronCordError, OutputBehind):
                await self._send_held(key, upload)

        upload.stop_holding()
        self._background.start(send())

    async def _send_held(self, key: LogKey, upload: _Upload) -> None:
        upload.stop_holding()
        async with upload.lock:
            if upload.held is None:
                return
            await self._begin(key, upload)
            if upload.held:
                upload.end = await self._append(key, upload, 0, upload.held)
            upload.held = None

    async def _append(self, key: LogKey, upload: _Upload, offset: int, frames: bytes) -> int:
        question = AppendOutput(key=key, offset=offset, frames=frames, needs_room=upload.needs_room)
        return await self._ask(key, upload, question, int)

    async def _ask(self, key: LogKey, upload: _Upload, question: WorkerRequest, kind: type[T]) -> T:
        while True:
            if upload.link is None or upload.link.is_closed:
                had = upload.end
                needed_room = upload.needs_room
                await self._begin(key, upload)
                if upload.end < had or upload.needs_room != needed_room:
                    raise OutputBehind
            link = upload.link
            assert link is not None, "it was begun"
            try:
                return await link.ask(question, kind)
            except CronCordError as error:
                if isinstance(error, StoreError) and upload.needs_room:
                    upload.full[link.url] = error
                elif not link.is_closed:  # the store rejected the request
                    upload.link = None  # a retry reopens a log that was closed as lost meanwhile
                    raise
                upload.link = None
                log.info(
                    "sending the logs of run %s to another member: %s", key.run_id, error.message
                )

    async def _begin(self, key: LogKey, upload: _Upload) -> None:
        """Retry until a member accepts the log. Raises Forbidden and _NoRoom."""
        while not await self._offer(key, upload):
            if not (upload.full and upload.needs_room):
                await asyncio.sleep(RETRY_SECONDS)
            elif upload.is_last_try:
                upload.needs_room = False
            else:
                names = {url: name for name, url in self._attachment.members.items()}
                causes = (f"{names.get(url, url)}: {it.message}" for url, it in upload.full.items())
                raise _NoRoom(f"no member has room ({'; '.join(causes)})")

    async def _offer(self, key: LogKey, upload: _Upload) -> bool:
        """Offer the log to each member in turn; return whether one has accepted it."""
        question = OpenOutput(key=key, started_at=upload.started_at, needs_room=upload.needs_room)
        for url in self._member_urls(key):
            if upload.needs_room and url in upload.full:
                continue
            try:
                upload.link = await self._link_to(url)
                upload.end = await upload.link.ask(question, int)
            except Forbidden:
                upload.link = None
                raise
            except CronCordError as error:
                upload.link = None
                if isinstance(error, StoreError):
                    upload.full[url] = error
                log.info("%s did not accept the logs of run %s: %s", url, key.run_id, error)
            else:
                return True
        return False

    def _member_urls(self, key: LogKey) -> list[str]:
        """Return the URLs of the log's replicas, then those of all other members."""
        state = self._attachment.state
        members = self._attachment.members
        number = key.attempt - FILES_FROM if key.is_files else key.attempt
        run = state.open_runs.get(key.run_id) or state.lost.get(key.run_id)
        replicas: Sequence[str] = ()
        if run is not None:
            earlier = {attempt.number: attempt.replicas for attempt in run.attempts}
            replicas = earlier.get(number, run.replicas)
        names = dict.fromkeys((*replicas, *members))
        urls = {name: members[name] for name in names if name in members}
        if (main := self._attachment.link) is not None:
            urls[self._attachment.member] = main.url  # may be the URL of a port forwarder
        return sorted(urls.values(), key=self._attachment.unreachable.__contains__)

    async def _link_to(self, url: str) -> MemberLink:
        main = self._attachment.link
        if main is not None and main.url == url and not main.is_closed:
            return main
        async with self._connecting:
            link = self._links.get(url)
            if link is None or link.is_closed:
                link = await self._attachment.connect_for_outputs(url)
                self._links[url] = link
                link.in_background(self._keep_alive(link))
            return link

    async def _keep_alive(self, link: MemberLink) -> None:
        while True:
            await asyncio.sleep(KEEP_SECONDS)
            with suppress(CronCordError):
                await link.ask(CatchUp(), type(None))

    async def _close_idle_links(self) -> None:
        used = {upload.link for upload in self._uploads.values()}
        idle = {url: link for url, link in self._links.items() if link not in used}
        for url in idle:
            del self._links[url]
        for link in idle.values():
            await link.close()
