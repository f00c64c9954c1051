"""Graceful shutdown, for a node whose scripts cannot outlive it: its container or host stops.

The node stops taking runs, waits for the active ones, terminates the rest, and delivers their
results and logs. What it cannot deliver in time stays in the data directory for the next start.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Final

from croncord.clock import Clock
from croncord.config.settings import (
    CONTAINER_SHUTDOWN_WAIT_SECONDS,
    HOST_SHUTDOWN_WAIT_SECONDS,
    Settings,
)
from croncord.errors import CronCordError
from croncord.node.execution import Execution
from croncord.node.host.daemon_process import is_main_process_of_container
from croncord.node.host.systemd import is_host_stopping
from croncord.protocol.ports import LogKey
from croncord.state.port import ReplicatedState

log = logging.getLogger(__name__)

NOTICE_SECONDS: Final = 2.0
"""Two heartbeats. Until the leader has received one, it can still claim runs for this node."""
KILL_GRACE_SECONDS_MAX: Final = 20
DELIVERY_SECONDS: Final = 10.0
AFTER_WAIT_SECONDS: Final = 45
"""The longest time from the end of the wait to the exit, which the manual states."""

_LOOK_SECONDS = 0.1


async def begin(settings: Settings, execution: Execution) -> int | None:
    """Return how long a shutdown waits for active runs; None if they continue without the node."""
    if await asyncio.to_thread(is_host_stopping):
        execution.runner.note_host_shutdown()
        waits = (settings.host_shutdown_wait_seconds, settings.shutdown_wait_seconds)
        return next((it for it in waits if it is not None), HOST_SHUTDOWN_WAIT_SECONDS)
    if settings.shutdown_wait_seconds is not None:
        return settings.shutdown_wait_seconds
    return CONTAINER_SHUTDOWN_WAIT_SECONDS if is_main_process_of_container() else None


async def end_runs(
    seconds: int,
    execution: Execution,
    replica: ReplicatedState,
    clock: Clock,
    *,
    uncopied: Callable[[Sequence[LogKey]], Awaitable[Sequence[LogKey]]] | None = None,
) -> None:
    """Bring this node's runs to an end, and return when the node may exit.

    `uncopied` returns those of the logs that only this node stores. A worker stores none.
    """
    agent = execution.agent
    wait_until = clock.monotonic() + seconds
    keys = set(execution.runner.active_attempts())

    def has_runs(until: float) -> bool:
        keys.update(execution.runner.active_attempts())
        return agent.unfinished() > 0 and clock.monotonic() < until

    execution.stop_taking_runs()
    log.info("shutting down: waiting up to %d s for %d active runs", seconds, agent.unfinished())
    await clock.sleep(NOTICE_SECONDS)
    with suppress(CronCordError, TimeoutError):  # without a leader, no run is on its way here
        await asyncio.wait_for(replica.barrier(), NOTICE_SECONDS / 2)
    await asyncio.sleep(0)  # lets the agent see the runs that the barrier has brought
    while has_runs(wait_until):
        await clock.sleep(_LOOK_SECONDS)
    if left := agent.unfinished():
        log.warning("terminating %d runs that are still active after %d s", left, seconds)
    killed_by = clock.monotonic() + KILL_GRACE_SECONDS_MAX
    while has_runs(killed_by):
        agent.terminate(KILL_GRACE_SECONDS_MAX)
        await clock.sleep(_LOOK_SECONDS)
    try:
        async with asyncio.timeout(DELIVERY_SECONDS):
            while agent.unreported() or (uncopied and await uncopied(_with_artifacts(keys))):
                await clock.sleep(_LOOK_SECONDS)
    except TimeoutError:
        log.warning(
            "could not deliver all results and logs to the cluster; the node delivers them when it "
            "starts again with the same data directory"
        )


def _with_artifacts(keys: set[LogKey]) -> list[LogKey]:
    return [it for key in sorted(keys) for it in (key, key.files)]
