"""Parsing of the URL-encoded forms that webhooks receive."""

import re
from typing import Final
from urllib.parse import unquote_to_bytes

from croncord.errors import Malformed

_PIECE: Final = re.compile(rb".{1,65536}[^%]{0,2}", re.DOTALL)
"""Never ends inside an escape sequence."""


def form_fields(data: bytes, fields_max: int) -> list[tuple[bytes, bytes]]:
    """Return names and values. Raises Malformed.

    `parse_qsl` takes up to 80 times the size of a value, so this decodes it in pieces.
    """
    if data.count(b"&") >= fields_max:
        raise Malformed(
            f"cannot parse the form: it has too many fields; the limit is {fields_max:,}"
        )
    fields = (it.partition(b"=") for it in data.split(b"&") if it)
    return [(_unquoted(name), _unquoted(value)) for name, _, value in fields]


def _unquoted(data: bytes) -> bytes:
    return b"".join(unquote_to_bytes(it[0].replace(b"+", b" ")) for it in _PIECE.finditer(data))
