"""Encoding of command outcomes, which are stored to answer repeated commands.

The format is msgpack `[kind, refusal or nil, value]`. The kind names the value's type for decoding.
Run records are omitted: they were published when the command was applied.
"""

from types import MappingProxyType
from typing import Any, Final

import msgspec

from croncord.domain.auth.credentials import Link, Secret, Token, User
from croncord.domain.calendar_model import Calendar
from croncord.domain.model import Job
from croncord.domain.node_model import JoinToken, Node
from croncord.domain.runs.record import Run
from croncord.domain.workers import WorkerKey, WorkerPolicy
from croncord.state.state import Outcome, Refusal

_PLAIN: Final = "plain"
_KINDS: Final = MappingProxyType(
    {
        "Calendar": Calendar,
        "Job": Job,
        "JoinToken": JoinToken,
        "Link": Link,
        "Node": Node,
        "Run": Run,
        "Secret": Secret,
        "Token": Token,
        "User": User,
        "WorkerKey": WorkerKey,
        "WorkerPolicy": WorkerPolicy,
        "tuple": tuple[str, ...],
        _PLAIN: bool | int | str | dict[str, int] | None,
    }
)
"""Stored type names, which must never change, and their types."""
_NAMES: Final = MappingProxyType({tuple: "tuple"} | {kind: name for name, kind in _KINDS.items()})


class _StoredOutcome(msgspec.Struct, frozen=True, array_like=True):
    kind: str
    refusal: Refusal | None
    value: msgspec.Raw


_encode = msgspec.msgpack.Encoder(order="deterministic").encode
_decode = msgspec.msgpack.Decoder(_StoredOutcome).decode
_decoders = {name: msgspec.msgpack.Decoder(kind) for name, kind in _KINDS.items()}


def encode_outcome(outcome: Outcome) -> bytes:
    """Encode an outcome identically on every node."""
    kind = _NAMES.get(type(outcome.value), _PLAIN)
    return _encode(_StoredOutcome(kind, outcome.refusal, msgspec.Raw(_encode(outcome.value))))


def decode_outcome(data: bytes) -> Outcome:
    """Decode the output of `encode_outcome`, which has no run records."""
    kept = _decode(data)
    value: Any = _decoders[kept.kind].decode(kept.value)
    return Outcome(value=value, refusal=kept.refusal)
