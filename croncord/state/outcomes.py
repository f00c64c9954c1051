"""Encoding of command outcomes, which are stored to answer repeated commands.

The format is msgpack `[kind, refusal or nil, value]`. Run records are omitted: they were published
when the command was applied.
"""

from typing import Final

import msgspec

from croncord.state.command import Command
from croncord.state.state import Outcome, R_co, Refusal

_UNCHANGED: Final = "unchanged"


class _StoredOutcome(msgspec.Struct, frozen=True, array_like=True):
    kind: str
    refusal: Refusal | None
    value: msgspec.Raw


_encode = msgspec.msgpack.Encoder(order="deterministic").encode
_decode = msgspec.msgpack.Decoder(_StoredOutcome).decode


def encode_outcome(outcome: Outcome) -> bytes:
    """Encode an outcome identically on every node."""
    kind = _UNCHANGED if outcome.is_unchanged else "plain"
    return _encode(_StoredOutcome(kind, outcome.refusal, msgspec.Raw(_encode(outcome.value))))


def decode_outcome(data: bytes, command_type: type[Command[R_co]]) -> Outcome[R_co]:
    """Decode the output of `encode_outcome`. Raises msgspec.DecodeError."""
    stored = _decode(data)
    if stored.refusal is not None:
        return Outcome(refusal=stored.refusal)
    value = msgspec.msgpack.decode(stored.value, type=command_type.result_type())
    return Outcome(value, is_unchanged=stored.kind == _UNCHANGED)
