# Replicated state: CONTRIBUTING.md says how to change it.
"""A dictionary with an incrementally maintained digest of its contents.

The digest is the sum, modulo 2**128, of one BLAKE2b hash per entry (an incremental multiset hash
like Bellare and Micciancio's AdHash), so a change costs one or two hashes at any table size. Equal
contents give equal digests regardless of insertion order. That holds even for a release whose
values have fewer fields, because default values are not hashed.
"""

import hashlib
from abc import abstractmethod
from collections.abc import ItemsView, Iterator, Mapping, MutableMapping, ValuesView
from typing import TypeVar

import msgspec

from croncord.state.interning import share_defaults

V = TypeVar("V")
_encode = msgspec.msgpack.Encoder(order="deterministic").encode
_MODULUS = 1 << 128


def _entry_hash(key: str, value: object) -> int:
    digest = hashlib.blake2b(_encode((key, value)), digest_size=16).digest()
    return int.from_bytes(digest)


class BaseTable(MutableMapping[str, V]):
    """The keys and the digest of a table. A subclass stores the values."""

    __slots__ = ("_hashes", "_sum", "kind")

    def __init__(self, kind: type[V]) -> None:
        self.kind = kind
        """The type of the values, with which snapshots are decoded."""
        self._hashes: dict[str, int] = {}
        self._sum = 0

    @property
    def digest(self) -> int:
        """128-bit digest of all entries."""
        return self._sum

    @abstractmethod
    def copy_entries(self) -> Mapping[str, V]:
        """Return a shallow copy, which another thread may read while the table changes."""

    def __iter__(self) -> Iterator[str]:
        return iter(self._hashes)

    def __len__(self) -> int:
        return len(self._hashes)

    def __contains__(self, key: object) -> bool:
        return key in self._hashes

    def _set_hash(self, key: str, value: V) -> None:
        new = _entry_hash(key, value)
        self._sum = (self._sum - self._hashes.get(key, 0) + new) % _MODULUS
        self._hashes[key] = new

    def _remove_hash(self, key: str) -> None:
        self._sum = (self._sum - self._hashes.pop(key)) % _MODULUS


class Table(BaseTable[V]):
    """String keys to immutable values."""

    __slots__ = ("_entries",)

    def __init__(self, kind: type[V]) -> None:
        super().__init__(kind)
        self._entries: dict[str, V] = {}

    def __getitem__(self, key: str) -> V:
        return self._entries[key]

    def __setitem__(self, key: str, value: V) -> None:
        value = share_defaults(value)
        self._set_hash(key, value)
        self._entries[key] = value

    def __delitem__(self, key: str) -> None:
        del self._entries[key]
        self._remove_hash(key)

    def values(self) -> ValuesView[V]:
        """Return the dictionary's own view: the inherited one looks each key up."""
        return self._entries.values()

    def items(self) -> ItemsView[str, V]:
        return self._entries.items()

    def copy_entries(self) -> dict[str, V]:
        """Return a shallow copy; the values are immutable."""
        return self._entries.copy()
