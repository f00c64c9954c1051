"""Waiting for all steps of a workflow, with progress on standard error."""

from contextlib import aclosing
from typing import Any

from croncord.cli import format as fmt
from croncord.cli.output import note
from croncord.cli.runs.wait import watch
from croncord.client.http import Client
from croncord.client.wire import path_of


async def wait_for_workflow(client: Client, run_id: str) -> dict[str, Any]:
    """Return the workflow of a run once it has finished. Print each step whose state changes."""
    before: dict[str, str] | None = None
    async with aclosing(watch(client, path_of("flows", run_id))) as flows:
        async for flow in flows:
            is_running = flow["state"] == "running"
            if is_running or before is not None:
                before = _note_changes(flow, before or {})
            if not is_running:
                return flow if "outcome" in flow else flow | _outcome_of_older_server(flow)
    raise AssertionError("watch never ends")


def _note_changes(flow: dict[str, Any], before: dict[str, str]) -> dict[str, str]:
    for step in flow["parts"]:
        if step["state"] != before.get(step["job_id"], "waiting"):
            note(f"{fmt.cell(step['job'])}: {step['state'].replace('_', ' ')}")
    return {step["job_id"]: step["state"] for step in flow["parts"]}


def _outcome_of_older_server(flow: dict[str, Any]) -> dict[str, str]:
    """Derive the outcome: before 0.4, `succeeded` means only that no step failed."""
    unneeded: set[str] = set()
    for step in flow["parts"]:
        follows_unneeded = not step["runs"] and step["after"] and unneeded.issuperset(step["after"])
        if step["text"].startswith("only runs if") or follows_unneeded:
            unneeded.add(step["job"])
    needed = [step for step in flow["parts"] if step["job"] not in unneeded]
    done = sum(step["state"] == "succeeded" for step in needed)
    outcome = "succeeded" if done == len(needed) else "incomplete"
    if flow["state"] == "failed" and outcome != "succeeded":
        outcome = "failed"
    return {
        "outcome": outcome,
        "summary": f"{done} of {fmt.plural(len(needed), 'step')} succeeded",
    }
