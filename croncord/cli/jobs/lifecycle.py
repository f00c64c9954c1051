"""`croncord job pause`, `resume` and `delete`, for one job or many."""

import argparse
from typing import Any

from croncord.cli import format as fmt
from croncord.cli.calling import connected, print_done
from croncord.cli.jobs.bulk import Item, add_bulk_options, is_bulk, run_bulk, take_verdicts
from croncord.cli.jobs.checks import check_changes
from croncord.cli.jobs.edit import print_saved
from croncord.cli.jobs.managed import add_override_option
from croncord.cli.jobs.selection import selected_jobs
from croncord.cli.output import echo
from croncord.cli.parser import Verbs, add_verb
from croncord.client.http import Transport
from croncord.jobfiles.plan import JobChange, in_saving_order
from croncord.operations import jobs as ops


def add_verbs(verbs: Verbs[Any]) -> None:
    delete = add_verb(
        verbs,
        "delete",
        connected(delete_jobs),
        "delete jobs; their run history is retained",
        example="croncord job delete backup --kill\ncroncord job delete --with-tag old --dry-run",
    )
    add_bulk_options(delete)
    add_override_option(delete)
    delete.add_argument("--kill", action="store_true", help="also kill the jobs' active runs")
    for name, about in (
        ("pause", "pending runs are held and due times skipped until you resume them"),
        ("resume", "held runs continue, and they run on their schedules again"),
    ):
        example = f"croncord job {name} backup report\ncroncord job {name} --with-tag billing"
        add_bulk_options(
            add_verb(
                verbs, name, connected(pause_or_resume), f"{name} jobs: {about}", example=example
            )
        )


async def pause_or_resume(client: Transport, args: argparse.Namespace) -> int:
    pauses = args.verb == "pause"
    operation, done = (ops.PAUSE_JOB, "paused") if pauses else (ops.RESUME_JOB, "resumed")
    if not is_bulk(args):
        reply = await client.call(operation, ops.JobRef(job=args.jobs[0]))
        await print_saved(client, reply, done.capitalize(), as_json=args.json)
        if reply.value.running and not pauses and not args.json:
            echo(
                f"It has {fmt.plural(reply.value.running, 'active run')}, including any that the pause held."
            )
        return 0

    async def perform(item: Item) -> str:
        await client.call(operation, ops.JobRef(job=item.job["id"]))
        return done

    jobs = await selected_jobs(client, args)
    items = [Item(job, "unchanged") if job["paused"] == pauses else Item(job) for job in jobs]
    for item in items:
        if active := item.job["running"]:
            item.detail = f"has {fmt.plural(active, 'running or held run')}"
    return await run_bulk(args, items, perform, confirm="never")


async def delete_jobs(client: Transport, args: argparse.Namespace) -> int:
    """Delete the selected jobs, downstream jobs first."""
    if not is_bulk(args):
        name = args.jobs[0]
        await client.call(
            ops.DELETE_JOB, ops.JobDeletion(job=name, kill=args.kill, override=args.override)
        )
        print_done(args, f"Deleted {fmt.cell(name)}.", job=name, state="deleted")
        return 0

    async def perform(item: Item) -> str:
        deletion = ops.JobDeletion(job=item.job["id"], kill=args.kill, override=args.override)
        await client.call(ops.DELETE_JOB, deletion, if_match=item.job["version"])
        return "deleted"

    jobs = {job["name"]: job for job in await selected_jobs(client, args)}
    ordered = in_saving_order([JobChange("delete", name) for name in reversed(jobs)], jobs)
    items = [Item(jobs[change.name]) for change in ordered]
    for item in items:
        if active := item.job["running"]:
            item.detail = f"{'kills' if args.kill else 'has'} {fmt.plural(active, 'active run')}"
    names = [item.name for item in items]
    take_verdicts(items, await check_changes(client, (), delete=names, override=args.override))
    return await run_bulk(args, items, perform, confirm="always")
