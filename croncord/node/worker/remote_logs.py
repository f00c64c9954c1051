"""Streams a worker's run logs to the log stores of cluster members.

The leader chooses the nodes that store a run's log. The first one that responds receives it, and
the others copy it from there. A worker stores no logs itself, but its shims spool the whole log
until the result is committed, so another member can take over at any time.
"""

import asyncio
import logging
from collections.abc import AsyncIterator, Sequence
from contextlib import suppress
from datetime import datetime
from typing import Final, Literal, TypeVar

from croncord.domain.runs.record import FILES_FROM, LogInfo
from croncord.errors import CronCordError, Forbidden, Unreachable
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
    WorkerRequest,
)

RETRY_SECONDS: Final = 1.0
KEEP_SECONDS: Final = 5.0
"""Keepalive interval, so that both ends detect a lost idle connection."""

log = logging.getLogger(__name__)

T = TypeVar("T")


class _Upload:
    """State of one log upload."""

    def __init__(self, started_at: datetime) -> None:
        self.started_at = started_at
        self.link: MemberLink | None = None
        self.end = 0
        """Number of bytes that the member has stored."""


class RemoteLogs:
    """Implements `croncord.protocol.ports.ScriptOutputs`. Calls block until a member responds."""

    def __init__(self, attachment: Attachment) -> None:
        self._attachment = attachment
        self._uploads: dict[LogKey, _Upload] = {}
        self._links: dict[str, MemberLink] = {}
        """Dedicated log connections, by URL."""
        self._connecting = asyncio.Lock()

    async def open(self, key: LogKey, *, started_at: datetime) -> int:
        """Start or resume a log on a member, and return the offset to continue from."""
        upload = self._uploads.setdefault(key, _Upload(started_at))
        upload.end = 0
        await self._begin(key, upload)
        return upload.end

    async def append(self, key: LogKey, offset: int, frames: bytes) -> int:
        """Append framed bytes.

        Raises OutputBehind after a failover to a member that lacks earlier bytes.
        """
        upload = self._uploads[key]
        question = AppendOutput(key=key, offset=offset, frames=frames)
        upload.end = await self._ask(key, upload, question, int)
        return upload.end

    async def close(self, key: LogKey) -> LogInfo:
        """Finalize the log on the member. Raises OutputBehind, like `append`."""
        upload = self._uploads[key]
        info = await self._ask(key, upload, CloseOutput(key=key), LogInfo)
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
        expected_bytes: int = 0,  # noqa: ARG002  # artifacts, whose reader checks each size
    ) -> AsyncIterator[LogChunk]:
        """Yield the log of another run from any member that stores it."""
        while True:
            link = self._attachment.link
            if link is None:
                raise Unreachable("this worker cannot reach any member of the cluster")
            question = ReadOutput(key=key, holders=tuple(holders), offset=offset)
            pieces = await link.ask(question, Pieces)
            for chunk in pieces.chunks:
                offset = chunk.next_offset
                if stream in (None, chunk.stream):
                    yield chunk
            if not pieces.chunks:
                return

    async def stop(self) -> None:
        """Close the dedicated log connections."""
        for link in self._links.values():
            await link.close()
        self._links.clear()

    async def _ask(self, key: LogKey, upload: _Upload, question: WorkerRequest, kind: type[T]) -> T:
        while True:
            if upload.link is None or upload.link.is_closed:
                had = upload.end
                await self._begin(key, upload)
                if upload.end < had:
                    raise OutputBehind
            assert upload.link is not None, "it was begun"
            try:
                return await upload.link.ask(question, kind)
            except CronCordError as error:
                if not upload.link.is_closed:  # the store rejected the request
                    upload.link = None  # a retry reopens a log that was closed as lost meanwhile
                    raise
                log.info(
                    "sending the logs of run %s to another member: %s", key.run_id, error.message
                )

    async def _begin(self, key: LogKey, upload: _Upload) -> None:
        """Retry until a member accepts the log. Raises Forbidden."""
        question = OpenOutput(key=key, started_at=upload.started_at)
        while True:
            for url in self._member_urls(key):
                try:
                    upload.link = await self._link_to(url)
                    upload.end = await upload.link.ask(question, int)
                except Forbidden:
                    upload.link = None
                    raise
                except CronCordError as error:
                    log.info("%s did not accept the logs of run %s: %s", url, key.run_id, error)
                else:
                    return
            await asyncio.sleep(RETRY_SECONDS)

    def _member_urls(self, key: LogKey) -> list[str]:
        """Return the URLs of the log's replicas, then those of all other members."""
        state, members = self._attachment.state, self._attachment.members
        number = key.attempt - FILES_FROM if key.attempt >= FILES_FROM else key.attempt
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
