"""Cooperative scheduling for long work on the event loop.

An `await` suspends only if the awaited call has to wait. A loop over data in memory or in a local
database may never wait, and then blocks scheduling and all requests. Such a loop calls `checkpoint`
once per iteration.

All long work shares one time slice per iteration of the event loop, so ten searches delay a timer no
more than one does. Time is the loop's own: a simulated loop, whose time stands still while tasks are
ready, never suspends here and stays deterministic.

Requests that only read have less priority still: `ReadBudget` limits their share of the loop's time.
"""

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Iterable, Iterator
from contextlib import contextmanager
from contextvars import Context, ContextVar
from typing import Final, TypeVar
from weakref import WeakKeyDictionary

T = TypeVar("T")

SLICE_SECONDS: Final = 0.002
READ_SHARE: Final = 0.5
"""The share of the loop's time that reads can use. The Raft thread needs the interpreter too."""
READ_BURST_SECONDS: Final = 0.2
"""After a quiet period, reads can work this long without a pause."""


class _Slice:
    """The time slice of the current loop iteration, and the tasks that wait for a later one."""

    def __init__(self, ends_at: float) -> None:
        self.ends_at = ends_at
        self.waiting: deque[asyncio.Future[None]] = deque()


_slices: Final[WeakKeyDictionary[asyncio.AbstractEventLoop, _Slice]] = WeakKeyDictionary()


class ReadBudget:
    """Gives reads one time slice per iteration of the loop, and pauses between slices under load.

    Started reads take turns, and each round admits one more, so that only a few are in progress at
    once. Callers take turns at admission: one caller's flood delays another by one read.
    """

    def __init__(self) -> None:
        self._started: deque[asyncio.Future[None] | None] = deque([None])
        """In the order of their next slices. None stands for the next admission."""
        self._new: dict[str, deque[asyncio.Future[None]]] = {}
        self._is_busy = False
        """Whether a slice, or the pause after one, is in progress."""
        self._slice_began: float | None = None
        self._paid_at = -float("inf")
        """The time at which usage is back within `READ_SHARE`."""

    @property
    def queued(self) -> int:
        """How many reads wait for admission."""
        return sum(not it.done() for queue in self._new.values() for it in queue)

    async def admit(self, caller: str) -> None:
        """Wait until a new read may start."""
        if not self._take_free_slice():
            await self._wait_in(self._new.setdefault(caller, deque()))

    @contextmanager
    def charged(self) -> Iterator[None]:
        """Make `checkpoint` use this budget in the current task, and in tasks that it creates."""
        token = _read_budget.set(self)
        try:
            yield
        finally:
            _read_budget.reset(token)

    async def checkpoint(self) -> None:
        """Wait for the next slice of a started read, unless the current one has time left."""
        began = self._slice_began
        has_time = began is not None and asyncio.get_running_loop().time() < began + SLICE_SECONDS
        if not has_time and not self._take_free_slice():
            await self._wait_in(self._started)

    def _take_free_slice(self) -> bool:
        if self._is_busy:
            return False
        loop = asyncio.get_running_loop()
        self._is_busy = True
        self._slice_began = loop.time()
        loop.call_soon(self._end_slice, loop, context=Context())
        return True

    async def _wait_in(
        self, queue: deque[asyncio.Future[None]] | deque[asyncio.Future[None] | None]
    ) -> None:
        loop = asyncio.get_running_loop()
        resumed = loop.create_future()
        queue.append(resumed)
        await resumed
        self._slice_began = loop.time()

    def _end_slice(self, loop: asyncio.AbstractEventLoop) -> None:
        now = loop.time()
        began = self._slice_began
        self._slice_began = None
        if began is not None:
            used = now - began
            self._paid_at = max(self._paid_at, began - READ_BURST_SECONDS) + used / READ_SHARE
        if self._paid_at > now:
            loop.call_at(self._paid_at, self._begin_slice, loop)
        else:
            self._begin_slice(loop)

    def _begin_slice(self, loop: asyncio.AbstractEventLoop) -> None:
        while self._new or len(self._started) > 1:
            resumed = self._started.popleft()
            if resumed is None:
                self._started.append(None)
                resumed = self._next_new()
            if resumed is not None and not resumed.cancelled():
                resumed.set_result(None)
                loop.call_soon(self._end_slice, loop)
                return
        self._is_busy = False

    def _next_new(self) -> asyncio.Future[None] | None:
        caller = next(iter(self._new), None)
        if caller is None:
            return None
        queue = self._new.pop(caller)
        while len(queue) > 1 and queue[0].cancelled():
            queue.popleft()
        if len(queue) > 1:
            self._new[caller] = queue
        return queue.popleft()


_read_budget: Final[ContextVar[ReadBudget | None]] = ContextVar("read_budget", default=None)


async def checkpoint() -> None:
    """Suspend if long work has used up its time slice; otherwise return at once."""
    if (budget := _read_budget.get()) is not None:
        await budget.checkpoint()
        return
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
