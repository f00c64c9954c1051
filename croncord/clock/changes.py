"""Waiting for a change of the replicated state, so that an idle loop need not poll."""

import asyncio
from collections.abc import Callable
from typing import Protocol

from croncord.clock import Clock


class Changing(Protocol):
    """The part of `ReplicatedState` that announces changes."""

    def subscribe(self, listener: Callable[..., None], /) -> Callable[[], None]: ...

    def on_restored(self, listener: Callable[[], None], /) -> Callable[[], None]: ...


async def wait_at_most(clock: Clock, event: asyncio.Event, seconds: float) -> None:
    """Wait for the event, or until that time has passed on the clock."""
    waits = {asyncio.create_task(clock.sleep(seconds)), asyncio.create_task(event.wait())}
    try:
        await asyncio.wait(waits, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for task in waits:
            task.cancel()


async def next_change(replica: Changing) -> None:
    """Wait until a command or a snapshot changes the state."""
    changed = asyncio.Event()
    unsubscribe = replica.subscribe(lambda *_: changed.set())
    unwatch = replica.on_restored(changed.set)
    try:
        await changed.wait()
    finally:
        unsubscribe()
        unwatch()
