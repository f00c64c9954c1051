"""A worker's requests to store, read and delete logs and artifacts."""

from collections.abc import Callable
from datetime import datetime
from typing import Final

from croncord.domain.runs.record import LogInfo
from croncord.errors import Forbidden, Malformed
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
        replica: Replica,
        logs: RunLogs,
        ended_run: FindRun,
        queue: RequestQueue,
        uploads: "dict[LogKey, LogRequests]",
    ) -> None:
        """Store the dependencies. All connections share `queue` and `uploads`."""
        self._name = name
        self._replica = replica
        self._logs = logs
        self._ended_run = ended_run
        self._queue = queue
        self._uploads = uploads

    async def answer(self, question: WorkerRequest) -> object:
        """Handle a request about logs. Raises Forbidden, and Malformed for any other request."""
        match question:
            case OpenOutput():
                return await self._open_log(question.key, question.started_at)
            case AppendOutput():
                await self._require(may_write, question.key)
                return await self._logs.append(question.key, question.offset, question.frames)
            case CloseOutput():
                async with self._queue:
                    await self._require(may_write, question.key)
                    return await self._close_log(question.key)
            case StoreOutput():
                async with self._queue:
                    await self._open_log(question.key, question.started_at)
                    await self._logs.append(question.key, 0, question.frames)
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

    async def _open_log(self, key: LogKey, started_at: datetime) -> int:
        await self._require(may_write, key)
        if awaits_result(self._replica.state, key.run_id, key.attempt):
            await self._logs.reopen_recovered(key)
        end = await self._logs.open(key, started_at=started_at)
        self._uploads[key] = self
        return end

    async def _close_log(self, key: LogKey) -> LogInfo:
        info = await self._logs.close(key)
        self._uploads.pop(key, None)
        return info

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
        found = self._logs.read(question.key, holders=holders, offset=question.offset)
        async for chunk in found:
            chunks.append(chunk)
            size += len(chunk.data)
            if size >= PIECES_BYTES:
                break
        return Pieces(tuple(chunks))
