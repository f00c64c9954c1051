"""The memory that all request bodies in flight may take, and who gets it next.

A request reserves all that it may need in one step, so no two requests wait for each other.
A chunked or compressed body reserves its maximum size. Input files go to temporary files and do not
count, and neither do messages on a worker's connection.
"""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final, NamedTuple

from croncord.errors import NotReady

_MIB: Final = 2**20


class Share(NamedTuple):
    """The part of the budget for one kind of sender. No other kind can use it."""

    senders: str
    size: int
    queue_max: int
    """Limit for waiting requests, whose connections have full buffers. One sender gets half."""


USERS: Final = Share("users and API tokens", 96 * _MIB, 400)
WEBHOOKS: Final = Share("webhooks and pings", 48 * _MIB, 200)
NODES: Final = Share("other nodes", 16 * _MIB, 200)
ANONYMOUS: Final = Share("clients that are not signed in", 8 * _MIB, 20)


class Sender(NamedTuple):
    """A user or token, a webhook or ping URL, or the IP address of a node or anonymous client."""

    share: Share
    name: str


class NoRoom(NotReady):
    """The node cannot receive a request body now."""

    title = "Too busy"
    retry_after_seconds = 5

    def __init__(self, message: str) -> None:
        super().__init__(
            message, hint="Nothing was changed. Try again in a few seconds, or use another node."
        )


def memory_for(body_bytes: int) -> int:
    """Estimate the memory for a body, its parsed copies and a response that repeats it.

    The first 2 MiB count four times, and a request counts at least 0.5 MiB.
    Bodies over 2 MiB are parsed one at a time; see `croncord.service.large_inputs`.
    """
    return max(_MIB // 2, body_bytes + 3 * min(body_bytes, 2 * _MIB))


class _Reservation(NamedTuple):
    sender: str
    size: int
    granted: asyncio.Event


class BodyBudget:
    def __init__(self) -> None:
        self._pools = {share: _Pool(share) for share in (USERS, WEBHOOKS, NODES, ANONYMOUS)}

    @asynccontextmanager
    async def hold(self, sender: Sender, size: int, wait_seconds: float) -> AsyncIterator[None]:
        """Wait for `size` bytes of the sender's share, and hold them. Raises NoRoom."""
        pool = self._pools[sender.share]
        reservation = _Reservation(sender.name, min(size, sender.share.size), asyncio.Event())
        try:
            await pool.acquire(reservation, wait_seconds)
            yield
        finally:
            pool.release(reservation)


class _Pool:
    """The reservations and the queue of one share."""

    def __init__(self, share: Share) -> None:
        self._share = share
        self._free = share.size
        self._held: Counter[str] = Counter()
        self._queue: list[_Reservation] = []

    async def acquire(self, reservation: _Reservation, wait_seconds: float) -> None:
        self._queue.append(reservation)
        self._grant_waiting()
        if reservation.granted.is_set():
            return
        own = sum(it.sender == reservation.sender for it in self._queue)
        if len(self._queue) > self._share.queue_max or own > self._share.queue_max // 2:
            raise self._no_room("too many are waiting")
        try:
            async with asyncio.timeout(wait_seconds):
                await reservation.granted.wait()
        except TimeoutError:
            raise self._no_room(f"this one waited {wait_seconds:.0f} seconds") from None

    def release(self, reservation: _Reservation) -> None:
        if reservation.granted.is_set():
            self._free += reservation.size
            self._held -= Counter({reservation.sender: reservation.size})
        else:
            self._queue.remove(reservation)
        self._grant_waiting()

    def _grant_waiting(self) -> None:
        """Serve senders that hold nothing first. The others must leave as much as they hold."""
        for it in list(self._queue):
            if it.sender not in self._held and it.size <= self._free:
                self._grant(it)
        if all(it.sender in self._held for it in self._queue):
            for it in list(self._queue):
                if self._held[it.sender] + it.size <= self._free - it.size:
                    self._grant(it)

    def _grant(self, reservation: _Reservation) -> None:
        self._queue.remove(reservation)
        self._free -= reservation.size
        self._held[reservation.sender] += reservation.size
        reservation.granted.set()

    def _no_room(self, reason: str) -> NoRoom:
        return NoRoom(
            f"large requests from {self._share.senders} can use {self._share.size // _MIB} MiB "
            f"of this node's memory, and {reason}"
        )
