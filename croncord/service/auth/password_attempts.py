"""The limit on wrong passwords per IP address, for all user names together (password spraying).

Many users can share an address, so attempts over the limit are delayed instead of refused: the right
password still works. Only a client that fills the queue with parallel attempts keeps others out.
"""

import math
from collections.abc import Awaitable, Callable
from typing import Final

from croncord.clock import Clock
from croncord.service.auth.throttle import Throttled, TokenBuckets, site_of

FREE_FAILURES_PER_ADDRESS: Final = 100
INTERVAL_SECONDS: Final = 5
QUEUE_SECONDS_MAX: Final = 30
"""An attempt that would wait longer gets HTTP 429, and its password is not checked."""


class PasswordAttempts:
    """Paces the password checks of each address on this node."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._failures = TokenBuckets(clock, FREE_FAILURES_PER_ADDRESS, INTERVAL_SECONDS)

    async def check(self, address: str, is_correct: Callable[[], Awaitable[bool]]) -> bool:
        """Check a password when it is the address's turn.

        Raises Throttled if the queue is full, and for a wrong password over the limit.
        """
        site = site_of(address)
        wait = self._failures.wait_seconds(site)
        if wait > QUEUE_SECONDS_MAX:
            raise Throttled(math.ceil(wait), "too many failed attempts from your IP address")
        self._failures.take(site)
        if wait:
            await self._clock.sleep(wait)
        if await is_correct():
            self._failures.give_back(site)
            return True
        if wait:
            message = "incorrect username or password, after many failures from your IP address"
            raise Throttled(INTERVAL_SECONDS, message)
        return False
