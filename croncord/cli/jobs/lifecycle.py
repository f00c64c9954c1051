"""`croncord job pause`, `resume`, `mute` and `unmute`, for one job or many, and `job reclaim`."""

import argparse
import shlex
from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Any

from croncord.cli import format as fmt
from croncord.cli.calling import connected, note_unconfirmed, print_reply
from croncord.cli.jobs.bulk import Item, add_bulk_options, is_bulk, run_bulk
from croncord.cli.jobs.checks import warnings_of
from croncord.cli.jobs.printing import print_saved
from croncord.cli.jobs.selection import Job, selected_jobs
from croncord.cli.output import ask, can_ask, echo, note
from croncord.cli.parser import Verbs, add_alias, add_verb
from croncord.cli.quiet import add_quiet_options, quiet_body
from croncord.client.http import Transport
from croncord.errors import Conflict, CronCordError
from croncord.operations import STOP_THE_HOST, AnyOperation, QuietBody
from croncord.operations import jobs as ops
from croncord.operations.job_plans import RUNS_TWICE


def add_verbs(verbs: Verbs[Any]) -> None:
    for name, call, ending, about in (
        ("pause", pause, "resume", "pending runs are held and due times skipped"),
        ("resume", resume, "", "held runs continue, and they run on their schedules again"),
        ("mute", mute, "unmute", "they keep running, but send no notifications"),
        ("unmute", unmute, "", "they send notifications again"),
    ):
        example = f"croncord job {name} backup report\ncroncord job {name} --with-tag billing"
        if ending:
            example += " --for 2h --note 'Database upgrade'"
        verb = add_verb(verbs, name, connected(call), f"{name} jobs: {about}", example=example)
        add_bulk_options(verb)
        if ending:
            add_quiet_options(verb, ending, "the job's time zone")
    add_alias(verbs, "snooze", of="mute")
    about = "take an autonomous job back from nodes that are down; stop those hosts first"
    verb = add_verb(
        verbs, "reclaim", connected(reclaim), about, example="croncord job reclaim backup"
    )
    verb.add_argument("job", metavar="NAME", help="job name")
    verb.add_argument(
        "--node", action="append", metavar="NAME", help="only from this node; repeatable"
    )
    verb.add_argument("--yes", action="store_true", help="do not ask for confirmation")


async def reclaim(client: Transport, args: argparse.Namespace) -> int:
    if not args.yes:
        note(STOP_THE_HOST)
        if can_ask() and not ask(f"Reclaim {fmt.cell(args.job)}?"):
            note("Nothing was changed.")
            return 1
    request = ops.JobReclaim(job=args.job, node=tuple(args.node or ()))
    reply = await client.call(ops.RECLAIM_JOB, request)
    print_reply(args, reply, lambda it: echo(fmt.printable(it.text)))
    return 0


async def pause(client: Transport, args: argparse.Namespace) -> int:
    body = quiet_body(args)
    if not is_bulk(args):
        reply = await client.call(ops.PAUSE_JOB, ops.JobQuiet(job=args.jobs[0], body=body))
        await print_saved(client, reply, "Paused", as_json=args.json)
        return 0
    items = [_pause_item(job, body) for job in await selected_jobs(client, args)]
    status = await _for_each(client, args, items, ops.PAUSE_JOB, body=body)
    await note_unconfirmed(client, jobs={it.name for it in items})
    return status


def _pause_item(job: Job, body: QuietBody) -> Item:
    if not job["paused"] or job.get("paused_until"):
        return _item(job, is_needed=True)
    if body.has_end:  # the end of a maintenance must not resume a job that was off before it
        return Item(job, "unchanged", "stays paused without an end time")
    # A source may have paused the job, and would end that pause with its next commit.
    return _item(job, is_needed=bool(job.get("managed_by") or body.note))


def _item(job: Job, *, is_needed: bool) -> Item:
    detail = f"has {fmt.plural(job['running'], 'running or held run')}" if job["running"] else ""
    return Item(job, "planned" if is_needed else "unchanged", detail)


async def resume(client: Transport, args: argparse.Namespace) -> int:
    if not is_bulk(args):
        if not args.yes and (risk := await _double_run(client, args.jobs[0])):
            raise Conflict(risk, hint="To resume the job anyway, add --yes.")
        reply = await client.call(ops.RESUME_JOB, ops.JobRef(job=args.jobs[0]))
        await print_saved(client, reply, "Resumed", as_json=args.json)
        if reply.value.running and not args.json:
            echo(
                f"It has {fmt.plural(reply.value.running, 'active run')}, including any that the pause held."
            )
        return 0
    items = [_item(job, is_needed=job["paused"]) for job in await selected_jobs(client, args)]
    risks = await _double_runs(client, [it.job["id"] for it in items if it.result == "planned"])
    for item in items:
        if risk := risks.get(item.job["id"], ""):
            item.result = "unchanged"
            item.detail = risk
    return await _for_each(client, args, items, ops.RESUME_JOB)


async def mute(client: Transport, args: argparse.Namespace) -> int:
    body = quiet_body(args)
    if not is_bulk(args):
        reply = await client.call(ops.MUTE_JOB, ops.JobQuiet(job=args.jobs[0], body=body))
        print_reply(args, reply, _print_mute)
        return 0
    items = [_mute_item(job, body) for job in await selected_jobs(client, args)]
    return await _for_each(client, args, items, ops.MUTE_JOB, body=body)


async def unmute(client: Transport, args: argparse.Namespace) -> int:
    if not is_bulk(args):
        reply = await client.call(ops.UNMUTE_JOB, ops.JobRef(job=args.jobs[0]))
        print_reply(args, reply, _print_mute)
        return 0
    items = [_mute_item(job, None) for job in await selected_jobs(client, args)]
    return await _for_each(client, args, items, ops.UNMUTE_JOB)


def _mute_item(job: Job, body: QuietBody | None) -> Item:
    """Plan a mute or, without a body, an unmute."""
    current = job.get("mute")
    if job["notify"]["muted"]:
        return Item(job, "unchanged", "stays muted: its definition sets notify.muted")
    if body and body.has_end and current and not current["until"]:
        return Item(job, "unchanged", "stays muted without an end time")
    return Item(job, "planned" if body or current else "unchanged")


def _print_mute(job: ops.JobAnswer) -> None:
    name = fmt.cell(job.name)
    if job.mute is None:
        echo(f"Unmuted {name}.")
    elif job.mute.until:
        echo(f"Muted {name} until {fmt.absolute(job.mute.until, datetime.now(UTC))}.")
    else:
        echo(f"Muted {name} until you run `croncord job unmute {shlex.quote(job.name)}`.")


async def _for_each(
    client: Transport,
    args: argparse.Namespace,
    items: Sequence[Item],
    operation: AnyOperation,
    **fields: QuietBody,
) -> int:
    async def perform(item: Item) -> str:
        await client.call(operation, operation.input(job=item.job["id"], **fields))
        return f"{args.verb}d"

    return await run_bulk(args, items, perform, confirm="never")


async def _double_runs(client: Transport, jobs: Sequence[str]) -> dict[str, str]:
    """Return the result of `_double_run` for each job, with one request if possible."""
    if not jobs:
        return {}
    check = ops.ChangesCheck(body=ops.JobChanges(unchanged=tuple(jobs)))
    try:
        report = (await client.call(ops.CHECK_JOBS, check)).value
    except CronCordError:  # the node is busy with other checks
        return {job: await _double_run(client, job) for job in jobs}
    return {it.job: _double_run_in(it.warnings) for it in report.items}


async def _double_run(client: Transport, job: str) -> str:
    """Return the warning for a job whose entry was released to cron or systemd."""
    return _double_run_in(await warnings_of(client, job))


def _double_run_in(warnings: Sequence[str]) -> str:
    return next((it for it in warnings if it.startswith(RUNS_TWICE)), "")
