"""Rate limiting of sign-in attempts, in memory on each node.

An attacker must not be able to lock out legitimate users. Failures are therefore counted per name
and IP address, with an allowance for shared addresses. A browser that has signed in under that name
before proves it with a cookie and gets its own counter.
"""

import hmac
import ipaddress
import math
import secrets
from collections import OrderedDict
from typing import ClassVar, NamedTuple

from croncord.clock import Clock
from croncord.errors import CronCordError
from croncord.service.auth.sessions import derive

FREE_FAILURES = 5
SHARED_FREE_FAILURES = 50
"""Per name and IP address. A whole company may share one address."""
_IPV6_SITE_BITS = 64
"""One client usually controls an entire /64 network."""
_PURPOSE = "known browser"
LONGEST_SECONDS = 300.0
KEYS_MAX = 10_000


class Throttled(CronCordError):
    """Too many requests or failed attempts. Includes the time to wait."""

    kind = "throttled"

    status: ClassVar[int] = 429
    title: ClassVar[str] = "Too many attempts"
    exit_code: ClassVar[int] = 4

    def __init__(self, retry_after_seconds: int, message: str = "too many failed attempts") -> None:
        super().__init__(
            message,
            hint=f"Wait {retry_after_seconds} seconds, then try again.",
        )
        self.retry_after_seconds = retry_after_seconds


def known_browser_cookie(name: str, key: bytes) -> str:
    """Return the cookie value that marks a browser as known for that name."""
    mark = secrets.token_urlsafe(12)
    return f"{mark}.{_proof(mark, name, key)}"


def _proof(mark: str, name: str, key: bytes) -> str:
    message = f"{mark}:{name}".encode(errors="replace")  # both are untrusted input
    return derive(key, _PURPOSE, message.decode())


class ThrottleKey(NamedTuple):
    """Key of a failure counter, and the number of failures allowed without delay."""

    key: str
    free: int = FREE_FAILURES

    @property
    def is_known_browser(self) -> bool:
        """Whether the attempt comes from a browser in which the user has signed in before."""
        return self.free == FREE_FAILURES


def sign_in_throttle_key(name: str, address: str, browser: str, key: bytes) -> ThrottleKey:
    """Return the counter for a sign-in attempt. `browser` is the known-browser cookie."""
    mark, _, proof = browser.partition(".")
    if hmac.compare_digest(proof.encode(errors="replace"), _proof(mark, name, key).encode()):
        return ThrottleKey(f"browser:{mark}")
    return address_throttle_key(address, name)


def address_throttle_key(address: str, name: str) -> ThrottleKey:
    """Return the counter for an attempt identified only by name and IP address."""
    return ThrottleKey(f"{site_of(address)}:{name[:128]}", SHARED_FREE_FAILURES)


def site_of(address: str) -> str:
    """Return the IP address, or for IPv6 its /64 network."""
    try:
        found = ipaddress.ip_address(address)
    except ValueError:
        return address
    if isinstance(found, ipaddress.IPv4Address) or found.ipv4_mapped:
        return address
    return str(ipaddress.ip_network((int(found), _IPV6_SITE_BITS), strict=False))


class Throttle:
    """Counts failures per key. After the free ones, each doubles the delay, up to 5 minutes."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._failures: OrderedDict[str, tuple[int, float]] = OrderedDict()

    def attempt(self, key: str, free: int = FREE_FAILURES) -> None:
        """Count an attempt as failed until `succeeded` is called. Raises Throttled.

        Counting first stops concurrent attempts from exceeding the limit.
        """
        self.check(key)
        now = self._clock.monotonic()
        count, _ = self._failures.get(key, (0, now))
        delay = 0.0
        if count + 1 >= free:
            delay = min(LONGEST_SECONDS, 2.0 ** min(count + 1 - free, 16))
        self._failures[key] = (count + 1, now + delay)
        self._failures.move_to_end(key)
        while len(self._failures) > KEYS_MAX:
            self._failures.popitem(last=False)

    def check(self, key: str) -> None:
        """Raise Throttled while the key has to wait, without counting an attempt."""
        now = self._clock.monotonic()
        _, free_at = self._failures.get(key, (0, now))
        if free_at > now:
            raise Throttled(math.ceil(free_at - now))

    def succeeded(self, key: str) -> None:
        """Reset the key's failure count."""
        self._failures.pop(key, None)


class TokenBuckets:
    """One token bucket per key: a burst of `size`, then one more every `interval_seconds`."""

    def __init__(self, clock: Clock, size: int, interval_seconds: float) -> None:
        self._clock = clock
        self._size = size
        self._interval_seconds = interval_seconds
        self._buckets: OrderedDict[str, tuple[float, float]] = OrderedDict()

    def wait_seconds(self, key: str) -> float:
        """Return how long it takes until a token is available; 0 if one is."""
        return max(0.0, 1 - self._tokens(key)) * self._interval_seconds

    def take(self, key: str) -> None:
        """Take a token. An empty bucket goes into debt, which lengthens the wait."""
        self._store(key, self._tokens(key) - 1)

    def give_back(self, key: str) -> None:
        """Undo one `take`."""
        self._store(key, self._tokens(key) + 1)

    def _tokens(self, key: str) -> float:
        now = self._clock.monotonic()
        tokens, at = self._buckets.get(key, (self._size, now))
        return min(self._size, tokens + (now - at) / self._interval_seconds)

    def _store(self, key: str, tokens: float) -> None:
        self._buckets[key] = (tokens, self._clock.monotonic())
        self._buckets.move_to_end(key)
        if len(self._buckets) > KEYS_MAX:
            self._buckets.popitem(last=False)
