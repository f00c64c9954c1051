"""Throttling of per-run work, so that the event loop serves requests during a burst of runs."""

import asyncio
from collections.abc import Callable
from typing import Final, TypeVar

T = TypeVar("T")

TASKS_PER_ITERATION: Final = 2
THREADS: Final = 2
HUNG_SECONDS: Final = 0.05
"""A thread that takes longer is assumed to be blocked, e.g. on a user lookup, and frees its
slot."""


class FifoThrottle:
    """First-in, first-out throttle for tasks and threads."""

    def __init__(self) -> None:
        self._tasks = asyncio.Semaphore(TASKS_PER_ITERATION)
        self._threads = asyncio.Semaphore(THREADS)

    async def turn(self) -> None:
        """Wait for a slot in this or a later iteration of the event loop.

        The loop runs all ready callbacks before it polls its sockets again, and a request needs
        about ten iterations.
        """
        await self._tasks.acquire()
        asyncio.get_running_loop().call_soon(self._tasks.release)

    async def to_thread(self, work: Callable[[], T]) -> T:
        """Run `work` in a thread, with limited concurrency.

        Each thread competes with the event loop for the GIL, and more threads are not faster.
        """
        await self._threads.acquire()
        is_counted = True

        def release_slot() -> None:
            nonlocal is_counted
            if is_counted:
                is_counted = False
                self._threads.release()

        hung = asyncio.get_running_loop().call_later(HUNG_SECONDS, release_slot)
        try:
            return await asyncio.to_thread(work)
        finally:
            hung.cancel()
            release_slot()
