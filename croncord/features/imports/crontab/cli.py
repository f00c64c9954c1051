"""`croncord import cron`: import crontabs as jobs and keep the jobs in sync."""

import argparse
import socket
from collections.abc import Iterable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

from croncord.cli import format as fmt
from croncord.cli.calling import connected
from croncord.cli.jobs.local_plan import with_script_diff
from croncord.cli.jobs.plan_output import print_item
from croncord.cli.output import ask, can_ask, echo, note, print_json
from croncord.cli.parser import Verbs, add_verb
from croncord.client.http import Transport
from croncord.clock import SystemClock
from croncord.errors import ConfigError, Conflict, CronCordError, Forbidden
from croncord.features.imports.cli_checks import (
    check_nodes,
    current_jobs,
    note_not_compared,
    print_cannot_run,
    source_node,
)
from croncord.features.imports.cli_plan import ImportPlan, exit_code
from croncord.features.imports.cli_steps import add_host_options
from croncord.features.imports.crontab import CRONS, Entry, report
from croncord.features.imports.crontab.conversion import ImportedLine, read_lines
from croncord.features.imports.crontab.host_files import (
    SYSTEM_FILES,
    Found,
    all_crontab_locations,
    doubts_about,
    find_crontabs,
    machine_zone,
)
from croncord.features.imports.crontab.origin import Crontab, ImportOrigin
from croncord.features.imports.crontab.pam.host import HostPam
from croncord.features.imports.crontab.sync import Stale, compare
from croncord.jobfiles.plan import JobChange
from croncord.schedule import zone_info
from croncord.text.files import STANDARD_INPUT

_NOT_A_NODE: Final = "run on any node, because this host is not a node (see --node)"


def add_cron(verbs: Verbs[Any]) -> None:
    verb = add_verb(
        verbs,
        "cron",
        _import,
        "create a job for each crontab line; import again later to apply changes to the crontabs",
        example=(
            "croncord import cron --all --dry-run\n"
            "croncord import cron /etc/cron.d --tz Europe/Berlin --paused\n"
            "crontab -l | croncord import cron - --user ada"
        ),
    )
    verb.add_argument(
        "files",
        nargs="*",
        metavar="FILE|DIR",
        help="crontab file, directory of crontabs (imports the files that cron would read), or - for standard input",
    )
    verb.add_argument(
        "--all",
        action="store_true",
        help="import all crontabs on this host: the system crontabs and those of all users",
    )
    verb.add_argument(
        "--system",
        action="store_true",
        help="read the files as system crontabs, which have a user column; "
        f"default files: {' and '.join(SYSTEM_FILES)}",
    )
    verb.add_argument(
        "--user",
        default="",
        metavar="NAME",
        help="user who owns the crontab; its jobs run as this user",
    )
    add_host_options(verb, "crontabs")
    verb.add_argument(
        "--cron",
        choices=CRONS,
        help="cron implementation that the crontabs were written for; default: auto-detect",
    )
    verb.add_argument(
        "--prefix", default="", metavar="TEXT", help="prefix for the names of new jobs"
    )
    verb.add_argument(
        "--paused",
        action="store_true",
        help="import the jobs paused; after you stop cron, import again without this option",
    )
    verb.add_argument(
        "--dry-run", action="store_true", help="preview the import without changing anything"
    )
    verb.add_argument(
        "--yes",
        action="store_true",
        help="delete jobs whose crontab lines were removed, without asking",
    )


def _import(args: argparse.Namespace) -> int:
    files = [*args.files, *(all_crontab_locations() if args.all else ())]
    files = files or list(SYSTEM_FILES if args.system else ())
    if not files:
        raise ConfigError(
            "no crontab specified",
            hint="Specify a FILE, or use --all for all crontabs on this host.",
        )
    for file in files:
        if file != STANDARD_INPUT and not Path(file).exists():
            raise ConfigError(f"{file} does not exist")
    zone = args.tz or machine_zone()
    zone_info(zone)
    cron = CRONS[args.cron] if args.cron else None
    found = find_crontabs(files, system=args.system, user=args.user, cron=cron)
    for path in found.ignored:
        note(f"note: skipped {fmt.printable(path)}: cron ignores this file because of its name")
    if not args.tz:
        note(f"note: schedules use {zone}, the time zone of this host")
    return connected(lambda client, _: _sync(client, found, zone, args))(args)


async def _sync(client: Transport, found: Found, zone: str, args: argparse.Namespace) -> int:
    """Plan the import, print it, and apply it. A dry run also works without a cluster."""
    stale: list[Stale] = []
    try:
        here = await source_node(client, args.node)
        items = _read(found, zone, args, here)
        current = await current_jobs(client)
        home = _home(args, here)
        # This also records the planned change in each of the items.
        stale = compare(found.crontabs, items, home, current, found.folders)
        await check_nodes(client, items)
        plan = await ImportPlan.make(client, items, _deletable(stale))
        where = f"run on {here}" if here else _NOT_A_NODE
    except CronCordError as error:
        if not args.dry_run:
            raise
        note_not_compared(error)
        items = _read(found, zone, args, args.node or socket.gethostname())
        where = "run on their original host if it is a node"
    if not args.json:
        report.print_parsed_lines(items, "run on any node" if args.any_node else where)
        await _print_updates(client, items)
    if args.dry_run:
        _print_result(items, stale, args, removed=False)
        return exit_code(items)
    return await _apply(plan, items, stale, args)


async def _apply(
    plan: ImportPlan,
    items: Sequence[ImportedLine],
    stale: Sequence[Stale],
    args: argparse.Namespace,
) -> int:
    """Save the jobs, delete stale ones if the user agrees, and return the exit code."""
    gone = _deletable(stale)
    removes = bool(gone) and (args.yes or _confirm_removal(gone))
    status = await plan.apply(deletes=removes)
    if removes and any(job.name in plan.refused for job in gone):
        messages = {name: it.message for name, it in plan.refused.items()}
        stale = [replace(job, refusal=messages.get(job.name, "")) for job in stale]
        if status != Forbidden.exit_code:
            status = Conflict.exit_code
    _print_result(items, stale, args, removed=removes)
    return status


def _deletable(stale: Iterable[Stale]) -> list[Stale]:
    return [job for job in stale if not job.doubt]


async def _print_updates(client: Transport, items: Iterable[ImportedLine]) -> None:
    """Print what changes in each existing job, as `job apply` does."""
    for item in items:
        if item.change == "update":
            change = JobChange(
                "update", item.name, item.spec, item.version, tuple(item.differences)
            )
            print_item(await with_script_diff(client, change), brief=True)


def _read(found: Found, zone: str, args: argparse.Namespace, here: str) -> list[ImportedLine]:
    """Parse the crontabs. `here` is their source node, if any."""

    def doubts(entry: Entry, crontab: Crontab) -> Iterable[str]:
        if args.node and not crontab.is_installed:
            return ()  # this host's users and programs say nothing about another node's file
        return doubts_about(entry, crontab)

    return read_lines(
        found.crontabs,
        home=_home(args, here),
        timezone=zone,
        node=here,
        is_bound=not args.any_node,
        paused=args.paused,
        doubts_about=doubts,
        pam_of=HostPam(SystemClock().now().date()).settings,
    )


def _home(args: argparse.Namespace, here: str) -> ImportOrigin:
    return ImportOrigin(here or socket.gethostname(), args.prefix)


def _confirm_removal(gone: Sequence[Stale]) -> bool:
    names = ", ".join(fmt.cell(job.name) for job in gone)
    return can_ask() and ask(
        f"The crontab lines of these jobs were removed: {names}. Delete the jobs?"
    )


def _print_result(
    items: Sequence[ImportedLine],
    stale: Sequence[Stale],
    args: argparse.Namespace,
    *,
    removed: bool,
) -> None:
    if args.json:
        jobs = [report.stale_as_json(job, removed=removed) for job in stale]
        print_json([*map(report.as_json, items), *jobs])
        return
    if not args.dry_run:
        report.print_outcome(items)
    report.print_stale(stale, removed=removed)
    echo(report.summary(items, done=not args.dry_run))
    if not print_cannot_run(items) and not args.dry_run:
        report.print_next_steps(items)
