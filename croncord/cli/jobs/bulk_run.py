"""`croncord job run` for several jobs, or as a dry run."""

import argparse
from collections.abc import Sequence
from functools import partial

from croncord.cli.jobs.bulk import Item, run_bulk
from croncord.cli.jobs.selection import listed_jobs, selected_jobs
from croncord.cli.progress import Steps
from croncord.cli.runs.start import start
from croncord.cli.runs.workflows import wait_for_workflow
from croncord.client.http import Transport
from croncord.client.waiting import wait_for_all_nodes
from croncord.domain.jobs.dependency_order import upstream_first
from croncord.errors import ConfigError
from croncord.operations import Json
from croncord.operations import jobs as ops


async def run_jobs(client: Transport, args: argparse.Namespace, request: Json) -> int:
    """Start all selected jobs, and then wait for them if the options say so."""
    jobs = await selected_jobs(client, args)
    if args.follow:
        raise ConfigError(
            "--follow works only with one job name and without --dry-run",
            hint="Use --wait, and then `croncord run logs JOB`.",
        )
    items = [
        Item(job, detail="runs although it is paused" if job["paused"] else "") for job in jobs
    ]
    for item in items:
        if item.job.get("heartbeat"):
            item.result = "skipped"
            item.detail = "a heartbeat job runs outside CronCord"
    workflows = set() if args.no_dependents else await _leave_downstream_jobs(client, items)
    if args.wait_workflow:
        workflows = {item.name for item in items}

    async def perform(item: Item) -> str:
        job = item.job["id"]
        run = (await start(client, ops.RUN_JOB, ops.JobStart(job=job), request, job=job)).value
        item.run, item.detail = run.id, run.node_warning or item.detail
        if run.approval and not run.approval.by:
            item.detail = "waiting for approval"
        elif run.wait and run.wait.is_waiting:
            item.detail = run.wait.summary
        elif run.is_later:
            item.detail = f"starts at {run.nominal_time}"
        return "requested"

    wait = partial(_wait, client, items, workflows) if args.wait or args.wait_workflow else None
    return await run_bulk(args, items, perform, confirm="on a terminal", afterward=wait)


async def _leave_downstream_jobs(client: Transport, items: Sequence[Item]) -> set[str]:
    """Leave jobs to their selected upstream jobs, so that none runs twice. Return the latter.

    With `--no-dependents`, every selected job is started instead.
    """
    steps = [item for item in items if item.job["after"]]
    if not steps:
        return set()
    after = {job["name"]: [it["job"] for it in job["after"]] for job in await listed_jobs(client)}
    selected = {item.name for item in items if item.result == "planned"}
    found: set[str] = set()
    for item in steps:
        *upstream, _ = upstream_first([item.name], lambda name: after.get(name, ()))
        if earlier := [name for name in upstream if name in selected]:
            item.result = "downstream"
            item.detail = f"left to the workflow of {earlier[0]}"
            found.update(earlier)
    return found


async def _wait(client: Transport, items: Sequence[Item], workflows: set[str]) -> None:
    """Wait for each run, and for the whole workflow of the jobs in `workflows`."""
    started = {item.run: item for item in items if item.run}
    with Steps("waiting for", len(started)) as progress:
        for run, item in started.items():
            progress.step(item.name)
            if item.name in workflows:
                flow = (await wait_for_workflow(client, run, note_steps=False)).value
                item.result = flow.outcome
                item.detail = f"workflow: {flow.summary}"
            else:
                outcome = (await wait_for_all_nodes(client, run)).value.outcome
                item.result = outcome.state
                item.run = outcome.run
                item.detail = (
                    outcome.summary if outcome.summary != outcome.state.replace("_", " ") else ""
                )
            item.exit_code = int(item.result != "succeeded")
