"""`croncord import`: import jobs from cron, systemd, Cronicle and Dkron."""

import argparse
import os
from collections.abc import Sequence
from copy import copy
from typing import Any

from croncord.cli.calling import connected
from croncord.cli.node_url import require_node_url
from croncord.cli.output import echo, note, print_json
from croncord.cli.parser import Nouns, Verbs, add_noun, add_verb
from croncord.client.http import Transport
from croncord.clock import SystemClock
from croncord.errors import CronCordError
from croncord.features.imports import cli_steps as steps
from croncord.features.imports.cli_checks import (
    check_nodes,
    current_jobs,
    print_cannot_run,
)
from croncord.features.imports.cli_plan import ImportPlan, exit_code
from croncord.features.imports.crontab.cli import add_cron
from croncord.features.imports.imported_jobs import ImportedJob, compare, read_found
from croncord.features.imports.sources import Reader, read_cronicle, read_dkron
from croncord.features.imports.systemd.cli import add_systemd
from croncord.schedule import zone_info
from croncord.text.files import name_of, read_bytes

_URL_HINT = "The import reads only the exported file. It does not call the old scheduler."


def add_parser(nouns: Nouns[Any]) -> None:
    verbs = add_noun(
        nouns, "import", "migrate jobs from crontabs, systemd timers, Cronicle or Dkron"
    )
    add_cron(verbs)
    add_systemd(verbs)
    _add(
        verbs,
        "cronicle",
        read_cronicle,
        "create jobs from the events in a Cronicle export",
        differs="A script with no working directory starts in its user's home directory, not in /opt/cronicle. "
        "Scripts do not receive the job's JSON on standard input.",
        example="control.sh export > cronicle.txt\ncroncord import cronicle cronicle.txt --dry-run\n"
        "croncord import cronicle cronicle.txt --tz Europe/Berlin --paused",
    )
    _add(
        verbs,
        "dkron",
        read_dkron,
        "create jobs from a Dkron JSON export",
        differs="A command with no working directory starts in its user's home directory, "
        "not in Dkron's working directory.",
        example="curl http://dkron:8080/v1/jobs > jobs.json\ncroncord import dkron jobs.json --dry-run\n"
        "croncord import dkron jobs.json --paused",
    )


def _add(
    verbs: Verbs[Any], name: str, reader: Reader, about: str, *, differs: str, example: str
) -> None:
    verb = add_verb(
        verbs,
        name,
        lambda args: _import(args, reader, differs),
        about,
        example=example,
    )
    verb.add_argument("file", metavar="FILE", help="export file, or - for standard input")
    verb.add_argument(
        "--tz",
        default="UTC",
        metavar="ZONE",
        help="time zone of the old scheduler's servers, used for jobs that do not specify a time zone; default: UTC",
    )
    steps.add_options(verb)


def _import(args: argparse.Namespace, reader: Reader, differs: str) -> int:
    zone_info(args.tz)
    found = reader(read_bytes(args.file), name=name_of(args.file), timezone=args.tz)
    now = SystemClock().now()
    items = read_found(found, prefix=args.prefix, paused=args.paused, now=now, count=args.count)
    if args.dry_run:
        if args.url or os.environ.get("CRONCORD_URL"):
            connected(lambda client, _: _check(client, args, items))(args)
        else:
            note("note: to also check the jobs against a cluster, pass --url or set CRONCORD_URL")
        if args.json:
            print_json([steps.as_json(item) for item in items])
        else:
            steps.print_parsed_jobs(items, differs)
            steps.print_outcome([item for item in items if item.spec])
            echo(steps.summary(items))
            print_cannot_run(items)
        return exit_code(items)
    return connected(lambda client, _: _create(client, args, items, differs))(args)


async def _create(
    client: Transport, args: argparse.Namespace, items: list[ImportedJob], differs: str
) -> int:
    await require_node_url(client, args, _URL_HINT)
    waiting = [item for item in items if item.waits]
    await _compare(client, items)
    await check_nodes(client, items)
    plan = await ImportPlan.make(client, items)
    if not args.json:
        steps.print_parsed_jobs(items, differs)
    status = await plan.apply()
    if args.json:
        print_json([steps.as_json(item) for item in items])
    else:
        steps.print_outcome(items)
        echo(steps.summary(items))
        if not print_cannot_run(items) and any(not item.refusal for item in waiting):
            echo(
                "The jobs are paused, and the old scheduler is still active. Stop it, then import again "
                "without --paused."
            )
    return status


async def _compare(client: Transport, items: Sequence[ImportedJob]) -> None:
    """Record the planned change in each item."""
    compare(items, await current_jobs(client))


async def _check(client: Transport, args: argparse.Namespace, items: Sequence[ImportedJob]) -> None:
    """Record the cluster's rejections and warnings in the items, without saving."""
    drafts = [copy(item) for item in items]
    try:
        await require_node_url(client, args, _URL_HINT)
        await _compare(client, drafts)
        await check_nodes(client, drafts)
        await ImportPlan.make(client, drafts)
    except CronCordError as error:
        note(f"note: the jobs were not checked against the cluster: {error.message}")
    for item, draft in zip(items, drafts, strict=True):
        item.refusal = draft.refusal
        item.remarks = draft.remarks
        item.cannot_run = draft.cannot_run
