"""Live updates: the event stream that refreshes open pages."""

import contextlib
from collections.abc import AsyncIterator
from typing import Final

import msgspec
from aiohttp import web

from croncord.service.auth.rbac import Caller
from croncord.web import auth
from croncord.web.pages.frame import Frame
from croncord.web.stream import Event, send_events

INDEX_HEADER: Final = "X-Croncord-Index"
"""The Raft log index of the change that made a page refresh."""
ZONE_HEADER: Final = "X-Croncord-Zone"
"""The time zone of the page's charts. A refresh omits them, unless the zone has changed."""


class ChangeStream:
    """Handler for `GET /live`."""

    def __init__(self, frame: Frame) -> None:
        self._live = frame.services.live

    def routes(self) -> list[web.RouteDef]:
        return [web.get("/live", self.stream)]

    async def stream(self, request: web.Request) -> web.StreamResponse:
        """Send an event for each batch of changes that the caller can see."""
        caller = auth.caller(request)
        caller.require("viewer")
        return await send_events(request, self._events(caller))

    async def _events(self, caller: Caller) -> AsyncIterator[Event]:
        async with contextlib.aclosing(self._live.follow(caller)) as batches:
            async for changes in batches:
                data = {"index": changes.log_index, "jobs": changes.jobs}
                yield Event(msgspec.json.encode(data).decode(), "change")
