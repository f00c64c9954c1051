"""A table that keeps its tuples as compressed bytes, in memory or in external storage.

The representation is local to a node. Digests, snapshots and the values that readers get are the same
as with a `Table`. A tuple of one item stays decoded: packing it would save little.
"""

import sys
from collections.abc import Callable, Iterator, Mapping
from functools import cache
from typing import Any, Final, Protocol, TypeVar

import msgspec

from croncord.state.interning import share_defaults
from croncord.state.table import BaseTable

if sys.version_info >= (3, 14):
    from compression import zstd
else:
    from backports import zstd

V = TypeVar("V")

_DECODED_KEPT: Final = 32
"""One command or request reads the same entry several times."""
_OPTIONS: Final[dict[int, int]] = {
    zstd.CompressionParameter.compression_level: 1,
    zstd.CompressionParameter.checksum_flag: 1,
}
_compressor = zstd.ZstdCompressor(options=_OPTIONS)
_encode = msgspec.msgpack.Encoder().encode


class Stored(Protocol):
    """Bytes outside of memory. Any thread can read them for as long as it holds this object."""

    def read(self) -> bytes:
        """Return the bytes."""


Store = Callable[[bytes], bytes | Stored]
"""Moves bytes out of memory, or returns them if it cannot. Never raises."""


def in_memory(data: bytes) -> bytes:
    """Keep the bytes where they are: the `Store` of a state without a data directory."""
    return data


class PackedEntries(Mapping[str, tuple[V, ...]]):
    """The contents of a `PackedTable`, decoded on every access."""

    def __init__(self, kind: type[V], entries: dict[str, tuple[V, ...] | bytes | Stored]) -> None:
        self._kind = kind
        self._entries = entries

    def __getitem__(self, key: str) -> tuple[V, ...]:
        entry = self._entries[key]
        return entry if isinstance(entry, tuple) else _decoded(self._kind, entry)

    def __iter__(self) -> Iterator[str]:
        return iter(self._entries)

    def __len__(self) -> int:
        return len(self._entries)

    def encoded_items(self) -> Iterator[tuple[str, bytes]]:
        """Yield each key with its value as msgpack, without decoding it."""
        for key, entry in self._entries.items():
            yield key, _encode(entry) if isinstance(entry, tuple) else _decompressed(entry)


class PackedTable(BaseTable[tuple[V, ...]]):
    """String keys to tuples of immutable values of one type."""

    def __init__(self, kind: type[V], store: Store = in_memory) -> None:
        super().__init__()
        self._kind = kind
        self._store = store
        self._entries: dict[str, tuple[V, ...] | bytes | Stored] = {}
        self._decoded: dict[str, tuple[V, ...]] = {}

    def __getitem__(self, key: str) -> tuple[V, ...]:
        entry = self._entries[key]
        if isinstance(entry, tuple):
            return entry
        if key not in self._decoded:
            self._keep_decoded(key, _decoded(self._kind, entry))
        return self._decoded[key]

    def __setitem__(self, key: str, value: tuple[V, ...]) -> None:
        shared = {id(item) for item in self._decoded.pop(key, ())}
        value = tuple(item if id(item) in shared else share_defaults(item) for item in value)
        self._set_hash(key, value)
        if len(value) < 2:
            self._entries[key] = value
            return
        packed = _compressor.compress(_encode(value), _compressor.FLUSH_FRAME)
        # The compressor shrinks a larger buffer. Keeping that buffer would fragment the heap.
        self._entries[key] = self._store(bytes(memoryview(packed)))
        self._keep_decoded(key, value)

    def __delitem__(self, key: str) -> None:
        del self._entries[key]
        self._decoded.pop(key, None)
        self._remove_hash(key)

    def copy_entries(self) -> PackedEntries[V]:
        """Return a shallow copy, without decoding anything."""
        return PackedEntries(self._kind, self._entries.copy())

    def _keep_decoded(self, key: str, value: tuple[V, ...]) -> None:
        self._decoded[key] = value
        if len(self._decoded) > _DECODED_KEPT:
            del self._decoded[next(iter(self._decoded))]


def _decompressed(entry: bytes | Stored) -> bytes:
    data: bytes = zstd.decompress(entry if isinstance(entry, bytes) else entry.read())
    return data


def _decoded(kind: type[V], entry: bytes | Stored) -> tuple[V, ...]:
    value: tuple[V, ...] = _decoder(kind).decode(_decompressed(entry))
    return value


@cache
def _decoder(kind: Any) -> msgspec.msgpack.Decoder[Any]:
    return msgspec.msgpack.Decoder(tuple[kind, ...])
