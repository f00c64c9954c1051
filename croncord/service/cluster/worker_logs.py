"""A worker's requests to store, read and delete logs and artifacts."""

from collections.abc import Callable
from typing import Final

from msgspec.structs import replace

from croncord.domain.feature_level import Rule
from croncord.domain.runs.record import LogInfo
from croncord.errors import Forbidden, Malformed, StoreError
from croncord.protocol.ports import LogChunk, LogKey, RunLogs
from croncord.protocol.worker import (
    AppendOutput,
    CloseOutput,
    DeleteOutput,
    OpenOutput,
    Pieces,
    ReadOutput,
    StoreOutput,
    WorkerRequest,
)
from croncord.service.cluster.worker_permissions import may_read, may_write
from croncord.service.cluster.worker_queues import RequestQueue
from croncord.state.port import Replica
from croncord.state.runs.logs import awaits_result
from croncord.state.state import ClusterState
from croncord.state.workflows.upstream_runs import FindRun

PIECES_BYTES: Final = 256 * 1024


class LogRequests:
    """Serves one connection of the worker `name`."""

    def __init__(
        self,
        name: str,
        *,
        member: str,
        replica: Replica,
        logs: RunLogs,
        ended_run: FindRun,
        queue: RequestQueue,
        uploads: "dict[LogKey, LogRequests]",
    ) -> None:
        """Store the dependencies. All connections share `queue` and `uploads`."""
        self._name = name
        self._member = member
        self._replica = replica
        self._logs = logs
        self._ended_run = ended_run
        self._queue = queue
        self._uploads = uploads

    async def answer(self, question: WorkerRequest) -> object:
        """Handle a request about logs. Raises Forbidden, and Malformed for any other request."""
        match question:
            case OpenOutput():
                return await self._open_log(question)
            case AppendOutput():
                await self._require(may_write, question.key)
                return await self._append(question, question.offset)
            case CloseOutput():
                async with self._queue:
                    await self._require(may_write, question.key)
                    return await self._close_log(question.key)
            case StoreOutput():
                async with self._queue:
                    await self._open_log(question)
                    await self._append(question, 0)
                    return await self._close_log(question.key)
            case DeleteOutput():
                keys = tuple(dict.fromkeys(question.keys))
                for key in keys:
                    await self._require(may_write, key)
                await self._logs.delete(keys)
                return None
            case ReadOutput():
                await self._require(may_read, question.key)
                return await self._read(question)
        raise Malformed(
            f"{type(question).__name__} is only valid as the first message of a connection"
        )

    def leave(self) -> None:
        """Mark the uploads of this connection as idle, after it has closed."""
        for key in [key for key, by in self._uploads.items() if by is self]:
            del self._uploads[key]
            self._logs.rest(key)

    async def _open_log(self, question: OpenOutput | StoreOutput) -> int:
        key = question.key
        await self._require(may_write, key)
        if question.needs_room:
            self._logs.require_room()
        if awaits_result(self._replica.state, key.run_id, key.attempt):
            await self._logs.reopen_recovered(key)
        end = await self._logs.open(key, started_at=question.started_at)
        self._uploads[key] = self
        return end

    async def _append(self, question: AppendOutput | StoreOutput, offset: int) -> int:
        key = question.key
        frames = question.frames
        try:
            return await self._logs.append(key, offset, frames, needs_room=question.needs_room)
        except StoreError:  # the worker turns to another member
            self._uploads.pop(key, None)
            self._logs.rest(key)
            if key.is_files:  # unlike a log's beginning, this part is of no use
                await self._logs.delete([key])
            raise

    async def _close_log(self, key: LogKey) -> LogInfo:
        info = await self._logs.close(key)
        self._uploads.pop(key, None)
        state = self._replica.state
        run = state.run(key.run_id)
        if run is None or self._member in run.replicas or not state.has(Rule.ADDED_REPLICAS):
            return info
        return replace(info, added_replica=self._member)

    async def _require(
        self, rule: Callable[[ClusterState, str, LogKey, FindRun], bool], key: LogKey
    ) -> None:
        if rule(self._replica.state, self._name, key, self._ended_run):
            return
        # The worker may have its orders from a member that is further ahead.
        await self._replica.barrier()
        if not rule(self._replica.state, self._name, key, self._ended_run):
            raise Forbidden(
                f"worker {self._name} has no access to the logs and artifacts of run {key.run_id[:64]}"
            )

    async def _read(self, question: ReadOutput) -> Pieces:
        chunks: list[LogChunk] = []
        size = 0
        holders = tuple(dict.fromkeys(question.holders))
        found = self._logs.read(
            question.key,
            holders=holders,
            offset=question.offset,
            expected_bytes=question.expected_bytes,
        )
        async for chunk in found:
            chunks.append(chunk)
            size += len(chunk.data)
            if size >= PIECES_BYTES:
                break
        return Pieces(tuple(chunks))
