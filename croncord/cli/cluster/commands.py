"""`croncord cluster`: cluster status and cluster-wide operations."""

import argparse
from collections.abc import Callable
from datetime import UTC, datetime
from typing import Any

from croncord.cli import format as fmt
from croncord.cli.calling import add_operation, connected, note_unconfirmed, print_reply
from croncord.cli.cluster.health import print_checks, print_health_summary
from croncord.cli.cluster.init_tls import add_init_tls
from croncord.cli.cluster.join_tokens import add_join_tokens
from croncord.cli.cluster.node_trust import add_require_node_keys
from croncord.cli.cluster.nodes import awaited_lines, print_nodes
from croncord.cli.cluster.retention import add_retention
from croncord.cli.cluster.upgrade_check import add_upgrade_check
from croncord.cli.output import Column, echo, note, print_fields, print_json, print_table
from croncord.cli.parser import (
    Nouns,
    Verbs,
    add_noun,
    add_verb,
    whole_number,
)
from croncord.cli.quiet import add_quiet_options, quiet_body
from croncord.client.http import Transport
from croncord.client.typed import T
from croncord.domain.health import named
from croncord.errors import FieldError, Invalid, NoLeader
from croncord.operations import Input, Operation, ReadInput
from croncord.operations.cluster import (
    GET_CLUSTER,
    GET_LABEL_LIMITS,
    HOLD_LEVEL,
    PAUSE_CLUSTER,
    PAUSE_EFFECT,
    RELEASE_LEVEL,
    RESUME_CLUSTER,
    SET_LABEL_LIMITS,
    TRANSFER_LEADER,
    CatchUp,
    ClusterFacts,
    ClusterPause,
    LabelLimits,
    LabelLimitsChange,
    LevelView,
)
from croncord.operations.health_checks import (
    counted,
    has_leader,
    runs_without_quorum,
    voters_in,
)

_NODES_MAX = 30


def add_label_limit(verbs: Verbs[Any]) -> None:
    verb = add_verb(
        verbs,
        "label-limit",
        connected(label_limit),
        "list, set or remove a limit on the total concurrent runs of the nodes with a given label",
        example=(
            "croncord cluster label-limit\n"
            "croncord cluster label-limit gpu=a100 4\n"
            "croncord cluster label-limit gpu=a100 --remove"
        ),
    )
    verb.add_argument("label", nargs="?", metavar="KEY=VALUE", help="node label")
    verb.add_argument(
        "limit", nargs="?", type=whole_number, metavar="N", help="maximum number of concurrent runs"
    )
    verb.add_argument("--remove", action="store_true", help="remove the label's limit")


async def label_limit(client: Transport, args: argparse.Namespace) -> None:
    """Change the given label's limit, if any, then print all limits."""
    reply = await client.call(GET_LABEL_LIMITS, ReadInput())
    if args.label is not None:
        limits = dict(reply.value.limits)
        if args.remove and args.limit is None:
            if limits.pop(args.label, None) is None:
                raise Invalid([FieldError("label", f"{args.label!r} has no limit")])
        elif args.limit is not None and not args.remove:
            limits[args.label] = args.limit
        else:
            raise Invalid([FieldError("limit", "specify either a number or --remove")])
        reply = await client.call(
            SET_LABEL_LIMITS, LabelLimitsChange(body=LabelLimits(limits=limits))
        )
    elif args.remove:
        raise Invalid([FieldError("label", "is required with --remove")])
    print_reply(args, reply, _print_limits)


def _print_limits(reply: LabelLimits) -> None:
    columns: list[Column[tuple[str, int]]] = [
        Column("LABEL", lambda item: fmt.cell(item[0])),
        Column("MAX CONCURRENT RUNS", lambda item: str(item[1]), align="right"),
    ]
    print_table(columns, sorted(reply.limits.items()), "No label has a limit.")


def _print_held(level: LevelView) -> None:
    if level.agreed == level.newest:
        echo(
            "Feature level held for the next upgrade. All features of this release are already enabled. "
            "To roll back to a release that lacks any of them, restore a backup."
        )
    else:
        echo(
            "Feature level held. The new release's features stay disabled, and every node can be rolled back."
        )


def _pause_fields(cluster: ClusterFacts) -> list[tuple[str, str]]:
    until = cluster.paused_until and fmt.absolute(cluster.paused_until, datetime.now(UTC))
    fields = ("paused until", until), ("pause note", cluster.pause_note)
    return [(name, fmt.cell(value)) for name, value in fields if value]


async def _pause(client: Transport, args: argparse.Namespace) -> None:
    reply = await client.call(PAUSE_CLUSTER, ClusterPause(body=quiet_body(args)))
    end = reply.value.paused_until
    until = f" until {fmt.absolute(end, datetime.now(UTC))}" if end else ""
    print_reply(args, reply, lambda _: echo(f"Cluster paused{until}. {PAUSE_EFFECT}"))
    await note_unconfirmed(client)


def _add_changes(verbs: Verbs[Any]) -> None:
    def add(
        name: str, operation: Operation[Input, T], about: str, show: Callable[[T], None] | str
    ) -> None:
        add_operation(verbs, name, operation, show, about, example=f"croncord cluster {name}")

    about = "pause the cluster: skip scheduled runs until it is resumed"
    example = "croncord cluster pause\ncroncord cluster pause --for 2h --note 'Database upgrade'"
    pause = add_verb(verbs, "pause", connected(_pause), about, example=example)
    add_quiet_options(pause, "resume", "UTC")
    add(
        "resume",
        RESUME_CLUSTER,
        "resume a paused cluster",
        "Cluster resumed. Held runs continue, and scheduled runs start again when they are due.",
    )
    add(
        "hold-level",
        HOLD_LEVEL,
        "keep a new release's features disabled (hold the cluster feature level), so that you can roll back the upgrade",
        _print_held,
    )
    add(
        "release-level",
        RELEASE_LEVEL,
        "undo hold-level: enable the new release's features once all nodes are upgraded; after that, you cannot roll back",
        "Hold released. The new features are enabled as soon as all nodes run the new release.",
    )
    add(
        "transfer-leader",
        TRANSFER_LEADER,
        "transfer leadership to another node (manual failover)",
        "Transferring leadership to another node.",
    )


def add_parser(nouns: Nouns[Any]) -> Verbs[Any]:
    """Add `cluster` and return its subparsers, so that more subcommands can be added."""
    verbs = add_noun(
        nouns,
        "cluster",
        "manage the cluster: health, high availability, join tokens, backups, upgrades and TLS",
        basic=("status", "init", "join-token", "backup", "restore", "pause", "resume"),
    )
    add_verb(
        verbs,
        "status",
        connected(show_status),
        "show cluster health and quorum; exits with 1 if runs are overdue or logs are missing, "
        "or with 3 if there is no leader",
        example="croncord cluster status --url https://10.0.0.1:8470,https://10.0.0.2:8470",
    )
    add_upgrade_check(verbs)
    _add_changes(verbs)
    add_join_tokens(verbs)
    add_require_node_keys(verbs)
    add_label_limit(verbs)
    add_retention(verbs)
    add_init_tls(verbs)
    return verbs


async def show_status(client: Transport, args: argparse.Namespace) -> int:
    reply = await client.call(GET_CLUSTER, ReadInput())
    cluster = reply.value
    health = reply.value.health
    if args.json:
        print_json(reply.json)
    else:
        print_health_summary(health)
        print_checks(health.problems, advise=False)
        echo(describe_quorum(cluster))
        print_fields(
            [
                ("leader", fmt.cell(cluster.leader)),
                ("term", fmt.cell(cluster.term)),
                ("commit index", fmt.cell(cluster.commit_index)),
                ("quorum", fmt.cell(cluster.quorum)),
                ("version", fmt.printable(counted(cluster.nodes, "version"))),
                ("feature level", describe_level(cluster.level)),
                *_pause_fields(cluster),
            ]
        )
        print_catch_up(cluster.catch_up)
        echo()
        _print_some_nodes(cluster)
        for line in awaited_lines(cluster.awaited_nodes):
            echo(line)
    if not has_leader(cluster):
        return NoLeader.exit_code
    return 1 if health.is_losing_work else 0


def _print_some_nodes(cluster: ClusterFacts) -> None:
    """Print the nodes. In a large cluster, print only voters and nodes that are not up."""
    nodes = cluster.nodes
    if len(nodes) > _NODES_MAX:
        voters = {node.name for node in voters_in(nodes)}
        nodes = [node for node in nodes if node.name in voters or node.state != "up"]
    print_nodes(nodes[:_NODES_MAX])
    if more := len(cluster.nodes) - len(nodes[:_NODES_MAX]):
        note(f"{fmt.plural(more, 'more node')} not shown. See `croncord node list`.")


def print_catch_up(jobs: list[CatchUp]) -> None:
    """Print the jobs that are catching up on missed runs, if any."""
    if not jobs:
        return
    now = datetime.now(UTC)
    columns: list[Column[CatchUp]] = [
        Column("CATCHING UP", lambda j: fmt.cell(j.job)),
        Column("MISSED SINCE", lambda j: fmt.relative(j.oldest, now)),
        Column("MISSED RUNS", lambda j: str(j.undecided), align="right"),
        Column("TO START", lambda j: str(j.launches), align="right"),
        Column("QUEUED", lambda j: str(j.waiting), align="right"),
    ]
    echo()
    print_table(columns, jobs, "")


def describe_level(level: LevelView) -> str:
    """Describe the cluster feature level and what keeps it below the newest."""
    if level.agreed == level.newest:
        return str(level.agreed)
    below = [f"{fmt.cell(node.name)} ({fmt.cell(node.version)})" for node in level.nodes_below]
    reasons = [f"{named(below)} must be upgraded"] if below else []
    if level.held_by:
        reasons.append(
            f"held by {fmt.cell(level.held_by)} (to release: croncord cluster release-level)"
        )
    return f"{level.agreed} of {level.newest}: {'; '.join(reasons) or 'will rise shortly'}"


def describe_quorum(cluster: ClusterFacts) -> str:
    """Describe the number of voters, the quorum and the fault tolerance."""
    voters = cluster.voters
    majority = cluster.majority
    if voters == 1:
        return f"The cluster has 1 voter. If it fails, {runs_without_quorum(cluster.nodes)}."
    votes = f"The cluster has {voters} voters and needs {majority} for a quorum"
    spare = cluster.survives
    if not spare:
        return f"{votes}, so both must be up. Add a third voter to tolerate 1 failure."
    may = f"it tolerates {fmt.plural(spare, 'failure')}"
    even = "" if voters % 2 else f", the same as with {voters - 1} voters"
    observers = sum(node.role == "observer" for node in cluster.nodes)
    others = f" It also has {fmt.plural(observers, 'non-voting observer')}." if observers else ""
    return f"{votes}, so {may}{even}.{others}"
