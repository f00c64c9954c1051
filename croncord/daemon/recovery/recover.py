"""`croncord cluster recover`: continue as the only voter after permanent loss of quorum.

This must never be automatic: writes that only the lost nodes stored may have been acknowledged to
clients.

The command reads the configuration file and the `CRONCORD_*` variables, as the node does.
"""

import argparse
import asyncio
import os
import sys
from collections.abc import Collection, Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any, Final

import aiohttp
import msgspec
from yarl import URL

from croncord.cli.output import echo
from croncord.cli.parser import Verbs
from croncord.config.loading import load_settings
from croncord.config.settings import Settings
from croncord.daemon.container.rejoin import add_rejoin
from croncord.daemon.data_dir import DataDir
from croncord.daemon.recovery.own_backup import copy_of_stopped_node, write_or_stop
from croncord.daemon.recovery.restore import add_restore
from croncord.daemon.recovery.restore_plan import rejoin_advice
from croncord.daemon.setup.cluster_init import add_init
from croncord.daemon.setup.ownership import checked_place_of
from croncord.daemon.setup.shrink import add_shrink
from croncord.daemon.setup.stopped_node import CONFIG_HELP, config_file, editing, unit_user
from croncord.errors import Conflict
from croncord.features.backups.files import BEFORE_RECOVER
from croncord.operations.nodes import return_command
from croncord.raft.membership import last_entry, last_state, stand_alone, voters_of
from croncord.state.cluster.worker_orders import members_of
from croncord.state.state import ClusterState
from croncord.text.format import plural

_EXAMPLE = """example:
  croncord cluster recover

The command first contacts the other nodes. If this node and the nodes that respond form a majority
of the voters, quorum is not lost and the command fails. Otherwise it backs up this node's copy of
the state to backup_dir before it changes anything.

Recover only ONE stopped node: the surviving node with the newest Raft entry. To see a node's
last entry without changing anything, run the command there and do not confirm the prompt.

The command ends with the next steps: start that node, and join the other members to it."""
ANSWER_SECONDS: Final = 5.0


def add_verbs(verbs: Verbs[Any]) -> None:
    """Add the `cluster` subcommands that need a node's files instead of an API token."""
    verb = verbs.add_parser(
        "recover",
        help="recover from permanent loss of quorum (run on a stopped node)",
        description="Recover a cluster that has permanently lost a majority of its voting nodes (voters).\n"
        "This stopped node becomes the only voter.",
        epilog=_EXAMPLE,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    verb.set_defaults(handler=recover)
    verb.add_argument("--config", type=Path, metavar="FILE", help=CONFIG_HELP)
    verb.add_argument(
        "--data-dir", metavar="DIR", help="data directory, same as in `croncord serve`"
    )
    verb.add_argument("--name", help="name of this node (default: read from the data directory)")
    verb.add_argument("--yes", action="store_true", help="do not ask for confirmation")
    add_restore(verbs)
    add_rejoin(verbs)
    add_init(verbs)
    add_shrink(verbs)


def recover(args: argparse.Namespace) -> int:
    """Print what will be lost, ask for confirmation and recover.

    Raises ConfigError, StoreError, Conflict.
    """
    named = {"data_dir": args.data_dir, "name": args.name}
    # Omit the other members: this command does not listen, so it needs no address or secret.
    settings = load_settings(
        named,
        os.environ,
        config_file(args.config, args.data_dir, os.environ),
        place_of=lambda path: msgspec.structs.replace(checked_place_of(path), urls=()),
    )
    node_dir = DataDir(settings.data_dir)
    node_dir.check_not_removed()
    with editing(settings.data_dir):
        voters = frozenset(voters_of(settings.data_dir, settings.name))
        others = sorted(voters - {settings.name})
        if not others:
            echo(f"{settings.name} is already the only voter. Start it normally.")
            return 0
        alive = asyncio.run(look_for(_addresses(settings, node_dir)))
        check_majority_is_lost(settings.name, voters, alive)
        index, term = last_entry(settings.data_dir)
        state = last_state(settings.data_dir)
        echo(_warning(settings.name, others, index, term, _risks(state, others, alive)))
        if not args.yes and not _is_confirmed(settings.name):
            raise Conflict(
                "recovery was not confirmed; nothing was changed",
                hint="Type the node's name at the prompt, or use --yes.",
            )
        if settings.backups:
            backup = write_or_stop(settings, copy_of_stopped_node(settings, state), BEFORE_RECOVER)
            echo(f"Backed up this node's copy of the state to {backup}.")
        stand_alone(settings.data_dir, settings.name)
        record = node_dir.record()
        kept = {name: raft for name, raft in record.members.items() if name not in others}
        node_dir.store_cluster_record(
            msgspec.structs.replace(
                record, members=kept, urls=(), lost=tuple(sorted({*record.lost, *others}))
            )
        )
    members = sorted({*others, *members_of(state)} - {settings.name})
    echo("\n".join(_next_steps(settings, members)))
    return 0


def _next_steps(settings: Settings, members: list[str]) -> Iterator[str]:
    name = settings.name
    start = "systemctl start croncord"
    if unit_user(settings.data_dir) is None:
        start = "run `croncord serve` as usual"
    yield f"\n{name} is now the only voter. Workers reconnect by themselves. Next steps:"
    yield f"1. Start {name}: {start}"
    if settings.peers:
        yield f"2. Join {', '.join(members)} again: {rejoin_advice(name)}"
    else:
        yield "2. Join each member again. Run its command here, and the printed one on its host:"
        yield from (f"     {return_command(it)}" for it in members)
    yield "3. Remove each member that will not return: croncord node remove NAME"


def _addresses(settings: Settings, node_dir: DataDir) -> dict[str, str]:
    """Return the configured and last known URLs of the other members."""
    record = node_dir.record()
    given = {peer.name: peer.http for peer in settings.peers if peer.name != settings.name}
    return given | dict(zip(record.members, record.urls, strict=False))


def _warning(name: str, others: list[str], index: int, term: int, risks: Iterable[str]) -> str:
    lost = ", ".join(others)
    last_entry_text = f"""The last Raft entry on {name} is number {index}, term {term}. Anything that {lost} committed
  after that entry is lost: job changes, run starts and results. Runs that were scheduled in that
  period may run again.
  Every entry on {name} becomes committed, including changes that were never confirmed to a client."""
    details = "\n  ".join((last_entry_text, *risks))
    return f"""{name} will continue without {lost}. This cannot be undone.

  {details}

If you can still start {lost}, do that instead."""


def _risks(state: ClusterState, others: list[str], responding: Collection[str]) -> Iterator[str]:
    """Say what the other voters do if they are still running, and which of them must be stopped."""
    if responding:
        yield (
            f"{_list(sorted(responding))}. Stop CronCord there, and run this command there without "
            "confirming it. Recover the member with the highest term, and then the highest number."
        )
    if len(others) > 1:  # a single one cannot elect a leader
        yield (
            f"If {', '.join(others)} are only cut off, or start with their old data, they form a second "
            "cluster, and all jobs run twice.\n  Make sure that CronCord stays stopped there until they join again."
        )
    for name in others:
        jobs = [it for it in map(state.jobs.get, state.delegations.of_node(name)) if it]
        if jobs:
            yield (
                f"If {name} is running, it keeps starting {plural(len(jobs), 'autonomous job')}. "
                "It reports those runs when it joins again, and repeats none."
            )


def _is_confirmed(name: str) -> bool:
    sys.stdout.write(f"\nType {name} to continue: ")
    sys.stdout.flush()
    return sys.stdin.readline().strip() == name


async def look_for(members: Mapping[str, str]) -> dict[str, bool]:
    """Return the members that respond, each with whether it reports itself as ready."""
    # The endpoint is public and no secret is sent, so neither side is authenticated.
    connector = aiohttp.TCPConnector(ssl=False)
    timeout = aiohttp.ClientTimeout(total=ANSWER_SECONDS)
    async with aiohttp.ClientSession(
        connector=connector, timeout=timeout, trust_env=False
    ) as session:
        answers = await asyncio.gather(*(_is_ready(session, url) for url in members.values()))
    found = zip(members, answers, strict=True)
    return {name: answer for name, answer in found if answer is not None}


async def _is_ready(session: aiohttp.ClientSession, url: str) -> bool | None:
    """Return whether the node's cluster has a leader; None if the node does not respond."""
    try:
        async with session.get(URL(url) / "readyz", allow_redirects=False) as answer:
            return bool((await answer.json())["ready"])
    except (aiohttp.ClientError, OSError, ValueError, KeyError, TypeError):
        return None


def check_majority_is_lost(own: str, voters: frozenset[str], alive: Mapping[str, bool]) -> None:
    """Raise Conflict if the cluster has a quorum, or would have one once this node starts."""
    if led := sorted(name for name, is_ready in alive.items() if is_ready):
        raise Conflict(
            f"the cluster is working and has a leader ({_list(led)}); nothing was changed",
            hint=f"Start {own} normally and it will rejoin automatically. If its data is unusable, run `croncord "
            f"node remove {own}` on a running node, then join {own} again with an empty data directory.",
        )
    responding = sorted(voters & alive.keys())
    majority = len(voters) // 2 + 1
    if len(responding) + 1 >= majority:
        raise Conflict(
            f"quorum is not lost: {_list(responding)}, so starting {own} brings up a majority of the {len(voters)} "
            "voters; nothing was changed",
            hint=f"Start {own} normally. If one of the responding nodes has unusable data, stop that node first.",
        )


def _list(names: list[str]) -> str:
    return f"{', '.join(names)} {'is' if len(names) == 1 else 'are'} responding"
