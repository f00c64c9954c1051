"""`croncord job pause` and `resume`, for one job or many."""

import argparse
from collections.abc import Sequence
from typing import Any

from croncord.cli import format as fmt
from croncord.cli.calling import connected
from croncord.cli.jobs.bulk import Item, add_bulk_options, is_bulk, run_bulk
from croncord.cli.jobs.checks import warnings_of
from croncord.cli.jobs.printing import print_saved
from croncord.cli.jobs.selection import Job, selected_jobs
from croncord.cli.output import echo
from croncord.cli.parser import Verbs, add_verb
from croncord.client.http import Transport
from croncord.errors import Conflict, CronCordError
from croncord.operations import jobs as ops
from croncord.operations.job_plans import RUNS_TWICE


def add_verbs(verbs: Verbs[Any]) -> None:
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
        if not pauses and not args.yes and (risk := await _double_run(client, args.jobs[0])):
            raise Conflict(risk, hint="To resume the job anyway, add --yes.")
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
    items = [
        Item(job) if _needs_request(job, pauses=pauses) else Item(job, "unchanged") for job in jobs
    ]
    resumed = [] if pauses else [it.job["id"] for it in items if it.result == "planned"]
    risks = await _double_runs(client, resumed)
    for item in items:
        if active := item.job["running"]:
            item.detail = f"has {fmt.plural(active, 'running or held run')}"
        if risk := risks.get(item.job["id"], ""):
            item.result, item.detail = "unchanged", risk
    return await run_bulk(args, items, perform, confirm="never")


async def _double_runs(client: Transport, jobs: Sequence[str]) -> dict[str, str]:
    """Return the result of `_double_run` for each job, with one request if possible."""
    if not jobs:
        return {}
    check = ops.ChangesCheck(body=ops.JobChanges(unchanged=tuple(jobs)))
    try:
        report = (await client.call(ops.CHECK_JOBS, check)).value
    except CronCordError:  # an older node, or one that is busy with other checks
        return {job: await _double_run(client, job) for job in jobs}
    return {it.job: _double_run_in(it.warnings) for it in report.items}


async def _double_run(client: Transport, job: str) -> str:
    """Return the warning for a job whose entry was released to cron or systemd."""
    return _double_run_in(await warnings_of(client, job))


def _double_run_in(warnings: Sequence[str]) -> str:
    return next((it for it in warnings if it.startswith(RUNS_TWICE)), "")


def _needs_request(job: Job, *, pauses: bool) -> bool:
    # A source may have paused the job, and would end that pause with its next commit.
    return bool(job["paused"] != pauses or (pauses and job.get("managed_by")))
