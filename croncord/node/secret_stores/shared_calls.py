"""Request coalescing: concurrent callers with the same key share one call."""

import asyncio
from collections import Counter
from collections.abc import Callable, Coroutine, Hashable
from typing import Any, Generic, TypeVar

T = TypeVar("T")


class SharedCalls(Generic[T]):
    """The calls in progress. No result is kept after its call has ended."""

    def __init__(self, *, cancel_abandoned: bool) -> None:
        """With `cancel_abandoned`, a call is cancelled together with its last caller.

        Do not set it for work in a thread, which would continue while the next caller takes
        another thread from the pool that all runs need.
        """
        self._cancel_abandoned = cancel_abandoned
        self._calls: dict[Hashable, asyncio.Task[T]] = {}
        self._callers: Counter[asyncio.Task[T]] = Counter()
        self._begun: set[asyncio.Task[T]] = set()

    async def join_fresh(self, key: Hashable, start: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """Return the result of a call that begins after this moment.

        An earlier call is awaited first. Its failure is shared, so that timeouts do not add up.
        """
        call = self._calls.get(key)
        if call in self._begun and call in self._callers and not call.done():
            await self.join(key, start)
        return await self.join(key, start)

    async def join(self, key: Hashable, start: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """Return the result of the call for that key, which is started if none is in progress."""
        call = self._calls.get(key)
        if call is None or call.done() or call not in self._callers:
            call = self._calls[key] = asyncio.create_task(self._begin(key, start))
            call.add_done_callback(lambda done: self._forget(key, done))
        self._callers[call] += 1
        try:
            await asyncio.wait([call])
            return call.result()
        finally:
            if not call.done():
                await self._leave(call)

    async def _begin(self, key: Hashable, start: Callable[[], Coroutine[Any, Any, T]]) -> T:
        self._begun.add(self._calls[key])
        return await start()

    async def _leave(self, call: asyncio.Task[T]) -> None:
        self._callers[call] -= 1
        if self._cancel_abandoned and not self._callers[call]:
            del self._callers[call]
            call.cancel()
            await asyncio.wait([call])

    def _forget(self, key: Hashable, call: asyncio.Task[T]) -> None:
        del self._callers[call]
        self._begun.discard(call)
        if self._calls.get(key) is call:
            del self._calls[key]
        if not call.cancelled():
            call.exception()  # the callers report it; without any, it no longer matters
