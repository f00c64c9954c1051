# Replicated state: CONTRIBUTING.md says how to change it.
"""The incrementally maintained digest of a table.

The digest is the sum, modulo 2**128, of one BLAKE2b hash per entry (an incremental multiset hash
like Bellare and Micciancio's AdHash), so a change costs one hash at any table size. Equal contents
give equal digests regardless of insertion order. Default values are not hashed.
"""

import hashlib
from typing import Final

import msgspec

SORTED: Final = msgspec.msgpack.Encoder(order="sorted")
"""Its bytes depend only on the names and values of the fields that are set."""
_MODULUS: Final = 1 << 128


class Digest:
    """The hash of each entry, and their sum."""

    __slots__ = ("hashes", "sum")

    def __init__(self) -> None:
        self.hashes: dict[str, int] = {}
        self.sum = 0

    def put(self, key: str, value: object) -> None:
        new = int.from_bytes(hashlib.blake2b(SORTED.encode((key, value)), digest_size=16).digest())
        self.sum = (self.sum - self.hashes.get(key, 0) + new) % _MODULUS
        self.hashes[key] = new

    def remove(self, key: str) -> None:
        self.sum = (self.sum - self.hashes.pop(key)) % _MODULUS
