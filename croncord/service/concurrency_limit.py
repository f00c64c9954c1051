"""Concurrency limit with a bounded, fair queue, for expensive work that requests cause."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field
from typing import Final

from croncord.errors import NotReady

REQUESTS_PER_CALLER: Final = 100
REQUESTS_MAX: Final = 400
"""Running and queued requests of all callers together."""
WAIT_SECONDS: Final = 60.0


@dataclass
class _CallerQueue:
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    requests: int = 0


class Slots:
    """Allows `size` concurrent requests, at most one per caller.

    Callers take turns, so a request waits for at most one request of each other caller.
    """

    def __init__(self, work: str, size: int) -> None:
        """`work` names the requests in errors, in the plural: `pattern checks`."""
        self._work = work
        self._free = asyncio.Semaphore(size)
        self._queues: dict[str, _CallerQueue] = {}

    @asynccontextmanager
    async def hold(self, caller: str) -> AsyncIterator[None]:
        """Wait for a slot and hold it. Raises NotReady if the queue is full or too slow."""
        queue = self._queues.get(caller) or _CallerQueue()
        if queue.requests >= REQUESTS_PER_CALLER:
            raise self._busy(f"the limit is {REQUESTS_PER_CALLER} for each user or token")
        if sum(each.requests for each in self._queues.values()) >= REQUESTS_MAX:
            raise self._busy(f"the limit is {REQUESTS_MAX}")
        self._queues[caller] = queue
        queue.requests += 1
        try:
            async with AsyncExitStack() as held:
                try:
                    async with asyncio.timeout(WAIT_SECONDS):
                        await held.enter_async_context(queue.lock)
                        await held.enter_async_context(self._free)
                except TimeoutError:
                    raise self._busy(f"this request waited {WAIT_SECONDS:.0f} seconds") from None
                yield
        finally:
            queue.requests -= 1
            if not queue.requests:
                del self._queues[caller]

    def _busy(self, reason: str) -> NotReady:
        return NotReady(
            f"too many {self._work} are queued on this node: {reason}",
            hint="Send fewer requests at once, and try again in a few seconds.",
        )
