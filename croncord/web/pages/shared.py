"""Whole pages that are rendered once for all users with equal rights and preferences."""

import asyncio
import contextlib
import re
import secrets
from collections.abc import Hashable
from dataclasses import dataclass, field, replace
from typing import Final

import msgspec
from aiohttp import web
from aiohttp.typedefs import Handler
from markupsafe import escape

from croncord.clock.pacing import checkpoint
from croncord.errors import CronCordError
from croncord.protocol.vitals import NO_GAUGES
from croncord.service.auth.rbac import Caller
from croncord.web import auth
from croncord.web.app_keys import is_refresh
from croncord.web.format import person
from croncord.web.pages.frame import NOTE, UNDO, Frame
from croncord.web.pages.live import INDEX_HEADER, ZONE_HEADER
from croncord.web.request_origin import visit_of

SHARED_SECONDS: Final = 3.0
"""A page also shows what changes without a stamp, such as the time."""

_WITH_SAVED_VIEWS: Final = frozenset({"/jobs", "/runs"})
SHARED_ROUTES: Final = _WITH_SAVED_VIEWS | {
    "/",
    "/failures",
    "/problems",
    "/schedule",
    "/nodes",
    "/cluster",
    "/jobs/{job}",
    "/flows/{flow}",
    "/workflows",
    "/workflows/{job}",
}
_WITH_GAUGES: Final = frozenset({"/nodes", "/cluster"})
_AGE_STEP_SECONDS: Final = 3
"""Ages stay below this in a healthy cluster, where they would otherwise prevent all sharing."""
_NOW: Final = re.compile(rb'data-now="\d+"')


@dataclass
class _Rendering:
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    body: bytes = b""
    log_index: int = -1
    """The page shows at least the changes up to this index."""
    stamp: object = None
    finished_at: float = 0.0
    starts: int = 0
    number: int = 0
    """The value of `starts` when the rendering of `body` began."""


class SharedPages:
    """Renders a page for a caller with placeholders for the name and the CSRF token."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame
        self._services = frame.services
        self._cache = frame.services.cache
        self._name = secrets.token_hex()
        self._csrf = secrets.token_hex()

    @web.middleware
    async def middleware(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        if not self._is_shared(request):
            return await handler(request)
        caller = auth.caller(request)
        anyone = replace(caller, name=self._name, address="", csrf=self._csrf, session=None)
        key = self._key(request, anyone)
        rendering: _Rendering = self._cache.get(key, (), _Rendering, len(request.path_qs))
        arrived_at = self._services.clock.now().timestamp()
        index = _index_asked_for(request)
        may_reuse = bool(rendering.body) or rendering.lock.locked()
        if may_reuse and index is None and self._services.cluster.freshness().has_leader:
            await self._services.state_client.read()  # to show changes made through other nodes
        body = b""
        earlier_starts = rendering.starts
        with contextlib.suppress(CronCordError):  # rendered again below, with the caller's name
            async with rendering.lock:
                # One that began after this request arrived is as good as its own.
                is_newer = rendering.number > earlier_starts
                if not is_newer and not self._is_current(rendering, request, arrived_at):
                    await self._render(key, rendering, request, handler, anyone)
                body = rendering.body
        # The state may have changed meanwhile, so that the caller now has a page of their own.
        if not body or not self._is_shared(request):
            return await handler(request)
        await checkpoint()
        auth.confirm(request)
        body = self._personal(request, caller, body)
        return web.Response(body=body, content_type="text/html", charset="utf-8")

    def _is_shared(self, request: web.Request) -> bool:
        resource = request.match_info.route.resource
        route = resource.canonical if resource else ""
        if request.method != "GET" or route not in SHARED_ROUTES:
            return False
        if not is_refresh(request) and (NOTE in request.cookies or UNDO in request.cookies):
            return False
        caller = auth.caller(request)
        live = self._services.live
        has_views = route in _WITH_SAVED_VIEWS and live.has_saved_views(caller)
        return not has_views and not live.has_own_runs(caller)

    def _key(self, request: web.Request, anyone: Caller) -> Hashable:
        choices = tuple(vars(self._frame.choices(request)).values())
        drawn_in = request.headers.get(ZONE_HEADER, "") if is_refresh(request) else None
        return "page", request.path_qs, anyone, choices, drawn_in, visit_of(request)

    def _stamp(self, request: web.Request) -> object:
        services = self._services
        ignored = {} if request.path in _WITH_GAUGES else NO_GAUGES
        status = services.replica.status()
        reports = services.state_client.node_reports()
        age = status.contact_age_seconds // _AGE_STEP_SECONDS
        return (
            msgspec.structs.replace(status, contact_age_seconds=age),
            services.replica.state.digest(),
            services.run_history.revision(),
            [msgspec.structs.replace(it.vitals, **ignored) for it in reports],
            [it.age_seconds // _AGE_STEP_SECONDS for it in reports],
        )

    def _is_current(self, rendering: _Rendering, request: web.Request, arrived_at: float) -> bool:
        if rendering.finished_at < arrived_at - SHARED_SECONDS:
            return False
        index = _index_asked_for(request)
        if index is None:
            return rendering.stamp == self._stamp(request)
        # Later changes cause another refresh, so all tabs can share one rendering in a burst.
        return rendering.log_index >= index

    async def _render(
        self,
        key: Hashable,
        rendering: _Rendering,
        request: web.Request,
        handler: Handler,
        anyone: Caller,
    ) -> None:
        await checkpoint()
        rendering.starts += 1
        index = self._services.live.log_index()
        stamp = self._stamp(request)
        with auth.acting_as(request, anyone):
            response = await handler(request)
        match response:
            case web.Response(status=200, body=bytes(body)):
                rendering.body = body
            case _:
                rendering.body = b""
        rendering.log_index = index
        rendering.stamp = stamp
        rendering.number = rendering.starts
        rendering.finished_at = self._services.clock.now().timestamp()
        self._cache.put(key, (), rendering, len(rendering.body), seconds=SHARED_SECONDS + 1)

    def _personal(self, request: web.Request, caller: Caller, body: bytes) -> bytes:
        now = int(self._services.clock.now().timestamp() * 1000)
        body = _NOW.sub(b'data-now="%d"' % now, body, count=1)
        body = body.replace(self._csrf.encode(), auth.page_token(request, caller).encode())
        return body.replace(self._name.encode(), escape(person(caller.name)).encode(), 1)


def _index_asked_for(request: web.Request) -> int | None:
    """Return the index of the change that makes an open page refresh."""
    given = request.headers.get(INDEX_HEADER, "") if is_refresh(request) else ""
    return int(given) if given.isascii() and given.isdigit() and len(given) <= 20 else None
