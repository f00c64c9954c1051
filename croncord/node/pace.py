"""Lets the work for many runs go on a little at a time, so that requests are answered in between."""

import asyncio
from collections.abc import Callable
from typing import Final, TypeVar

T = TypeVar("T")

TASKS_A_ROUND: Final = 2
THREADS: Final = 2
HUNG_SECONDS: Final = 0.05
"""A thread that takes longer waits for something, a directory of users perhaps, and is not counted."""


class Pace:
    """Each goes on in the order in which it came."""

    def __init__(self) -> None:
        self._tasks = asyncio.Semaphore(TASKS_A_ROUND)
        self._threads = asyncio.Semaphore(THREADS)

    async def turn(self) -> None:
        """Return at once when few came in this round of the loop, else in a later one.

        The loop does all that is ready before it looks at its sockets again, and a request needs some ten rounds.
        """
        await self._tasks.acquire()
        asyncio.get_running_loop().call_soon(self._tasks.release)

    async def to_thread(self, work: Callable[[], T]) -> T:
        """Do it in a thread when few are at work: each takes the interpreter from the loop, and more gain nothing."""
        await self._threads.acquire()
        is_counted = True

        def make_way() -> None:
            nonlocal is_counted
            if is_counted:
                is_counted = False
                self._threads.release()

        hung = asyncio.get_running_loop().call_later(HUNG_SECONDS, make_way)
        try:
            return await asyncio.to_thread(work)
        finally:
            hung.cancel()
            make_way()
