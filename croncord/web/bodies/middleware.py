"""Charges each request body to its sender, from its first bytes until the response is sent."""

import asyncio
import gc
from contextlib import suppress
from typing import Final

from aiohttp import web
from aiohttp.typedefs import Handler, Middleware

from croncord.web import auth
from croncord.web.app_keys import SECRET_PREFIXES, has_disconnected
from croncord.web.bodies.budget import ANONYMOUS, NODES, USERS, WEBHOOKS, BodyBudget, NoRoom, Sender
from croncord.web.bodies.incoming import BODY, BROKEN, IncomingBody
from croncord.web.forms import discard_form

RESPONSE_SECONDS: Final = 60.0
DISCARD_SECONDS: Final = 10.0
_DISCARDS_AT_ONCE: Final = 8
_PIECE_BYTES: Final = 32 * 1024
_GARBAGE_BYTES_MAX: Final = 16 * 2**20


class _PageGarbage:
    """Templates leave a form's values in reference cycles, and Python collects by object count."""

    def __init__(self) -> None:
        self._bytes = 0

    def add(self, size: int) -> None:
        self._bytes += size
        if self._bytes > _GARBAGE_BYTES_MAX:
            self._bytes = 0
            gc.collect()


def budget_bodies() -> Middleware:
    """Return a middleware with a new budget. It provides `request[BODY]`."""
    budget = BodyBudget()
    garbage = _PageGarbage()
    turns = asyncio.Semaphore(_DISCARDS_AT_ONCE)

    @web.middleware
    async def middleware(request: web.Request, handler: Handler) -> web.StreamResponse:
        body = request[BODY] = IncomingBody(request, budget, _sender_of)
        try:
            response = await handler(request)
            if _has_compressed_rest(request):
                response.force_close()
            if body.reserved_bytes and response.content_type == "text/html":
                garbage.add(request.content.total_bytes)
            if body.reserved_bytes or not request.content.is_eof():
                await _send(request, response)
        finally:
            if _has_compressed_rest(request):
                # aiohttp would decompress the rest to discard it, with up to 128 MiB for zstd.
                request.protocol.close()
            await release_body(request)
            del request[BODY]  # a reference cycle
        if not request.content.is_eof():
            await _discard_rest(request, turns)
        return response

    return middleware


async def release_body(request: web.Request) -> None:
    """Free the body and its form. aiohttp keeps the request while the connection is idle."""
    discard_form(request)
    await request[BODY].release()


async def _sender_of(request: web.Request) -> Sender:
    """Handlers check a node's signature or a URL's key before they read a large body."""
    if request.path.startswith("/internal/"):
        return Sender(NODES, auth.address_of(request))
    if request.path.startswith(SECRET_PREFIXES):
        return Sender(WEBHOOKS, request.match_info["key"])
    if caller := await auth.find_caller(request):
        return Sender(USERS, caller.quota_name)
    return Sender(ANONYMOUS, auth.address_of(request))


def _has_compressed_rest(request: web.Request) -> bool:
    return "Content-Encoding" in request.headers and not request.content.is_eof()


async def _send(request: web.Request, response: web.StreamResponse) -> None:
    """Send and free a response, which may repeat the body to a client that does not read it."""
    try:
        async with asyncio.timeout(RESPONSE_SECONDS):
            await response.prepare(request)
            if isinstance(response, web.Response) and request.method != "HEAD":
                await _write_in_pieces(response)
            await response.write_eof()
    except (TimeoutError, ConnectionError):
        if request.transport is not None:
            request.transport.abort()


async def _write_in_pieces(response: web.Response) -> None:
    """Write the body. A TLS connection keeps a buffer of the size of its largest write."""
    if isinstance(data := response.body, bytes):
        response.body = None
        for offset in range(0, len(data), _PIECE_BYTES):
            await response.write(data[offset : offset + _PIECE_BYTES])


async def _discard_rest(request: web.Request, turns: asyncio.Semaphore) -> None:
    """Read the rest of a body, because closing the connection now could lose the response.

    aiohttp would read all such connections in each iteration of the event loop, and delay runs.
    """
    with suppress(TimeoutError, NoRoom, *BROKEN):
        async with asyncio.timeout(DISCARD_SECONDS):
            while not has_disconnected(request) and await request.content.readany():
                async with turns:
                    await asyncio.sleep(0)
    if not request.content.is_eof():
        request.protocol.force_close()
