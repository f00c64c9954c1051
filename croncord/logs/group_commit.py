"""Group commit: one thread writes everything that has accumulated since the last commit.

Pending writes are collected on the event loop as an immutable batch, committed in the thread, and
settled on the loop again. A failed batch is retried until it succeeds, so batches are never
reordered or lost while the process runs. Shared disks have transient errors, so only the second
consecutive failure is reported.
"""

import asyncio
import logging
import math
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Final, Generic, TypeVar

from croncord.errors import StoreError

Batch = TypeVar("Batch")
_Result = TypeVar("_Result")

WINDOW_SECONDS: Final = 0.045
HURRIED_WINDOW_SECONDS: Final = 0.005
SECONDS_PER_WAITER: Final = 0.002
"""After a commit that many waited for, the next one gathers longer, up to the commit window."""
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
        self._loop = asyncio.get_running_loop()
        self._is_due = asyncio.Event()
        self._timer: asyncio.TimerHandle | None = None
        self._last_commit_at = -math.inf
        self._load_seconds = 0.0
        self._closing = asyncio.Event()
        self._interrupt = asyncio.Event()
        self._waiting: list[asyncio.Future[None]] = []
        self._waiting_for_relief: list[asyncio.Future[None]] = []
        self._thread = ThreadPoolExecutor(1, thread_name_prefix=name)
        self._task = asyncio.create_task(self._run(), name=name)
        self.failure: StoreError | None = None
        """The current write error, if any."""

    def kick(self, spacing_seconds: float = 0.0) -> None:
        """Schedule a commit within the commit window, or `spacing_seconds` after the last one.

        Spacing lets writes share a commit under load, and does not delay them on a quiet node.
        """
        self._schedule(WINDOW_SECONDS, spacing_seconds)

    def _schedule(self, window_seconds: float, spacing_seconds: float = 0.0) -> None:
        at = max(self._loop.time() + window_seconds, self._last_commit_at + spacing_seconds)
        if self._timer is None or at < self._timer.when():
            self._cancel_timer()
            self._timer = self._loop.call_at(at, self._is_due.set)

    def _cancel_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    async def flush(self, spacing_seconds: float = 0.0) -> None:
        """Wait until all pending writes are on disk. Raises StoreError if the writer stopped."""
        if self._task.done():
            raise StoreError(f"{self._name} has stopped", hint="Restart this node.")
        done = self._loop.create_future()
        self._waiting.append(done)
        self._schedule(HURRIED_WINDOW_SECONDS, max(spacing_seconds, self._load_seconds))
        await done

    async def flush_relief(self) -> None:
        """Wait until the work that `relieve` now returns is on disk. Raises like `flush`."""
        if self._task.done():
            await self.flush()
        done = self._loop.create_future()
        self._waiting_for_relief.append(done)
        self._interrupt.set()
        self._schedule(HURRIED_WINDOW_SECONDS)
        await done

    async def between_batches(self, work: Callable[[], _Result]) -> _Result:
        """Run `work` once in the writer's thread. `close` waits for it."""
        return await self._loop.run_in_executor(self._thread, work)

    async def close(self) -> None:
        """Write what is pending, retrying once on failure, and stop the thread."""
        self._closing.set()
        self._interrupt.set()
        self._is_due.set()
        try:
            await self._task
        finally:
            self._thread.shutdown()

    async def _run(self) -> None:
        try:
            while not self._closing.is_set():
                await self._is_due.wait()
                await self._write_once()
            await self._write_once()
        except Exception as error:  # noqa: BLE001 - logged, and raised in every waiter
            # After a bug or a final write failure, nothing more can be written. Producers see
            # `failure` and continue without the disk.
            _log.exception("%s stopped", self._name)
            self.failure = StoreError(f"{self._name} stopped: {error}", hint="Restart this node.")
            self._resolve(self._waiting, self.failure)
            self._resolve(self._waiting_for_relief, self.failure)

    async def _write_once(self) -> None:
        self._cancel_timer()
        self._is_due.clear()
        waiting, self._waiting = self._waiting, []
        relieved = list(self._waiting_for_relief)
        batch = self._collect()
        if batch is not None:
            self._last_commit_at = self._loop.time()
            self._load_seconds = min(WINDOW_SECONDS, len(waiting) * SECONDS_PER_WAITER)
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
        has_failed = False
        while True:
            try:
                await self._loop.run_in_executor(self._thread, self._commit, batch)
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
                await self._loop.run_in_executor(self._thread, work)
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
