"""The one cache for what readers derive from the cluster's state: views, rows and responses.

Nothing is invalidated. An entry carries a stamp of its inputs, and is used only while the reader
presents an equal stamp. `BaseTable.stamp` and `BaseTable.digest` stand for a table's contents.
"""

import asyncio
from collections import OrderedDict
from collections.abc import Callable, Hashable
from contextvars import Context
from functools import cached_property
from typing import Any, Final, TypeVar

import msgspec

from croncord.clock import Clock

T = TypeVar("T")

CACHE_BYTES_MAX: Final = 32 * 2**20
_ENTRY_BYTES: Final = 400
"""An estimate for an entry's key, stamp and bookkeeping."""
_UNUSED_SECONDS: Final = 300
_LAST_CALL: Final = object()
"""The key of an entry that all entries follow that were used since `drop_unused`."""
_encode = msgspec.msgpack.Encoder(enc_hook=str).encode


def size_of(value: object) -> int:
    """Estimate the memory of structs and plain containers from their encoded size."""
    return 3 * len(_encode(value))


class Cache:
    """Keeps one value for each key, and drops the least recently used beyond a total size.

    Only the event loop may use it. Values are shared between requests, so nobody may change them.
    """

    def __init__(self, bytes_max: int = CACHE_BYTES_MAX) -> None:
        self.bytes_max = bytes_max
        self.bytes_used = 0
        self._entries: OrderedDict[Hashable, tuple[object, Any, int]] = OrderedDict()

    @cached_property
    def small(self) -> "Cache":
        """A share for large values that are seldom read twice, so that they displace only each other."""
        return Cache(self.bytes_max // 8)

    def get(
        self, key: Hashable, stamp: object, compute: Callable[[], T], size: int | Callable[[T], int]
    ) -> T:
        """Return the value for this key and stamp, and compute it if it is not here.

        The key begins with a word for the kind of value. `size` estimates the value's bytes.
        """
        entry = self._entries.get(key)
        if entry is not None and entry[0] == stamp:
            self._entries.move_to_end(key)
            kept: T = entry[1]
            return kept
        value = compute()
        self.put(key, stamp, value, size if isinstance(size, int) else size(value))
        return value

    def find(self, key: Hashable, stamp: object) -> Any:
        """Return the value for this key and stamp, or None. With `put`, for work that awaits."""
        entry = self._entries.get(key)
        if entry is None or entry[0] != stamp:
            return None
        self._entries.move_to_end(key)
        return entry[1]

    def put(
        self, key: Hashable, stamp: object, value: object, size: int, *, seconds: float = 0
    ) -> None:
        """Keep a value. Take its stamp before computing it, so that a change in between is a miss.

        `seconds` frees the memory of a value that is useless after that time.
        """
        self._drop(key)
        size += _ENTRY_BYTES
        if size > self.bytes_max // 4:  # it would push out many values that are read more often
            return
        self._entries[key] = entry = (stamp, value, size)
        self.bytes_used += size
        if seconds > 0:
            loop = asyncio.get_running_loop()
            loop.call_later(seconds, self._expire, key, entry, context=Context())
        while self.bytes_used > self.bytes_max:
            self.bytes_used -= self._entries.popitem(last=False)[1][2]

    def clear(self) -> None:
        self._entries.clear()
        self.bytes_used = 0

    def drop_unused(self) -> None:
        """Drop the entries that nobody has used since the last call."""
        while _LAST_CALL in self._entries:
            self._drop(next(iter(self._entries)))
        self._entries[_LAST_CALL] = (None, None, 0)

    async def keep_dropping_unused(self, clock: Clock) -> None:
        """Until cancelled. Otherwise the rows of old runs would fill the cache of any member."""
        while True:
            self.drop_unused()
            self.small.drop_unused()
            await clock.sleep(_UNUSED_SECONDS)

    def _expire(self, key: Hashable, entry: object) -> None:
        if self._entries.get(key) is entry:
            self._drop(key)

    def _drop(self, key: Hashable) -> None:
        if old := self._entries.pop(key, None):
            self.bytes_used -= old[2]
