"""Live updates: the event stream that refreshes open pages, and a cache of rendered pages."""

import asyncio
import contextlib
import secrets
from collections.abc import AsyncIterator, Hashable
from dataclasses import dataclass, field, replace
from typing import Final

import msgspec
from aiohttp import web
from aiohttp.typedefs import Handler

from croncord.clock.pacing import checkpoint
from croncord.errors import CronCordError
from croncord.service.auth.rbac import Caller
from croncord.web import auth
from croncord.web.app_keys import is_refresh
from croncord.web.pages.frame import Frame
from croncord.web.request_origin import visit_of
from croncord.web.stream import Event, send_events

INDEX_HEADER: Final = "X-Croncord-Index"
"""The Raft log index of the change that made a page refresh."""
ZONE_HEADER: Final = "X-Croncord-Zone"
"""The time zone of the page's charts. A refresh omits them, unless the zone has changed."""
SHARED_SECONDS: Final = 1.0
"""Cache lifetime. Pages also show data without a log index, such as the time and node load."""
SHARED_MAX: Final = 100

_WITH_SAVED_VIEWS: Final = frozenset({"/jobs", "/runs"})
_SHARED: Final = _WITH_SAVED_VIEWS | {
    "/",
    "/failures",
    "/schedule",
    "/nodes",
    "/cluster",
    "/jobs/{job}",
    "/flows/{flow}",
    "/workflows",
    "/workflows/{job}",
}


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


@dataclass
class _Rendering:
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    body: bytes = b""
    log_index: int = -1
    """The page shows at least the changes up to this index."""
    finished_at: float = 0.0


class SharedPages:
    """Renders a page refresh once for all users with equal permissions and preferences.

    The page is rendered for an anonymous caller with these permissions, so it contains nothing
    personal.
    """

    def __init__(self, frame: Frame) -> None:
        self._frame = frame
        self._live = frame.services.live
        self._clock = frame.services.clock
        self._renderings: dict[Hashable, _Rendering] = {}
        self._csrf_placeholder = secrets.token_urlsafe()

    @web.middleware
    async def middleware(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        """Serve a page refresh from the cache if the cached page is recent enough."""
        if not self._is_shared(request):
            return await handler(request)
        caller = auth.caller(request)
        anonymous = replace(caller, name="", address="", csrf=self._csrf_placeholder, session=None)
        choices = tuple(vars(self._frame.choices(request)).values())
        drawn_in = request.headers.get(ZONE_HEADER, "")
        rendering = self._rendering(
            (request.path_qs, anonymous, choices, drawn_in, visit_of(request))
        )
        index, fresh_since = self._index_needed(request), self._clock.monotonic() - SHARED_SECONDS
        body = None
        with contextlib.suppress(CronCordError):  # rendered again below, with the caller's name
            async with rendering.lock:
                if rendering.log_index < index or rendering.finished_at < fresh_since:
                    await self._render(rendering, request, handler, anonymous)
                body = rendering.body
        if not body:
            return await handler(request)
        await checkpoint()
        auth.confirm(request)
        body = body.replace(
            self._csrf_placeholder.encode(), auth.page_token(request, caller).encode()
        )
        return web.Response(body=body, content_type="text/html", charset="utf-8")

    def _is_shared(self, request: web.Request) -> bool:
        resource = request.match_info.route.resource
        route = resource.canonical if resource else ""
        if request.method != "GET" or not is_refresh(request) or route not in _SHARED:
            return False
        caller = auth.caller(request)
        has_views = route in _WITH_SAVED_VIEWS and self._live.has_saved_views(caller)
        return not has_views and not self._live.has_own_runs(caller)

    def _index_needed(self, request: web.Request) -> int:
        given = request.headers.get(INDEX_HEADER, "")
        is_number = given.isascii() and given.isdigit() and len(given) <= 20
        return int(given) if is_number else self._live.log_index()

    def _rendering(self, key: Hashable) -> _Rendering:
        rendering = self._renderings.pop(key, None) or _Rendering()
        self._renderings[key] = rendering
        if len(self._renderings) > SHARED_MAX:
            del self._renderings[next(iter(self._renderings))]
        return rendering

    async def _render(
        self, rendering: _Rendering, request: web.Request, handler: Handler, caller: Caller
    ) -> None:
        await checkpoint()
        index = self._live.log_index()
        with auth.acting_as(request, caller):
            response = await handler(request)
        match response:
            case web.Response(status=200, body=bytes(body)):
                rendering.body = body
            case _:
                rendering.body = b""
        rendering.log_index, rendering.finished_at = index, self._clock.monotonic()
