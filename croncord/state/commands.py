# Replicated state: CONTRIBUTING.md says how to change it.
"""All command types, and the encoding of commands.

The proposer puts every input that does not come from the state into the command: the time (`at`),
the actor (`by`), IDs and the leader's term. This makes applying a command deterministic.
"""

import functools
import operator

import msgspec

from croncord.errors import FieldError, Invalid
from croncord.state.command import Command, LeaderCommand
from croncord.state.discovery import module_globals
from croncord.state.interning import share_defaults

COMMAND_BYTES_MAX = 4 * 1024 * 1024


def _command_types() -> tuple[type[Command], ...]:
    by_tag: dict[object, type[Command]] = {}
    for module, kind in module_globals():
        if not isinstance(kind, type) or not issubclass(kind, Command) or kind.__module__ != module:
            continue
        if kind in (Command, LeaderCommand):
            continue
        tag = kind.__struct_config__.tag
        if tag is None or kind.apply is Command.apply:
            raise TypeError(f"{kind} needs a tag and an `apply` method")
        if by_tag.setdefault(tag, kind) is not kind:
            raise TypeError(f"{kind} and {by_tag[tag]} have the same tag {tag!r}")
    return tuple(by_tag.values())


COMMAND_TYPES = _command_types()
AnyCommand = functools.reduce(operator.or_, COMMAND_TYPES)
"""Their union, for msgspec. In annotations, use `Command`."""

_encoder = msgspec.msgpack.Encoder()
_decoder: msgspec.msgpack.Decoder[Command] = msgspec.msgpack.Decoder(AnyCommand)
_VERSION = b"\x01"


def encode_command(command: Command) -> bytes:
    """Encode a command as one version byte plus msgpack, omitting defaults.

    The result is decoded once as a check, because an unreadable committed entry stops every node.
    Raises Invalid naming the offending field.
    """
    try:
        data = _encoder.encode(share_defaults(command))
        _decoder.decode(data)
    except UnicodeEncodeError:
        raise Invalid([FieldError("", "the text contains an unpaired Unicode surrogate")]) from None
    except msgspec.ValidationError as error:
        message, _, path = str(error).partition(" - at `$.")
        raise Invalid([FieldError(path.rstrip("`"), f"cannot be stored: {message}")]) from None
    return _VERSION + data


def decode_command(data: bytes) -> Command:
    """Decode the output of `encode_command`. Raises ValueError for any other data."""
    if data[:1] != _VERSION:
        raise ValueError(
            f"command version {data[:1].hex() or 'missing'} is not supported; upgrade this node"
        )
    return _decoder.decode(memoryview(data)[1:])
