"""Reading of request bodies, with size limits and a timeout."""

from decimal import Decimal
from typing import Any

import msgspec
from aiohttp import web

from croncord.domain.jobs.parameters import as_text
from croncord.errors import Malformed, TooLarge
from croncord.service.idempotency import note_content
from croncord.text.json_data import DECODER
from croncord.web.bodies.incoming import BODY
from croncord.web.errors import UnsupportedMedia
from croncord.web.large_bodies import admit_json

JSON_BYTES_MAX = 2 * 1024 * 1024
_BATCH_ENTRIES_MAX = 100_000
_JSON_TYPES = ("application/json", "application/merge-patch+json")
_CURL_DEFAULT_TYPE = "application/x-www-form-urlencoded"


async def read_bytes(request: web.Request, *, at_most: int, what: str) -> bytes:
    """Return the body. Raises TooLarge, NoRoom, or Malformed on a timeout."""
    data = await _receive(request, at_most=at_most, what=what)
    note_content(data)
    return data


async def _receive(request: web.Request, *, at_most: int, what: str) -> bytes:
    if request.content_length is not None and request.content_length > at_most:
        raise _too_large(what, at_most)
    async with request[BODY].receiving("the request body"):
        data = await request[BODY].read(at_most)
    if len(data) > at_most:
        raise _too_large(what, at_most)
    return data


async def read_object(
    request: web.Request,
    *,
    optional: bool = False,
    allows_form: bool = False,
    at_most: int = JSON_BYTES_MAX,
) -> dict[str, Any]:
    """Return the JSON object in the body, or `{}` if the body is `optional` and empty.

    `allows_form` only affects the hint. Raises UnsupportedMedia for another content type,
    Malformed, TooLarge.
    """
    data = await _receive(request, at_most=at_most, what="the JSON body")
    if not data and optional:
        return {}
    if not _is_json(request, data):
        found = f"has the content type {request.content_type!r}" if data else "is empty"
        raise UnsupportedMedia(
            f"the request body {found}, not JSON",
            hint="Send a JSON object with `Content-Type: application/json`."
            + (" Or send a multipart form, as `curl -F` does." if allows_form else ""),
        )
    fields = await object_in(request, data)
    if at_most > JSON_BYTES_MAX:
        _check_batch(fields)
    if fields:
        note_content(fields)
    return fields


def _is_json(request: web.Request, data: bytes) -> bool:
    # `curl -d` labels any body as a form. A page of another site cannot add a token to a form.
    if request.content_type == _CURL_DEFAULT_TYPE and "Authorization" in request.headers:
        return data.lstrip().startswith(b"{")
    return request.content_type in _JSON_TYPES


def _check_batch(fields: dict[str, Any]) -> None:
    """Each entry of a batch gets a result, which takes far more memory than the entry."""
    for name, value in fields.items():
        if isinstance(value, list) and len(value) > _BATCH_ENTRIES_MAX:
            raise TooLarge(
                f"{name[:64]} has more than {_BATCH_ENTRIES_MAX:,} entries",
                hint="Split them into several requests.",
            )


async def object_in(request: web.Request, data: bytes) -> dict[str, Any]:
    """Parse a JSON object of a request. Raises Malformed, TooLarge, NotReady.

    Decimal numbers in `parameters` become strings, so that `1.10` stays `1.10`.
    """
    await admit_json(request, data)
    try:
        value = DECODER.decode(data)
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
