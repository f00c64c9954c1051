"""Admission control for read requests, so that read load never delays a run.

Changes, pings, webhooks, health checks and requests from other nodes are never queued here.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final

from aiohttp import web
from aiohttp.typedefs import Handler

from croncord.clock.pacing import ReadBudget
from croncord.errors import NotReady
from croncord.web import auth
from croncord.web.app_keys import has_disconnected, is_public, is_refresh

READS: web.AppKey[ReadBudget] = web.AppKey("reads", ReadBudget)

WAIT_SECONDS: Final = 10.0
REFRESH_WAIT_SECONDS: Final = 2.0
"""An open page still shows its last content, so its refresh is rejected first."""

_ADMITTED_AT_ONCE: Final = frozenset({"/metrics", "/pulse"})
"""These show whether the node is overloaded or down."""


class Overloaded(NotReady):
    """Reads arrive faster than this node can answer them."""

    title = "Too busy"
    retry_after_seconds = 5


@web.middleware
async def limit_reads(request: web.Request, handler: Handler) -> web.StreamResponse:
    if request.method not in auth.SAFE_METHODS or is_public(request.path):
        return await handler(request)
    async with read_budget(request):
        return await handler(request)


@asynccontextmanager
async def read_budget(request: web.Request) -> AsyncIterator[None]:
    """Run a read within the node's read budget. Raises Overloaded if it waits too long."""
    budget = request.app[READS]
    if request.path not in _ADMITTED_AT_ONCE:
        seconds = REFRESH_WAIT_SECONDS if is_refresh(request) else WAIT_SECONDS
        try:
            async with asyncio.timeout(seconds):
                await budget.admit(auth.quota_name(request))
        except TimeoutError:
            raise Overloaded(
                f"this node has more read requests than it can answer; this one waited {seconds:.0f} "
                "seconds. Scheduled runs are not affected",
                hint="Try again in a few seconds, or use another node.",
            ) from None
        if has_disconnected(request):
            raise ConnectionResetError
        auth.confirm(request)
    with budget.charged():
        yield
