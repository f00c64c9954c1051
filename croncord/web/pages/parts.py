"""Live updates that contain only the parts of a page that the browser does not have.

The finished page is cut into parts, about one for each table row. The browser names the hashes of
the parts that it has, and joins the whole page from those and the new ones (`static/parts.js`).
Hashes depend only on content, so any member can respond, and none keeps state for a tab.
"""

import base64
import hashlib
import re
from collections.abc import Sequence
from typing import Final

import msgspec
from aiohttp import web
from aiohttp.typedefs import Handler

from croncord.clock.pacing import checkpoint
from croncord.web import auth
from croncord.web.app_keys import SERVICES
from croncord.web.pages.frame import signed_in

PARTS_HEADER: Final = "X-Croncord-Parts"
"""The hashes of the parts that the browser has, without separators."""
HASH_CHARACTERS: Final = 8
PART_BYTES_MIN: Final = 400
"""A shorter part continues past the next boundary, because each hash is sent with each request."""
PARTS_MAX: Final = 400
"""A long page has longer parts, so that its hashes fit into a header."""
_KEEP_SECONDS: Final = 15
"""An open tab refreshes more often than this."""

_BOUNDARY: Final = re.compile(
    rb"<(?:tr\b|/tbody|div\b|section\b|nav\b|dialog\b|svg class=\"axis|a\n)"
)
_RELATIVE_TIME: Final = re.compile(
    rb'(<time datetime="[^"]*" data-(?:relative|elapsed)[^>]*>)[^<]*'
)
_NOW: Final = re.compile(rb'(<body [^>]*) data-now="\d+"')


class Part(msgspec.Struct, frozen=True):
    hash: str
    text: str


class Update(msgspec.Struct, frozen=True):
    csrf: str
    parts: list[Part | tuple[int, int]]
    """The page. A pair is a slice of the browser's parts."""


@web.middleware
async def send_changed_parts(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Respond with an `Update` instead of a page if the browser asks for one."""
    response = await handler(request)
    known = request.headers.get(PARTS_HEADER)
    if known is None or request.method != "GET":
        return response
    match response:
        case web.Response(status=200, content_type="text/html", body=bytes(body)):
            token = auth.page_token(request, signed_in(request))
            page = _NOW.sub(rb"\1", body.replace(token.encode(), b""), count=1)
            parts = await _parts_of(request, page)
            response.body = msgspec.json.encode(Update(token, difference(parts, known)))
            response.content_type = "application/json"
    return response


async def _parts_of(request: web.Request, page: bytes) -> list[Part]:
    """Split a page once for all tabs that show it."""
    cache = request.app[SERVICES].cache
    caller = signed_in(request)
    key = ("parts", request.path_qs, caller and (caller.role, caller.grants))
    parts: list[Part] | None = cache.find(key, page)
    if parts is None:
        await checkpoint()
        parts = split(page)
        cache.put(key, page, parts, 3 * len(page), seconds=_KEEP_SECONDS)
    return parts


def split(page: bytes) -> list[Part]:
    """Cut a page before its rows and sections. Omit relative times: the browser computes them."""
    page = _RELATIVE_TIME.sub(lambda found: found[1], page)
    size_min = max(PART_BYTES_MIN, len(page) // (PARTS_MAX - 1) + 1)
    parts = []
    start = 0
    while start < len(page):
        boundary = _BOUNDARY.search(page, start + size_min)
        end = boundary.start() if boundary else len(page)
        digest = hashlib.blake2b(page[start:end], digest_size=HASH_CHARACTERS * 6 // 8).digest()
        parts.append(Part(base64.urlsafe_b64encode(digest).decode(), page[start:end].decode()))
        start = end
    return parts


def difference(parts: Sequence[Part], known: str) -> list[Part | tuple[int, int]]:
    """Replace the parts whose hashes are in `known` with slices of that list."""
    starts = range(0, len(known), HASH_CHARACTERS)
    positions = {known[at : at + HASH_CHARACTERS]: number for number, at in enumerate(starts)}
    result: list[Part | tuple[int, int]] = []
    for part in parts:
        position = positions.get(part.hash)
        if position is None:
            result.append(part)
        elif result and isinstance(last := result[-1], tuple) and last[1] == position:
            result[-1] = (last[0], position + 1)
        else:
            result.append((position, position + 1))
    return result
