"""`croncord cluster`: the cluster as a whole."""

import argparse
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any, get_args

from croncord.cli import words
from croncord.cli.backup import add_backup
from croncord.cli.calling import connected
from croncord.cli.client import Client
from croncord.cli.health import health_of, say_checks, say_sentence
from croncord.cli.init_tls import add_init_tls
from croncord.cli.node import say_nodes
from croncord.cli.output import Column, note, say, say_facts, say_json, say_table
from croncord.cli.parser import (
    Nouns,
    Verbs,
    add_noun,
    add_verb,
    at_least_one,
    duration,
    whole_number,
)
from croncord.cli.wire import path_of
from croncord.domain.health import counted, has_leader, named, voters_in
from croncord.domain.model import NodeRole
from croncord.errors import Conflict, FieldError, Invalid, NoLeader

_NODES_MAX = 30


def add_label_limit(verbs: Verbs[Any]) -> None:
    """Add `label-limit`."""
    verb = add_verb(
        verbs,
        "label-limit",
        connected(label_limit),
        "list, set or remove how many runs all machines with a label may have at once",
        example=(
            "croncord cluster label-limit\n"
            "croncord cluster label-limit gpu=a100 4\n"
            "croncord cluster label-limit gpu=a100 --remove"
        ),
    )
    verb.add_argument("label", nargs="?", metavar="KEY=VALUE")
    verb.add_argument("limit", nargs="?", type=whole_number, metavar="N")
    verb.add_argument("--remove", action="store_true", help="the label has no limit any more")


async def label_limit(client: Client, args: argparse.Namespace) -> None:
    """Change a limit if one was named, then print them all."""
    path = path_of("cluster", "label-limits")
    answer = await client.get(path)
    if args.label is not None:
        limits = dict(answer["limits"])
        if args.remove and args.limit is None:
            if limits.pop(args.label, None) is None:
                raise Invalid([FieldError("label", f"{args.label!r} has no limit")])
        elif args.limit is not None and not args.remove:
            limits[args.label] = args.limit
        else:
            raise Invalid([FieldError("limit", "give a number, or --remove, and not both")])
        answer = await client.put(path, {"limits": limits})
    elif args.remove:
        raise Invalid([FieldError("label", "is needed with --remove")])
    if args.json:
        say_json(answer)
        return
    columns = [
        Column("LABEL", lambda item: words.cell(item["label"])),
        Column("RUNS AT ONCE", lambda item: str(item["limit"]), align="right"),
    ]
    rows = [{"label": label, "limit": n} for label, n in sorted(answer["limits"].items())]
    say_table(columns, rows, "No label has a limit.")


def add_join_token(verbs: Verbs[Any]) -> None:
    """Add the verb `join-token`."""
    verb = add_verb(
        verbs,
        "join-token",
        connected(make_join_token),
        "print, this once, what to run on a machine that is to join",
        example="croncord cluster join-token\n"
        "croncord cluster join-token --expires 1d --uses 5 --role observer\n"
        "croncord cluster join-token --settings | ssh n2 'cat >> /etc/croncord/croncord.toml'",
    )
    verb.add_argument(
        "--expires", type=duration, metavar="DURATION", help="for how long; default 1h"
    )
    verb.add_argument("--uses", type=at_least_one, metavar="N", help="how many machines; default 1")
    verb.add_argument(
        "--role",
        choices=get_args(NodeRole),
        help="auto votes while there are fewer than five voters; default: as the machine asks",
    )
    verb.add_argument(
        "--settings", action="store_true", help="print it as settings, for a machine with a package"
    )


async def make_join_token(client: Client, args: argparse.Namespace) -> None:
    """Print the command or the settings for the new machine, alone on standard output."""
    body: dict[str, Any] = {"role": args.role, "uses": args.uses, "expires_seconds": args.expires}
    wanted = {key: value for key, value in body.items() if value is not None}
    made = await client.post(path_of("cluster", "join-token"), wanted)
    if args.json:
        say_json(made)
        return
    if args.settings and not made["settings"]:
        raise Conflict(
            "no other machine can join: this cluster's nodes listen on loopback only",
            hint="Start them with --http and --raft and addresses that others can reach.",
        )
    say(made["settings" if args.settings else "command"])
    machines = words.plural(made["uses"], "machine")
    note(f"Good for {machines} until {made['expires_at']}. The token is not shown again.")


_CHANGES = {
    "pause": ("launch nothing until it is resumed", "Paused: nothing is launched until resumed."),
    "resume": ("launch again after a pause", "Resumed: what is due is launched again."),
    "hold-level": (
        "during an upgrade, keep the way back to the older release open",
        "Held: what only the new release has is refused, and every node can go back.",
    ),
    "release-level": (
        "end that: once all nodes run the new release, there is no way back",
        "Released: the level rises as soon as all nodes run the new release.",
    ),
    "transfer-leader": ("let another node lead", "The leader hands over to another node."),
}


def add_parser(nouns: Nouns[Any]) -> Verbs[Any]:
    """Add `cluster` and its verbs; returns where further ones go."""
    verbs = add_noun(nouns, "cluster", "the state of the whole, pausing it, changing the leader")
    add_verb(
        verbs,
        "status",
        connected(show_status),
        "show the cluster's health; exit status 1 when runs are overdue or logs are missing, "
        "3 without a leader",
        example="croncord cluster status --url http://10.0.0.1:8470,http://10.0.0.2:8470",
    )
    for name, (about, _) in _CHANGES.items():
        add_verb(verbs, name, connected(change_cluster), about, example=f"croncord cluster {name}")
    add_backup(verbs)
    add_join_token(verbs)
    add_label_limit(verbs)
    add_init_tls(verbs)
    return verbs


async def show_status(client: Client, args: argparse.Namespace) -> int:
    """Print one sentence, then the figures and the machines."""
    cluster = await client.get(path_of("cluster"))
    health = health_of(cluster)
    if args.json:
        say_json(cluster)
    else:
        say_sentence(health)
        say_checks(health.troubles, advise=False)
        say(quorum_words(cluster))
        say_facts(
            [
                ("leader", words.cell(cluster.get("leader"))),
                ("term", words.cell(cluster.get("term"))),
                ("agreed", words.cell(cluster.get("commit_index"))),
                ("quorum", words.cell(cluster.get("quorum"))),
                ("version", words.printable(counted(cluster["nodes"], "version"))),
                ("level", level_words(cluster.get("level"))),
            ]
        )
        say_catch_up(cluster.get("catch_up", []))
        say()
        _say_some_nodes(cluster)
    if not has_leader(cluster):
        return NoLeader.exit_code
    return 1 if health.is_losing_work else 0


def _say_some_nodes(cluster: Mapping[str, Any]) -> None:
    """Print the machines; of very many, those that vote or are not up."""
    nodes = cluster["nodes"]
    if len(nodes) > _NODES_MAX:
        voters = {node["name"] for node in voters_in(cluster)}
        nodes = [node for node in nodes if node["name"] in voters or node["state"] != "up"]
    say_nodes(nodes[:_NODES_MAX])
    if more := len(cluster["nodes"]) - len(nodes[:_NODES_MAX]):
        note(f"{words.plural(more, 'machine')} more: croncord node list")


def say_catch_up(jobs: list[dict[str, Any]]) -> None:
    """Say which missed ticks are about to be launched, if any."""
    if not jobs:
        return
    now = datetime.now(UTC)
    columns = [
        Column("CATCHING UP", lambda j: words.cell(j["job"])),
        Column("MISSED SINCE", lambda j: words.relative(j["oldest"], now)),
        Column("TICKS", lambda j: str(j["undecided"]), align="right"),
        Column("TO LAUNCH", lambda j: str(j["launches"]), align="right"),
        Column("WAITING", lambda j: str(j["waiting"]), align="right"),
    ]
    say()
    say_table(columns, jobs, "")


def level_words(level: Mapping[str, Any] | None) -> str:
    """Say which level the cluster has agreed on, and what keeps it from the newest."""
    if level is None:
        return words.cell(None)
    if level["agreed"] == level["newest"]:
        return str(level["agreed"])
    below = [
        f"{words.cell(node['name'])} ({words.cell(node['version'])})"
        for node in level["nodes_below"]
    ]
    reasons = [f"{named(below)} must be upgraded"] if below else []
    if level["held_by"]:
        reasons.append(f"{words.cell(level['held_by'])} holds it (croncord cluster release-level)")
    return f"{level['agreed']} of {level['newest']}: {'; '.join(reasons) or 'rises in a moment'}"


def quorum_words(cluster: Mapping[str, Any]) -> str:
    """Say in words who votes, what a majority is, and how many may fail."""
    voters, majority = cluster["voters"], cluster["majority"]
    if voters == 1:
        return "One node votes, and decides alone; when it fails, nothing is launched."
    votes = f"{voters} nodes vote; {majority} of them are a majority"
    spare = cluster["survives"]
    if not spare:
        return f"{votes}, so both must run. A third voter would let one fail."
    may = "one may fail" if spare == 1 else f"{spare} may fail"
    even = "" if voters % 2 else f"; {voters - 1} voters would survive as many"
    observers = sum(node["role"] == "observer" for node in cluster["nodes"])
    others = f" {words.plural(observers, 'observer')} more without a vote." if observers else ""
    return f"{votes}, so {may}{even}.{others}"


async def change_cluster(client: Client, args: argparse.Namespace) -> None:
    """Pause or resume the cluster, or let another node lead."""
    answer = await client.post(
        path_of("cluster", args.verb), repeatable=args.verb != "transfer-leader"
    )
    if args.json:
        say_json(answer)
    elif args.verb == "hold-level" and answer["agreed"] == answer["newest"]:
        say("Held for the next upgrade. The last one is complete: its way back is a backup.")
    else:
        say(_CHANGES[args.verb][1])
