# Replicated state: CONTRIBUTING.md says how to change it.
"""A table that keeps its values as bytes, in memory or in external storage.

The representation is local to a node. Digests, snapshots and the values that readers get are the same
as with a `Table`. Decoded values take five to ten times as much memory.
"""

import sys
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Mapping
from functools import cache
from typing import Any, Final, TypeVar

import msgspec

from croncord.state.interning import share_defaults
from croncord.state.tables.table import BaseTable

if sys.version_info >= (3, 14):
    from compression import zstd
else:
    from backports import zstd

V = TypeVar("V")
_DECODED_KEPT: Final = 32
"""One command or request reads the same entry several times."""
_SMALL_BYTES: Final = 512
"""Shorter values stay in memory, uncompressed."""
_ZSTD_MAGIC: Final = b"\x28\xb5\x2f\xfd"
"""No msgpack value starts with these bytes, because the first is a complete value."""
_OPTIONS: Final[dict[int, int]] = {
    zstd.CompressionParameter.compression_level: 1,
    zstd.CompressionParameter.checksum_flag: 1,
}
_compressor = zstd.ZstdCompressor(options=_OPTIONS)
_encode = msgspec.msgpack.Encoder().encode


class Stored(ABC):
    """Bytes outside of memory. Any thread can read them for as long as it holds this object."""

    __slots__ = ()

    @abstractmethod
    def read(self) -> bytes:
        """Return the bytes."""


Store = Callable[[bytes], bytes | Stored]
"""Moves bytes out of memory, or returns them if it cannot. Never raises."""


def in_memory(data: bytes) -> bytes:
    """Keep the bytes where they are: the `Store` of a state without a data directory."""
    return data


class PackedEntries(Mapping[str, V]):
    """The contents of a `PackedTable`, decoded on every access."""

    def __init__(
        self, decode: Callable[[bytes], V], entries: dict[str, V | bytes | Stored]
    ) -> None:
        self._decode = decode
        self._entries = entries

    def __getitem__(self, key: str) -> V:
        entry = self._entries[key]
        return self._decode(_unpacked(entry)) if isinstance(entry, _PACKED) else entry

    def __iter__(self) -> Iterator[str]:
        return iter(self._entries)

    def __len__(self) -> int:
        return len(self._entries)

    def encoded_items(self) -> Iterator[tuple[str, bytes]]:
        """Yield each key with its value as msgpack, without decoding it."""
        for key, entry in self._entries.items():
            yield key, _unpacked(entry) if isinstance(entry, _PACKED) else _encode(entry)


class PackedTable(BaseTable[V]):
    """String keys to immutable values of one type: structs, or tuples of structs."""

    def __init__(self, kind: type[V], store: Store = in_memory) -> None:
        super().__init__(kind)
        self._decode: Callable[[bytes], V] = _decoder(kind).decode  # type: ignore[arg-type]  # types are hashable
        self._store = store
        self._entries: dict[str, V | bytes | Stored] = {}
        self._decoded: dict[str, V] = {}

    def __getitem__(self, key: str) -> V:
        if key in self._decoded:
            return self._decoded[key]
        entry = self._entries[key]
        if not isinstance(entry, _PACKED):
            return entry
        return self._keep_decoded(key, self._decode(_unpacked(entry)))

    def __setitem__(self, key: str, value: V) -> None:
        value = share_defaults(value, previous=self._decoded.pop(key, None))
        self._set_hash(key, value)
        self._entries[key] = self._packed(value)
        self._keep_decoded(key, value)

    def __delitem__(self, key: str) -> None:
        del self._entries[key]
        self._decoded.pop(key, None)
        self._remove_hash(key)

    def copy_entries(self) -> PackedEntries[V]:
        """Return a shallow copy, without decoding anything."""
        return PackedEntries(self._decode, self._entries.copy())

    def _encoded(self, key: str) -> bytes | None:
        entry = self._entries.get(key)
        return _unpacked(entry) if isinstance(entry, _PACKED) else None

    def _packed(self, value: V) -> V | bytes | Stored:
        return self._compressed(_encode(value))

    def _compressed(self, encoded: bytes) -> bytes | Stored:
        # Encoder and compressor return a shrunk buffer. Keeping it, not a copy, fragments the heap.
        if len(encoded) < _SMALL_BYTES:
            return bytes(memoryview(encoded))
        compressed = _compressor.compress(encoded, _compressor.FLUSH_FRAME)
        return self._store(bytes(memoryview(compressed)))

    def _keep_decoded(self, key: str, value: V) -> V:
        self._decoded[key] = value
        if len(self._decoded) > _DECODED_KEPT:
            del self._decoded[next(iter(self._decoded))]
        return value


_PACKED: Final = (bytes, Stored)


def _unpacked(entry: bytes | Stored) -> bytes:
    if isinstance(entry, bytes) and not entry.startswith(_ZSTD_MAGIC):
        return entry
    data: bytes = zstd.decompress(entry if isinstance(entry, bytes) else entry.read())
    return data


@cache
def _decoder(kind: Any) -> msgspec.msgpack.Decoder[Any]:
    return msgspec.msgpack.Decoder(kind)
