"""Decoding of JSON with exact decimal numbers, and its cost."""

from contextlib import suppress
from typing import Final

import msgspec

from croncord.text.parsing import exact_number

DECODER: Final = msgspec.json.Decoder(float_hook=exact_number)


def values_at_most(data: bytes) -> int:
    """Return an upper bound for the number of keys and values, without parsing."""
    return 1 + sum(map(data.count, b",:[{"))


def try_decoding(data: bytes) -> None:
    """Use the memory that decoding takes. The real decoding reports syntax errors."""
    with suppress(msgspec.DecodeError, ValueError, RecursionError):
        DECODER.decode(data)
