"""Admission of large JSON bodies to parsing; see `croncord.service.large_inputs`."""

import asyncio
from contextlib import AsyncExitStack
from typing import Final

from aiohttp import web
from aiohttp.typedefs import Handler

from croncord.service.large_inputs import UNCHECKED_JSON_BYTES, require_fits
from croncord.text.json_data import try_decoding, values_at_most
from croncord.web import auth
from croncord.web.app_keys import SERVICES

_SMALL_VALUES: Final = 20_000
"""So many JSON keys and values take about as much memory as an ordinary body may have."""
_PAUSE_SECONDS: Final = 0.2
"""Decoding blocks the event loop, so due runs need time to start between two dense bodies."""
_SLOTS: web.RequestKey[AsyncExitStack] = web.RequestKey("large_input_slot", AsyncExitStack)


@web.middleware
async def release_slots_on_response(request: web.Request, handler: Handler) -> web.StreamResponse:
    async with AsyncExitStack() as request[_SLOTS]:
        return await handler(request)


async def _take_slot(request: web.Request) -> None:
    """Wait for the slot for large inputs, and hold it until the response. Raises NotReady."""
    inputs = request.app[SERVICES].large_inputs
    await request[_SLOTS].enter_async_context(inputs.hold(auth.quota_name(request)))


async def release_slots(request: web.Request) -> None:
    """Release the slots that the request holds, before a long wait."""
    await request[_SLOTS].aclose()


async def admit_json(request: web.Request, data: bytes) -> None:
    """Return when the daemon can afford to decode `data`. Raises TooLarge, NotReady."""
    if len(data) > UNCHECKED_JSON_BYTES:
        await _take_slot(request)
        await require_fits(try_decoding, data, "the JSON body")
    elif values_at_most(data) > _SMALL_VALUES:
        await _take_slot(request)
        await asyncio.sleep(_PAUSE_SECONDS)
