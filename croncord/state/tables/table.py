# Replicated state: CONTRIBUTING.md says how to change it.
"""A dictionary with an incrementally maintained digest of its contents."""

from abc import abstractmethod
from collections.abc import ItemsView, Iterator, Mapping, MutableMapping, ValuesView
from itertools import islice
from typing import TYPE_CHECKING, TypeVar

from croncord.state.interning import share_defaults
from croncord.state.tables.digest import Digest

V = TypeVar("V")
_REQUIRED = object()


class BaseTable(MutableMapping[str, V]):
    """The keys and the digest of a table. A subclass stores the values."""

    __slots__ = ("_digest", "_watchers", "kind")

    def __init__(self, kind: type[V]) -> None:
        self.kind = kind
        """The type of the values, with which snapshots are decoded."""
        self._digest = Digest()
        self._watchers: tuple[set[str], ...] = ()

    def watch(self, changed: set[str]) -> None:
        """Add each key that is set or removed from now on to `changed`, which its reader empties."""
        self._watchers += (changed,)

    @property
    def digest(self) -> int:
        """128-bit digest of all entries."""
        return self._digest.sum

    @property
    def stamps(self) -> Mapping[str, int]:
        """The `stamp` of each key. It changes with the table."""
        return self._digest.hashes

    def stamp(self, key: str) -> int | None:
        """Return the hash of an entry, which tells readers that it changed without decoding it."""
        return self._digest.hashes.get(key)

    @abstractmethod
    def copy_entries(self) -> Mapping[str, V]:
        """Return a shallow copy, which another thread may read while the table changes."""

    def __iter__(self) -> Iterator[str]:
        return iter(self._digest.hashes)

    def __len__(self) -> int:
        return len(self._digest.hashes)

    def __contains__(self, key: object) -> bool:
        return key in self._digest.hashes

    if not TYPE_CHECKING:  # the inherited methods raise and catch an exception for a missing key

        def get(self, key: str, default: object = None) -> object:
            return self[key] if key in self._digest.hashes else default

        def pop(self, key: str, default: object = _REQUIRED) -> object:
            if default is not _REQUIRED and key not in self._digest.hashes:
                return default
            value = self[key]
            del self[key]
            return value

    def _set_hash(self, key: str, value: object) -> None:
        for changed in self._watchers:
            changed.add(key)
        self._digest.put(key, value)

    def _remove_hash(self, key: str) -> None:
        for changed in self._watchers:
            changed.add(key)
        self._digest.remove(key)


class Table(BaseTable[V]):
    """String keys to immutable values."""

    __slots__ = ("_entries",)

    def __init__(self, kind: type[V]) -> None:
        super().__init__(kind)
        self._entries: dict[str, V] = {}

    def __getitem__(self, key: str) -> V:
        return self._entries[key]

    def __setitem__(self, key: str, value: V) -> None:
        value = share_defaults(value, previous=self._entries.get(key))
        self._set_hash(key, value)
        self._entries[key] = value

    def __delitem__(self, key: str) -> None:
        del self._entries[key]
        self._remove_hash(key)

    if not TYPE_CHECKING:

        def get(self, key: str, default: object = None) -> object:
            return self._entries.get(key, default)

    def values(self) -> ValuesView[V]:
        """Return the dictionary's own view: the inherited one looks each key up."""
        return self._entries.values()

    def newest(self, count: int) -> list[V]:
        """Return the values of the last added keys."""
        return [*islice(reversed(self._entries.values()), count)]

    def items(self) -> ItemsView[str, V]:
        return self._entries.items()

    def copy_entries(self) -> dict[str, V]:
        """Return a shallow copy; the values are immutable."""
        return self._entries.copy()
