"""`croncord import systemd`: import timers as jobs."""

import argparse
import socket
from collections.abc import Sequence
from typing import Any, Final

from croncord.cli import format as fmt
from croncord.cli.calling import connected
from croncord.cli.output import echo, note, print_json
from croncord.cli.parser import Verbs, add_verb
from croncord.client.http import Transport
from croncord.clock import SystemClock
from croncord.domain.fields import write_fields
from croncord.errors import ConfigError, CronCordError
from croncord.features.imports import cli_steps as steps
from croncord.features.imports.cli_checks import (
    check_nodes,
    current_jobs,
    note_not_compared,
    print_cannot_run,
    source_node,
)
from croncord.features.imports.cli_plan import ImportPlan, exit_code
from croncord.features.imports.crontab.host_files import machine_zone
from croncord.features.imports.crontab.origin import ImportOrigin
from croncord.features.imports.crontab.sync import Jobs
from croncord.features.imports.imported_jobs import ImportedJob, next_runs
from croncord.features.imports.systemd.conversion import Options
from croncord.features.imports.systemd.host import Host, host_specifiers
from croncord.features.imports.systemd.sync import by_timer, plan_timers, source_of, stop_commands
from croncord.schedule import zone_info
from croncord.text.parsing import parse_list

_DIFFERS: Final = (
    "Output goes to the run's logs, not to the journal. The times above exclude random delays."
)


def add_systemd(verbs: Verbs[Any]) -> None:
    verb = add_verb(
        verbs,
        "systemd",
        _import,
        "create a job for each systemd timer; import again later to apply changes to the units",
        example="croncord import systemd --all --dry-run\n"
        "croncord import systemd logrotate.timer --without sandboxing --paused\n"
        "ssh web2 systemctl cat backup.timer backup.service | croncord import systemd - --node web2",
    )
    verb.add_argument(
        "units",
        nargs="*",
        metavar="UNIT",
        help="name of a timer, path of a timer file or a directory, or a file with the output of "
        "`systemctl cat` (- for standard input)",
    )
    verb.add_argument("--all", action="store_true", help="import all system timers on this host")
    verb.add_argument(
        "--without",
        action="append",
        default=[],
        metavar="DIRECTIVE,…",
        help="import the units without these directives; `sandboxing` names all of that kind, and "
        "`conditions` those that the job cannot test; repeatable",
    )
    verb.add_argument(
        "--user", default="", metavar="NAME", help="read the files as user units of this user"
    )
    steps.add_host_options(verb, "timers")
    steps.add_options(verb)


def _import(args: argparse.Namespace) -> int:
    if bool(args.units) == args.all:
        raise ConfigError(
            "specify either timers or --all", hint="`systemctl list-timers --all` lists the timers."
        )
    if args.all and args.user:
        raise ConfigError(
            "--all imports only system timers",
            hint=f"Specify the directory of the user units: ~{args.user}/.config/systemd/user",
        )
    zone = args.tz or machine_zone()
    zone_info(zone)
    if not args.tz:
        note(f"note: schedules use {zone}, the time zone of this host")
    return connected(lambda client, _: _sync(client, zone, args))(args)


async def _sync(client: Transport, zone: str, args: argparse.Namespace) -> int:
    try:
        current = await current_jobs(client)
    except CronCordError as error:
        if not args.dry_run:
            raise
        note_not_compared(error)
        items = _plan(args, zone, args.node or socket.gethostname(), {})
        status = exit_code(items)
    else:
        node = await source_node(client, args.node)
        if not node and not args.any_node:
            note("note: the jobs run on any node, because this host is not a node (see --node)")
        items = _plan(args, zone, node, current)
        await check_nodes(client, items)
        plan = await ImportPlan.make(client, items)
        status = exit_code(items) if args.dry_run else await plan.apply()
    if args.json:
        print_json([_json(item) for item in items])
    else:
        steps.print_parsed_jobs(items, _DIFFERS)
        steps.print_outcome(items, done=not args.dry_run)
        echo(steps.summary(items, done=not args.dry_run))
        if not print_cannot_run(items) and not args.dry_run:
            _print_next_steps(items)
    return status


def _plan(args: argparse.Namespace, zone: str, node: str, current: Jobs) -> list[ImportedJob]:
    home = ImportOrigin(node or socket.gethostname(), args.prefix)
    known = by_timer(current.values(), source_of(home, args.user))
    timers = Host().all_timers(known) if args.all else list(Host().timers(args.units))
    options = Options(
        timezone=zone,
        node="" if args.any_node else node,
        user=args.user,
        without=parse_list(",".join(args.without)),
        specifiers=host_specifiers(args.user) if args.node in {"", socket.gethostname()} else {},
    )
    now = SystemClock().now()
    items = plan_timers(timers, options, home, current, known, paused=args.paused, now=now)
    for item in items:
        item.new = next_runs(item.spec, now, args.count) if item.spec else []
    return items


def _json(item: ImportedJob) -> dict[str, Any]:
    definition = write_fields(item.spec) if item.spec else None
    if definition and "script" in item.kept:
        del definition["script"]
    return steps.as_json(item) | {
        "definition": definition,
        "stop_command": next(iter(stop_commands([item])), None),
    }


def _print_next_steps(items: Sequence[ImportedJob]) -> None:
    if commands := stop_commands(items):
        echo("\nTo avoid duplicate runs, stop the timers on their host:")
        for command in commands:
            echo(f"  {fmt.printable(command)}")
    if any(item.waits and not item.refusal for item in items):
        echo("The jobs are paused. Once the timers are stopped, import again without --paused.")
    if commands:
        echo(
            "If their host is a node, `croncord discover adopt` can switch system timers over instead,"
        )
        echo("without losing a run. Find them with `croncord discover list`.")
