"""Cooperative scheduling for long work on the event loop.

An `await` suspends only if the awaited call has to wait. A loop over data in memory or in a local
database may never wait, and then blocks scheduling and all requests. Such a loop calls `checkpoint`
once per iteration.

All long work shares one time slice per iteration of the event loop, so ten searches delay a timer no
more than one does. Time is the loop's own: a simulated loop, whose time stands still while tasks are
ready, never suspends here and stays deterministic.
"""

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Iterable
from contextvars import Context
from typing import Final, TypeVar
from weakref import WeakKeyDictionary

T = TypeVar("T")

SLICE_SECONDS: Final = 0.002


class _Slice:
    """The time slice of the current loop iteration, and the tasks that wait for a later one."""

    def __init__(self, ends_at: float) -> None:
        self.ends_at = ends_at
        self.waiting: deque[asyncio.Future[None]] = deque()


_slices: Final[WeakKeyDictionary[asyncio.AbstractEventLoop, _Slice]] = WeakKeyDictionary()


async def checkpoint() -> None:
    """Suspend if long work has used up its time slice; otherwise return at once."""
    loop = asyncio.get_running_loop()
    current = _slices.get(loop)
    if current is None:
        _slices[loop] = _Slice(loop.time() + SLICE_SECONDS)
        # An empty context, because the callback serves all tasks and not only this one.
        loop.call_soon(_resume_next, loop, context=Context())
    elif loop.time() >= current.ends_at:
        resumed = loop.create_future()
        current.waiting.append(resumed)
        await resumed
        current.ends_at = loop.time() + SLICE_SECONDS


def _resume_next(loop: asyncio.AbstractEventLoop) -> None:
    """Give the next iteration's slice to the task that has waited longest."""
    waiting = _slices[loop].waiting
    while waiting:
        resumed = waiting.popleft()
        if not resumed.cancelled():
            resumed.set_result(None)
            loop.call_soon(_resume_next, loop)
            return
    del _slices[loop]


async def paced(items: Iterable[T]) -> AsyncIterator[T]:
    """Yield the items with a checkpoint before each. `items` must not change meanwhile."""
    for item in items:
        await checkpoint()
        yield item
