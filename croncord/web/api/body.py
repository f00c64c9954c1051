"""Reading of request bodies, with size limits and a timeout."""

import asyncio
from decimal import Decimal
from typing import Any

import msgspec
from aiohttp import web

from croncord.domain.jobs.parameters import as_text
from croncord.errors import Malformed, TooLarge
from croncord.service.idempotency import note_content
from croncord.text.parsing import exact_number
from croncord.web.errors import UnsupportedMedia

JSON_BYTES_MAX = 2 * 1024 * 1024
BODY_SECONDS = 60.0
_JSON_TYPES = ("application/json", "application/merge-patch+json")
_DECODER = msgspec.json.Decoder(float_hook=exact_number)


async def read_bytes(request: web.Request, *, at_most: int, what: str) -> bytes:
    """Return the body. Raises TooLarge, or Malformed on a timeout."""
    data = await _receive(request, at_most=at_most, what=what)
    note_content(data)
    return data


async def _receive(request: web.Request, *, at_most: int, what: str) -> bytes:
    if request.content_length is not None and request.content_length > at_most:
        raise _too_large(what, at_most)
    try:
        async with asyncio.timeout(BODY_SECONDS):
            data = await request.read()
    except TimeoutError:
        raise Malformed(
            f"the request body was not received within {BODY_SECONDS:.0f} seconds"
        ) from None
    if len(data) > at_most:
        raise _too_large(what, at_most)
    return data


async def read_object(
    request: web.Request, *, optional: bool = False, at_most: int = JSON_BYTES_MAX
) -> dict[str, Any]:
    """Return the JSON object in the body, or `{}` if the body is `optional` and empty.

    Raises UnsupportedMedia for another content type, Malformed, TooLarge.
    """
    if at_most > JSON_BYTES_MAX:
        request = request.clone(client_max_size=at_most)
    data = await _receive(request, at_most=at_most, what="the JSON body")
    if not data and optional:
        return {}
    if request.content_type not in _JSON_TYPES:
        raise UnsupportedMedia(
            f"the request body has the content type {request.content_type!r}, not JSON",
            hint="Send `Content-Type: application/json`.",
        )
    fields = object_in(data)
    if fields:
        note_content(fields)
    return fields


def object_in(data: bytes | str) -> dict[str, Any]:
    """Parse a JSON object. Raises Malformed.

    Decimal numbers in `parameters` become strings, so that `1.10` stays `1.10`.
    """
    try:
        value = _DECODER.decode(data)
    except RecursionError:
        raise Malformed("the JSON is nested too deeply") from None
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise Malformed(f"the request body is not valid JSON: {error}") from None
    if not isinstance(value, dict):
        raise Malformed(
            "the request body must be a JSON object", hint='A JSON object starts with "{".'
        )
    if isinstance(given := value.get("parameters"), dict):
        value["parameters"] = {
            name: as_text(it) if isinstance(it, Decimal) else it for name, it in given.items()
        }
    return value


def _too_large(what: str, at_most: int) -> TooLarge:
    return TooLarge(f"{what} exceeds the limit of {at_most} bytes")
