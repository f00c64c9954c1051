"""Raft messages: msgpack maps that are validated field by field before use.

pysyncobj exchanges pickles, which can execute code when loaded. These messages are data only, and
one that does not match the types below closes the connection.
"""

from collections.abc import Mapping
from typing import Any, Final

import msgspec

Message = dict[str, Any]

_LOG = {"last_log_index": int, "last_log_term": int}
FIELDS: Final[dict[str, dict[str, type | tuple[type, ...]]]] = {
    "ping": {},
    "append_entries": {"term": int, "commit_index": int, "probe": int},
    "next_node_idx": {
        "term": int,
        "next_node_idx": int,
        "reset": bool,
        "success": bool,
        "probe": int,
        "founded": bool,
    },
    "hello": {},
    "join": {"address": str, "incarnation": int, "wants": str},
    "hello_ok": {"pristine": bool, "voters": list},
    "admitted": {"term": int},
    "digest": {"index": int, "digest": str},
    "removed": {"term": int},
    "gone": {},
    "connected": {"processes": list},
    "duplicate": {"processes": list},
    "remove": {"name": str},
    "leader_at": {"name": str, "address": str},
    "prevote": {"term": int, "incarnation": int, **_LOG},
    "prevote_ok": {"term": int},
    "prevote_late": {"term": int},
    "request_vote": {"term": int, "transfer": bool, "incarnation": int, **_LOG},
    "response_vote": {"term": int, "granted": bool},
    "timeout_now": {"term": int},
    "propose": {"entries": list},
    "read": {"id": int},
    "read_index": {"id": int, "index": (int, type(None))},
    "snapshot": {
        "term": int,
        "commit_index": int,
        "probe": int,
        "index": int,
        "digest": bytes,
        "size": int,
        "offset": int,
        "data": bytes,
    },
    "snapshot_at": {"term": int, "index": int, "offset": int, "gap": bool},
}
_OF_TRANSPORT: Final = frozenset({"ping", "gone", "connected", "duplicate"})
"""All other messages name their sender's cluster; see `Histories`."""
_OPTIONAL_FIELDS: Final[dict[str, type | tuple[type, ...]]] = {"acknowledged": int, "held": dict}
"""See `Rollback`."""
_APPEND_BODY = {"prevLogIdx": int, "prevLogTerm": int, "entries": list}
_PROCESS: Final = [str, str, str, int, int]
"""A row of `processes`; see `duplicates.Process`."""

_MISSING: Final = object()
_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(dict[str, Any])


def encode(message: Message) -> bytes:
    return _encoder.encode(message)


def decode(data: bytes) -> Message:
    """Decode and validate a message. Raises ValueError if it is invalid."""
    message = _decoder.decode(data)
    kind = message.get("type")
    fields = FIELDS.get(kind) if isinstance(kind, str) else None
    if fields is None:
        raise ValueError("unknown message type")
    _check(message, fields)
    if kind not in _OF_TRANSPORT:
        _check(message, {"cluster": str})
    for name, field in _OPTIONAL_FIELDS.items():
        if name in message:
            _check(message, {name: field})
    if "held" in message and not all(type(index) is int for index in message["held"].values()):
        raise ValueError(f"invalid field 'held' in a {kind} message")
    if message["type"] == "append_entries" and "prevLogIdx" in message:
        _check(message, _APPEND_BODY)
        if not all(
            _is_entry(entry) and entry[1] == index
            for index, entry in enumerate(message["entries"], message["prevLogIdx"] + 1)
        ):
            raise ValueError("Raft entries are malformed or out of order")
    if message["type"] == "propose" and not all(type(e) is bytes for e in message["entries"]):
        raise ValueError("malformed Raft proposal")
    if "processes" in fields and not all(map(_is_process, message["processes"])):
        raise ValueError(f"invalid field processes in a {kind} message")
    return message


def _check(message: Message, fields: Mapping[str, type | tuple[type, ...]]) -> None:
    for name, kind in fields.items():
        value = message.get(name, _MISSING)
        found = type(value)
        is_right = found is kind or (isinstance(kind, tuple) and found in kind)
        if not is_right or (found is int and value < 0):
            raise ValueError(f"invalid field {name} in a {message['type']} message")


def _is_process(row: Any) -> bool:
    return type(row) is list and [type(value) for value in row] == _PROCESS


def _is_entry(entry: Any) -> bool:
    return (
        type(entry) is list
        and len(entry) == 3
        and type(entry[0]) is bytes
        and type(entry[1]) is int
        and type(entry[2]) is int
    )
