"""Group commit: one thread writes everything that has accumulated since the last commit.

Pending writes are collected on the event loop as an immutable batch, committed in the thread, and
settled on the loop again. A failed batch is retried until it succeeds, so batches are never
reordered or lost while the process runs. Shared disks have transient errors, so only the second
consecutive failure is reported.
"""

import asyncio
import logging
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Final, Generic, TypeVar

from croncord.errors import StoreError

Batch = TypeVar("Batch")
_Result = TypeVar("_Result")

WINDOW_SECONDS: Final = 0.04
HURRIED_WINDOW_SECONDS: Final = 0.005
RETRY_SECONDS: Final = 1.0

_log = logging.getLogger(__name__)


class GroupWriter(Generic[Batch]):
    """Writes batches sequentially. Create and use it only on the event loop."""

    def __init__(
        self,
        name: str,
        *,
        collect: Callable[[], Batch | None],
        commit: Callable[[Batch], None],
        settle: Callable[[Batch], None],
        relieve: Callable[[], Callable[[], None] | None] = lambda: None,
        retry_seconds: float = RETRY_SECONDS,
    ) -> None:
        """Start the writer. `collect` and `settle` run on the loop, `commit` in the thread.

        `collect` returns None if nothing is pending. `commit` must be idempotent: if it raises
        StoreError, it is called again with the same batch. While it fails, `relieve` is called on
        the loop for a function that frees disk space, which runs in the thread at once.
        """
        self._name = name
        self._collect = collect
        self._commit = commit
        self._settle = settle
        self._relieve = relieve
        self._retry_seconds = retry_seconds
        self._wanted = asyncio.Event()
        self._hurry = asyncio.Event()
        self._closing = asyncio.Event()
        self._interrupt = asyncio.Event()
        self._waiting: list[asyncio.Future[None]] = []
        self._waiting_for_relief: list[asyncio.Future[None]] = []
        self._thread = ThreadPoolExecutor(1, thread_name_prefix=name)
        self._task = asyncio.create_task(self._run(), name=name)
        self.failure: StoreError | None = None
        """The current write error, if any."""

    def kick(self) -> None:
        """Schedule a commit within the commit window."""
        self._wanted.set()

    async def flush(self) -> None:
        """Wait until all pending writes are on disk. Raises StoreError if the writer stopped."""
        if self._task.done():
            raise StoreError(f"{self._name} has stopped", hint="Restart this node.")
        done = asyncio.get_running_loop().create_future()
        self._waiting.append(done)
        self._hurry.set()
        self._wanted.set()
        await done

    async def flush_relief(self) -> None:
        """Wait until the work that `relieve` now returns is on disk. Raises like `flush`."""
        if self._task.done():
            await self.flush()
        done = asyncio.get_running_loop().create_future()
        self._waiting_for_relief.append(done)
        self._interrupt.set()
        self._hurry.set()
        self._wanted.set()
        await done

    async def between_batches(self, work: Callable[[], _Result]) -> _Result:
        """Run `work` once in the writer's thread. `close` waits for it."""
        return await asyncio.get_running_loop().run_in_executor(self._thread, work)

    async def close(self) -> None:
        """Write what is pending, retrying once on failure, and stop the thread."""
        self._closing.set()
        self._interrupt.set()
        self._hurry.set()
        self._wanted.set()
        try:
            await self._task
        finally:
            self._thread.shutdown()

    async def _run(self) -> None:
        try:
            while not self._closing.is_set():
                await self._wanted.wait()
                await self._gather()
                await self._write_once()
            await self._write_once()
        except Exception as error:  # noqa: BLE001 - logged, and raised in every waiter
            # After a bug or a final write failure, nothing more can be written. Producers see
            # `failure` and continue without the disk.
            _log.exception("%s stopped", self._name)
            self.failure = StoreError(f"{self._name} stopped: {error}", hint="Restart this node.")
            self._resolve(self._waiting, self.failure)
            self._resolve(self._waiting_for_relief, self.failure)

    async def _gather(self) -> None:
        loop = asyncio.get_running_loop()
        earliest = loop.time() + HURRIED_WINDOW_SECONDS
        with suppress(TimeoutError):
            async with asyncio.timeout_at(earliest + WINDOW_SECONDS):
                await self._hurry.wait()
        await asyncio.sleep(earliest - loop.time())

    async def _write_once(self) -> None:
        self._wanted.clear()
        self._hurry.clear()
        waiting, self._waiting = self._waiting, []
        relieved = list(self._waiting_for_relief)
        batch = self._collect()
        if batch is not None:
            try:
                await self._persist(batch)
            except BaseException:
                self._waiting += waiting
                raise
            self._settle(batch)
        self._resolve(waiting, None)
        self._waiting_for_relief = [
            done for done in self._waiting_for_relief if done not in relieved
        ]
        self._resolve(relieved, None)

    async def _persist(self, batch: Batch) -> None:
        loop = asyncio.get_running_loop()
        has_failed = False
        while True:
            try:
                await loop.run_in_executor(self._thread, self._commit, batch)
            except StoreError as error:
                if not has_failed:
                    has_failed = True
                    _log.info("%s is retrying a failed write: %s", self._name, error)
                    continue
                if self._closing.is_set():
                    raise
                if self.failure is None:
                    _log.error("%s cannot write: %s", self._name, error)
                self.failure = error
                if not await self._free_space():
                    with suppress(TimeoutError):
                        async with asyncio.timeout(self._retry_seconds):
                            await self._interrupt.wait()
            else:
                if self.failure is not None:
                    _log.warning("%s can write again", self._name)
                self.failure = None
                return

    async def _free_space(self) -> bool:
        """Run the work that frees disk space; return whether to retry the commit at once."""
        if not self._closing.is_set():
            self._interrupt.clear()
        waiting, self._waiting_for_relief = self._waiting_for_relief, []
        work = self._relieve()
        if work is not None:
            try:
                await asyncio.get_running_loop().run_in_executor(self._thread, work)
            except StoreError as error:
                _log.warning("%s cannot free up disk space: %s", self._name, error)
                self._waiting_for_relief = waiting + self._waiting_for_relief
                return False
        self._resolve(waiting, None)
        return work is not None and bool(waiting)

    @staticmethod
    def _resolve(waiting: list[asyncio.Future[None]], error: StoreError | None) -> None:
        for done in waiting:
            if done.done():
                continue
            if error is None:
                done.set_result(None)
            else:
                done.set_exception(error)
        waiting.clear()
