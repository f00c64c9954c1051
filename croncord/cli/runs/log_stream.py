"""Streaming of a run's logs that survives lost connections and node failures.

Logs are read as server-sent events, whose IDs let the next responding node resume after the last
byte received.
"""

import asyncio
import base64
import time
from collections.abc import AsyncGenerator
from contextlib import aclosing
from dataclasses import dataclass
from typing import Any

import msgspec

from croncord.client.http import PATIENCE_SECONDS, Transport
from croncord.client.problem import error_of
from croncord.client.sse import Event, read_events
from croncord.client.typed import path_for
from croncord.client.waiting import OUTAGE_SECONDS
from croncord.errors import CronCordError, NoLeader, NotReady, Unreachable
from croncord.operations.runs import GET_LOG, LogQuery

_QUIET_SECONDS = 45
"""Three times the 15-second keep-alive interval of a node."""
_PAUSE_SECONDS = 0.25


@dataclass(frozen=True)
class Piece:
    """A part of a log."""

    data: bytes
    is_message: bool
    """Whether it is a message of the node, and neither output nor the marker of a gap."""


@dataclass
class Position:
    """The read position in a log, preserved across reconnections."""

    last_id: str = ""
    cut_short: bool = False
    """Whether the log started but has no end, because its writer was lost."""


async def read_output(
    client: Transport, query: LogQuery, position: Position
) -> AsyncGenerator[Piece, None]:
    """Yield the log of one attempt from `position` on, and advance `position`.

    With `follow`, continue until the attempt finishes. Raises Unreachable if no node responds for a
    minute, and any other error that a node reports.
    """
    retry_window = _RetryWindow()
    while True:
        try:
            async with aclosing(_events(client, query, position, retry_window)) as events:
                async for event in events:
                    retry_window.renew()
                    if event.id:
                        position.last_id = event.id
                    if event.kind == "end":
                        end = msgspec.json.decode(event.data)
                        position.cut_short = (
                            query.follow and end["offset"] > 0 and not end["complete"]
                        )
                        return
                    yield _piece(event)
            failure: CronCordError = Unreachable("the node closed the connection")
        except (Unreachable, NoLeader, NotReady) as e:
            failure = e
        retry_window.spend(failure)
        await asyncio.sleep(_PAUSE_SECONDS)


async def _events(
    client: Transport, query: LogQuery, position: Position, retry_window: "_RetryWindow"
) -> AsyncGenerator[Event, None]:
    headers = {"Accept": "text/event-stream"}
    if position.last_id:
        headers["Last-Event-ID"] = position.last_id
    opened = client.stream(GET_LOG, query, headers=headers, quiet_seconds=_QUIET_SECONDS)
    async with opened as body, aclosing(read_events(body)) as events:
        retry_window.connected()
        async for event in events:
            if event.kind == "problem":
                problem = msgspec.json.decode(event.data)
                raise error_of(problem["status"], event.data.encode(), path_for(GET_LOG, query))
            yield event


def _piece(event: Event) -> Piece:
    payload: dict[str, Any] = msgspec.json.decode(event.data)
    is_message = payload["stream"] == "system" and not payload.get("gap")
    if "base64" in payload:
        return Piece(base64.b64decode(payload["base64"]), is_message)
    return Piece(payload["text"].encode(), is_message)


class _RetryWindow:
    """The retry time limit: a minute after a successful connection, and much less before."""

    def __init__(self) -> None:
        self._since: float | None = None
        self._connected = False

    def connected(self) -> None:
        self._connected = True

    def renew(self) -> None:
        """Reset the outage timer after data has arrived."""
        self._since = None

    def spend(self, failure: CronCordError) -> None:
        """Record a failure, and raise it if the outage has lasted too long."""
        now = time.monotonic()
        if self._since is None:
            self._since = now
        retry_window: float = OUTAGE_SECONDS
        if not self._connected:
            retry_window = 0 if isinstance(failure, Unreachable) else PATIENCE_SECONDS
        if now - self._since >= retry_window:
            raise failure
