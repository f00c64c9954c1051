"""`/api/v1/events`: cluster changes as server-sent events.

Missed events are not replayed. Every stream starts with `hello`, after which the client must reload
its state. This also applies after a slow client was disconnected.
"""

import asyncio
from collections.abc import AsyncIterator

import msgspec
from aiohttp import web

from croncord.operations import Input
from croncord.operations.job_plans import CHANGES_MAX
from croncord.operations.runs import STREAM_EVENTS
from croncord.service import Caller, Services
from croncord.service.events import Event as Change
from croncord.web.api.endpoint import Call, handles
from croncord.web.stream import Event, send_events

WAITING_MAX = 1000 + 2 * CHANGES_MAX
"""Number of queued events at which a slow client is disconnected. One change to many jobs fits."""


@handles(STREAM_EVENTS)
async def events(call: Call[Input]) -> web.StreamResponse:
    return await send_events(call.request, _events(call.services, call.caller))


async def _events(services: Services, caller: Caller) -> AsyncIterator[Event]:
    waiting: asyncio.Queue[Change | None] = asyncio.Queue(WAITING_MAX + 1)

    def note(change: Change) -> None:
        if waiting.qsize() < WAITING_MAX:
            waiting.put_nowait(change)
        elif not waiting.full():
            waiting.put_nowait(None)

    stop = services.watch_as(caller, note)
    try:
        status = services.replica.status()
        freshness = services.cluster.freshness()
        hello = {
            "index": status.applied_index,
            "node": freshness.node,
            "leader": freshness.leader,
        }
        yield Event(msgspec.json.encode(hello).decode(), "hello", str(status.applied_index))
        while (change := await waiting.get()) is not None:
            data = {name: value for name, value in change.items() if name != "kind"}
            text = msgspec.json.encode(data).decode()
            yield Event(text, str(change["kind"]), str(change["index"]))
    finally:
        stop()
