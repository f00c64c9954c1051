"""Waiting for a run to finish, on one node or on all, through node restarts and elections."""

import asyncio
from collections.abc import AsyncGenerator
from contextlib import aclosing

from croncord.client.http import Transport
from croncord.client.typed import I, Reply, T
from croncord.domain.runs.lifecycle import OPEN_STATES, RunState
from croncord.operations import Operation
from croncord.operations.runs import (
    GET_RUN,
    RunQuery,
    RunView,
    RunWithOutcome,
)

OUTAGE_SECONDS = 60
"""How long to keep waiting while no node responds."""
_KNOWN_STATES = frozenset(RunState)
_DECISION_SECONDS = (0.01, 0.04, 0.2)
_FIRST_CHECK_SECONDS = 0.75
_FIRST_PAUSE_SECONDS = 0.2
_LONGEST_PAUSE_SECONDS = 2.0


async def watch(
    client: Transport, operation: Operation[I, T], given: I
) -> AsyncGenerator[Reply[T], None]:
    """Poll an operation forever, at growing intervals."""
    pause = _FIRST_PAUSE_SECONDS
    while True:
        yield await client.call(operation, given, retry_unreachable_seconds=OUTAGE_SECONDS)
        client.avoid_stale_node()
        await asyncio.sleep(pause)
        pause = min(pause * 1.5, _LONGEST_PAUSE_SECONDS)


def _has_ended(run: RunView) -> bool:
    """Whether the run is in a final state. For the state of a newer release, its end time decides."""
    return run.state not in OPEN_STATES if run.state in _KNOWN_STATES else bool(run.finished_at)


async def wait_until_ended(client: Transport, run_id: str) -> Reply[RunWithOutcome]:
    """Return the run once it is in a final state."""
    async with aclosing(watch(client, GET_RUN, RunQuery(run=run_id))) as replies:
        async for reply in replies:
            if _has_ended(reply.value):
                return reply
    raise AssertionError("watch never ends")


async def with_wait_begun(client: Transport, run: RunView) -> RunView:
    """Return a new run after the leader has had time to check its `wait_for` conditions."""
    if not (run.wait and run.wait.is_waiting):
        return run
    await asyncio.sleep(_FIRST_CHECK_SECONDS)
    query = RunQuery(run=run.id)
    return (await client.call(GET_RUN, query, retry_unreachable_seconds=OUTAGE_SECONDS)).value


async def with_start_decided(client: Transport, run: RunView) -> RunView:
    """Return a new run after the leader has had time to start or skip it."""
    for seconds in _DECISION_SECONDS:
        if run.state == RunState.PENDING:
            await asyncio.sleep(seconds)
            run = (await client.call(GET_RUN, RunQuery(run=run.id))).value
    return run


async def wait_for_all_nodes(client: Transport, run_id: str) -> Reply[RunWithOutcome]:
    """Wait until the job has finished on all nodes; return the run with the worst result.

    Its `outcome` lists the runs of all nodes.
    """
    async with aclosing(watch(client, GET_RUN, RunQuery(run=run_id))) as replies:
        async for reply in replies:
            if not _has_ended(reply.value):
                continue
            outcome = reply.value.outcome
            if outcome.state in OPEN_STATES:
                continue
            is_worst = outcome.run == run_id
            worst = reply if is_worst else await wait_until_ended(client, outcome.run)
            if worst.value.outcome.state != outcome.state:
                continue  # it changed between the two requests
            return Reply(worst.json | {"outcome": reply.json["outcome"]}, RunWithOutcome)
    raise AssertionError("watch never ends")


async def wait_for_attempt_after(client: Transport, run_id: str, attempt: int) -> int | None:
    """Wait for the next attempt and return its number; None if the run finishes without one."""
    async with aclosing(watch(client, GET_RUN, RunQuery(run=run_id))) as replies:
        async for reply in replies:
            if reply.value.attempt > attempt:
                return attempt + 1
            if _has_ended(reply.value):
                return None
    raise AssertionError("watch never ends")
