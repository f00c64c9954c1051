"""Snapshot encoding, written and read in slices.

- Frame: a 4-byte length, then msgpack.
- First frame: `[version, applied request IDs, the state's plain fields, request outcomes]`.
- Other frames: `[table, {key: value, ...}]`, limited in entries and bytes, in table order.

Encoding 100,000 jobs in one call would hold the GIL, and block heartbeats, for half a second.
Slices of about a millisecond let other threads run in between.
"""

import gc
import struct
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, Final

import msgspec

from croncord.domain.node_model import Node
from croncord.state.interning import SharedParts
from croncord.state.requests import AppliedRequests
from croncord.state.snapshot import TABLE_TYPES, StateFields
from croncord.state.state import ClusterState
from croncord.state.tables.packed_table import PackedEntries, Store, in_memory

IMAGE_VERSION: Final = 1
ENTRIES_PER_SLICE: Final = 256
BYTES_PER_SLICE: Final = 256 * 1024
"""A slice ends with the entry that reaches this size."""
_LENGTH: Final = struct.Struct(">I")

Restored = tuple[ClusterState, AppliedRequests]

_encoder = msgspec.msgpack.Encoder()


class _Head(msgspec.Struct, frozen=True, array_like=True):
    version: int
    requests: list[bytes]
    fields: dict[str, msgspec.Raw]
    outcomes: list[tuple[bytes, bytes]] = []


class _Slice(msgspec.Struct, frozen=True, array_like=True):
    table: str
    entries: dict[str, msgspec.Raw]
    """Decoded one at a time: a stored slice can have many megabytes."""


_head_decoder = msgspec.msgpack.Decoder(_Head)
_slice_decoder = msgspec.msgpack.Decoder(_Slice)
_fields = msgspec.structs.fields(StateFields)
_defaults = {field.name: field.default for field in _fields}
"""Fields with default values are omitted, so that releases that lack them can read the rest."""
_field_decoders = {field.name: msgspec.msgpack.Decoder(field.type) for field in _fields}
_entry_decoders = {name: msgspec.msgpack.Decoder(kind) for name, kind in TABLE_TYPES.items()}


def encode_image(
    copy: StateFields, requests: list[bytes], outcomes: Sequence[tuple[bytes, bytes]] = ()
) -> Iterator[bytes]:
    """Yield the frames of a snapshot."""
    fields = {name: getattr(copy, name) for name in _field_decoders}
    fields = {name: value for name, value in fields.items() if value != _defaults.get(name)}
    yield _frame((IMAGE_VERSION, requests, fields, outcomes))
    for name in _entry_decoders:
        for part in _slices(getattr(copy, name)):
            yield _frame((name, part))


def _slices(entries: Mapping[str, Any]) -> Iterator[dict[str, msgspec.Raw]]:
    if isinstance(entries, PackedEntries):
        encoded = entries.encoded_items()
    else:
        encoded = ((key, _encoder.encode(value)) for key, value in entries.items())
    part: dict[str, msgspec.Raw] = {}
    size = 0
    for key, value in encoded:
        part[key] = msgspec.Raw(value)
        size += len(value)
        if len(part) == ENTRIES_PER_SLICE or size >= BYTES_PER_SLICE:
            yield part
            part = {}
            size = 0
    if part:
        yield part


def _frame(value: object) -> bytes:
    body = _encoder.encode(value)
    return _LENGTH.pack(len(body)) + body


def decode_image(parts: Iterable[bytes], store: Store = in_memory) -> Restored:
    """Build a state from snapshot bytes in chunks of any size. Raises ValueError if invalid."""
    frames = _frames(parts)
    head = _read_head(frames)
    state = ClusterState(store)
    for name, encoded in head.fields.items():
        if name not in _field_decoders:
            raise ValueError(f"unknown field {name} in the snapshot; upgrade this node")
        setattr(state, name, _field_decoders[name].decode(encoded))
    tables = state.tables()
    shared = SharedParts()
    # A million new objects would set off full collections that stop every thread for seconds.
    collects = gc.isenabled()
    gc.disable()
    try:
        for frame in frames:
            part = _slice_decoder.decode(frame)
            table = tables[part.table]
            decoder = _entry_decoders[part.table]
            for key, encoded in part.entries.items():
                value = shared.entry(state.jobs, part.table, key, decoder.decode(encoded))
                table[shared.string(key)] = value
        state.rebuild_indexes()
    except KeyError as error:
        raise ValueError(f"unknown table {error} in the snapshot; upgrade this node") from None
    finally:
        gc.freeze()  # exclude them from future collections too: they are long-lived
        if collects:
            gc.enable()
    return state, AppliedRequests(head.requests, head.outcomes)


def decode_nodes(parts: Iterable[bytes]) -> list[Node]:
    """Return a snapshot's nodes, without building the state. Raises like `decode_image`."""
    frames = _frames(parts)
    _read_head(frames)
    slices = (part for part in map(_slice_decoder.decode, frames) if part.table == "nodes")
    return [_entry_decoders["nodes"].decode(it) for part in slices for it in part.entries.values()]


def split_level(parts: Iterator[bytes]) -> tuple[int, bytes]:
    """Read as far as a snapshot's feature level. Return it, and the bytes that were consumed."""
    consumed: list[bytes] = []

    def recorded() -> Iterator[bytes]:
        for part in parts:
            consumed.append(part)
            yield part

    stored = _read_head(_frames(recorded())).fields.get("level")
    level = _defaults["level"] if stored is None else _field_decoders["level"].decode(stored)
    return level, b"".join(consumed)


def _read_head(frames: Iterator[bytes]) -> _Head:
    head = _head_decoder.decode(next(frames, b""))
    if head.version != IMAGE_VERSION:
        raise ValueError(f"snapshot version {head.version} is not supported; upgrade this node")
    return head


def _frames(parts: Iterable[bytes]) -> Iterator[bytes]:
    buffer = bytearray()
    for part in parts:
        buffer += part
        start = 0
        while len(buffer) - start >= _LENGTH.size:
            (length,) = _LENGTH.unpack_from(buffer, start)
            end = start + _LENGTH.size + length
            if len(buffer) < end:
                break
            yield bytes(memoryview(buffer)[start + _LENGTH.size : end])
            start = end
        del buffer[:start]
    if buffer:
        raise ValueError("a snapshot frame is truncated")
