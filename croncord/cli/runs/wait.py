"""Waiting for a run to finish, on one node or on all, through node restarts and elections."""

import asyncio
from collections.abc import AsyncGenerator
from contextlib import aclosing
from datetime import datetime, timedelta
from typing import Any

from croncord.client.http import Client
from croncord.client.wire import path_of
from croncord.domain.jobs.schedule_preview import iso_utc
from croncord.domain.runs.lifecycle import OPEN_STATES, RunState
from croncord.domain.runs.outcome import describe_states, worst_state

OUTAGE_SECONDS = 60
"""How long to keep waiting while no node responds."""
_FIRST_PAUSE_SECONDS = 0.2
_LONGEST_PAUSE_SECONDS = 2.0


async def watch(client: Client, path: str) -> AsyncGenerator[dict[str, Any], None]:
    """Poll the resource at `path` forever, at growing intervals."""
    pause = _FIRST_PAUSE_SECONDS
    while True:
        yield await client.get(path, retry_unreachable_seconds=OUTAGE_SECONDS)
        await asyncio.sleep(pause)
        pause = min(pause * 1.5, _LONGEST_PAUSE_SECONDS)


async def wait_until_ended(client: Client, run_id: str) -> dict[str, Any]:
    """Return the run once it is in a final state."""
    async with aclosing(watch(client, path_of("runs", run_id))) as states:
        async for run in states:
            if has_ended(run):
                return run
    raise AssertionError("watch never ends")


async def wait_for_all_nodes(client: Client, run_id: str) -> dict[str, Any]:
    """Wait until the job has finished on all nodes; return the run with the worst result.

    Its `outcome` lists the runs of all nodes.
    """
    async with aclosing(watch(client, path_of("runs", run_id))) as states:
        async for run in states:
            if not has_ended(run):
                continue
            outcome = await outcome_of(client, run)
            if not has_ended(outcome):
                continue
            worst = (
                run if outcome["run"] == run_id else await wait_until_ended(client, outcome["run"])
            )
            return {**worst, "outcome": outcome}
    raise AssertionError("watch never ends")


async def outcome_of(client: Client, run: dict[str, Any]) -> dict[str, Any]:
    """Return the outcome of a run on all nodes. Servers before 0.4 do not report it."""
    if run.get("outcome"):
        return dict(run["outcome"])
    runs = [run]
    if run["shard_count"] > 1:
        until = iso_utc(datetime.fromisoformat(run["nominal_time"]) + timedelta(milliseconds=1))
        query = {"job": run["job_id"], "since": run["nominal_time"], "until": until}
        listed = await client.items(path_of("runs"), query)
        runs = [it for it in listed if it["decided_at"] == run["decided_at"]] or runs
    states = [RunState(it["state"]) for it in runs]
    state = worst_state(states)
    return {
        "state": state,
        "summary": describe_states(states),
        "run": runs[states.index(state)]["id"],
        "runs": [
            {"id": it["id"], "node": it["node"] or it["target"], "state": it["state"]}
            for it in runs
        ],
    }


async def wait_for_attempt_after(client: Client, run_id: str, attempt: int) -> int | None:
    """Wait for the next attempt and return its number; None if the run finishes without one."""
    async with aclosing(watch(client, path_of("runs", run_id))) as states:
        async for run in states:
            if run["attempt"] > attempt:
                return attempt + 1
            if has_ended(run):
                return None
    raise AssertionError("watch never ends")


def has_ended(run: dict[str, Any]) -> bool:
    """Whether the run is in a final state."""
    return run["state"] not in {state.value for state in OPEN_STATES}


def succeeded(run: dict[str, Any]) -> bool:
    return bool(run["state"] == RunState.SUCCEEDED)
