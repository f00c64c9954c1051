"""`croncord node`: list, inspect and remove nodes."""

import argparse
import contextlib
import shlex
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from typing import Any, get_args

from croncord.cli import format as fmt
from croncord.cli.calling import add_operation, connected, print_reply
from croncord.cli.cluster.node_drain import add_drain, add_label_option, label_selector
from croncord.cli.cluster.node_trust import add_node_trust, print_secrets
from croncord.cli.output import (
    Column,
    echo,
    note,
    print_fields,
    print_json,
    print_table,
    state_colour,
)
from croncord.cli.parser import Nouns, SingleValue, add_noun, add_verb, duration
from croncord.client.http import Transport
from croncord.errors import CronCordError, NotFound
from croncord.operations import STOP_THE_REMOVED_HOST, ReadInput
from croncord.operations.cluster import GET_CLUSTER
from croncord.operations.nodes import (
    GET_NODE,
    LIST_NODE_SECRETS,
    LIST_NODES,
    REMOVE_NODE,
    SET_LOG_LEVEL,
    AwaitedNode,
    CurrentRole,
    LogLevelChange,
    NodeRef,
    NodeRemoval,
    NodesQuery,
    NodeState,
    NodeView,
    Space,
    WantedLogLevel,
)
from croncord.text.format import count

_LEVELS = ("debug", "info", "warning", "error", "default")
_FORCE = (
    "remove the node even if it has active runs; "
    "these runs are marked as lost, or restarted on another node if the job's delivery setting is at_least_once"
)


def add_parser(nouns: Nouns[Any]) -> None:
    verbs = add_noun(nouns, "node", "list, drain, reserve and remove nodes")
    listing = add_verb(
        verbs,
        "list",
        connected(list_nodes),
        "list nodes",
        example="croncord node list\ncroncord node list web --label rack=a --state down",
    )
    listing.add_argument(
        "q", nargs="*", default=(), metavar="WORD", help="search in name, labels and version"
    )
    listing.add_argument(
        "--state",
        action="append",
        choices=get_args(NodeState),
        help="only nodes in this state (repeatable)",
    )
    listing.add_argument(
        "--role",
        action="append",
        choices=get_args(CurrentRole),
        help="only nodes with this role (repeatable)",
    )
    listing.add_argument(
        "--version",
        action=SingleValue,
        metavar="VERSION",
        help="only nodes that run this CronCord version",
    )
    add_label_option(listing)
    add_operation(
        verbs,
        "show",
        GET_NODE,
        _print_node,
        "show the details of a node",
        example="croncord node show node-2",
    )
    add_drain(verbs)
    add_node_trust(verbs)
    remove = add_verb(
        verbs,
        "remove",
        connected(remove_node),
        "permanently remove a node from the cluster, even if it is down, and list the secrets that it has received",
        example="croncord node remove node-2\ncroncord node remove web-1 --force --revoke-token",
    )
    remove.add_argument("node", metavar="NAME", help="node name")
    remove.add_argument("--force", action="store_true", help=_FORCE)
    remove.add_argument(
        "--revoke-token",
        action="store_true",
        help="also revoke the join token that admitted the node",
    )
    level = add_verb(
        verbs,
        "log-level",
        connected(set_log_level),
        "change the level of a node's daemon log without a restart",
        example="croncord node log-level debug --node node-2 --for 15m",
    )
    level.add_argument("level", metavar="LEVEL", choices=_LEVELS, help=", ".join(_LEVELS))
    level.add_argument(
        "--node", metavar="NAME", help="node name; default: the node that you connect to"
    )
    level.add_argument(
        "--for",
        dest="for_seconds",
        type=duration,
        metavar="DURATION",
        help="restore the configured log level after this time; default: keep the new log level until you run `croncord node log-level default`",
    )
    leave = add_verb(
        verbs,
        "leave",
        connected(leave_cluster),
        "remove the node that you connect to from the cluster",
        example="croncord node leave --url http://127.0.0.1:8470",
    )
    leave.add_argument("--force", action="store_true", help=_FORCE)


async def list_nodes(client: Transport, args: argparse.Namespace) -> None:
    query = NodesQuery(
        state=tuple(args.state or ()),
        role=tuple(args.role or ()),
        version=args.version or "",
        label=label_selector(args),
        q=" ".join(args.q),
    )
    reply = await client.call(LIST_NODES, query)
    if args.json:
        print_json(reply.json["items"])
    else:
        empty = "There are no nodes yet." if query == NodesQuery() else "No nodes match."
        print_nodes(reply.value.items, empty)
        for line in awaited_lines(reply.value.awaited):
            note(line)  # a script that searches the table must not take them for present


def awaited_lines(nodes: Sequence[AwaitedNode]) -> Iterator[str]:
    """List the nodes that have not returned, each with the command that brings it back."""
    if not nodes:
        return
    yield ""
    yield f"{fmt.plural(len(nodes), 'node')} {'has' if len(nodes) == 1 else 'have'} not returned:"
    width = max(len(it.name) for it in nodes)
    for it in nodes:
        yield fmt.printable(f"  {it.name:<{width}}  {it.command}")
    yield "Each command prints the one to run on that host."
    yield "If a node is permanently gone: croncord node remove NAME"


def print_nodes(nodes: list[NodeView], empty: str = "") -> None:
    """Print a table of nodes, with a version column if their versions differ."""
    now = datetime.now(UTC)
    columns: list[Column[NodeView]] = [
        Column("NAME", lambda n: fmt.cell(n.name)),
        Column("STATE", lambda n: n.state, colour=state_colour),
        Column("ROLE", lambda n: fmt.cell(n.role)),
        Column("RUNS", lambda n: _number(n.running_runs), align="right"),
        Column("CPU", lambda n: _number(n.cpu_percent, "%"), align="right"),
        Column("MEMORY", lambda n: _share(n.memory), align="right"),
        Column("DISK", lambda n: _share(n.disk), align="right"),
        Column("CLOCK OFFSET", lambda n: _offset(n.clock_offset_ms), align="right", priority="low"),
        Column("LAST SEEN", lambda n: fmt.relative(n.last_seen, now)),
        Column("HTTP", lambda n: fmt.cell(n.http), priority="low"),
        Column("LABELS", lambda n: fmt.cell(n.labels)),
    ]
    if len({node.version for node in nodes if node.version}) > 1:
        columns.insert(2, Column("VERSION", lambda n: fmt.cell(n.version)))
    if any(node.credential for node in nodes):
        columns.append(Column("CREDENTIAL", lambda n: _credential(n, now)))
    if any(map(_notes, nodes)):
        columns.append(
            Column(
                "NOTES", lambda n: fmt.cell("; ".join(_notes(n))), priority="essential", wraps=True
            )
        )
    print_table(columns, nodes, empty)


def _credential(node: NodeView, now: datetime) -> str:
    if node.credential != "key":
        return "cluster secret" if node.credential else "-"
    key = f"key (issued {fmt.relative(node.key_issued_at, now)})"
    return f"{key}, has cluster secret" if node.has_cluster_secret else key


def _notes(node: NodeView) -> list[str]:
    notes = {
        "runs no jobs": not node.runs_jobs,
        f"only for {', '.join(node.only_for)}": node.only_for,
        "ephemeral": node.ephemeral_seconds,
        "label change waiting": node.requested_labels is not None,
    }
    return [text for text, applies in notes.items() if applies]


def _print_node(node: NodeView) -> None:
    now = datetime.now(UTC)
    echo(f"{fmt.cell(node.name)} is {node.state} (role: {fmt.cell(node.role)}).")
    print_fields(
        [
            ("last seen", fmt.absolute(node.last_seen, now)),
            ("http", fmt.cell(node.http)),
            ("raft", fmt.cell(node.raft)),
            ("labels", fmt.cell(node.labels)),
            ("requested labels", _requested_labels(node)),
            ("reserved for", fmt.cell(list(node.only_for))),
            ("runs jobs", "-" if node.runs_jobs else "no"),
            ("job user", fmt.cell(node.daemon_user)),
            ("capabilities", fmt.cell(list(node.capabilities))),
            ("ephemeral", _ephemeral(node.ephemeral_seconds)),
            ("credential", _credential(node, now)),
            ("version", fmt.cell(node.version)),
            ("adopted entries", fmt.cell(node.adopted_entries or None)),
            ("autonomous jobs", fmt.cell(node.autonomous_jobs or None)),
            ("running runs", _number(node.running_runs)),
            ("CPU", _number(node.cpu_percent, " %")),
            ("memory", _used(node.memory)),
            ("disk", _used(node.disk)),
            ("clock offset", _offset(node.clock_offset_ms, " from cluster time")),
            ("applied index", _number(node.applied_index)),
            ("CPU limits", _cpu_limits(node)),
            ("log level", _log_level(node, now)),
            ("certificate expires", fmt.absolute(node.certificate_expires_at, now)),
            ("certificate SHA-256", fmt.cell(node.certificate_fingerprint)),
            *((it.check, fmt.cell(f"{it.message}. {it.advice}")) for it in node.checks),
        ]
    )


async def set_log_level(client: Transport, args: argparse.Namespace) -> None:
    name = args.node or await _connected_node(client)
    body = WantedLogLevel(level=args.level, for_seconds=args.for_seconds)
    print_reply(
        args,
        await client.call(SET_LOG_LEVEL, LogLevelChange(name=name, body=body)),
        _print_log_level,
    )


def _print_log_level(node: NodeView) -> None:
    now = datetime.now(UTC)
    until = node.log_level_until
    level = node.log_level or "back to its configured value"
    end = f" until {fmt.absolute(until, now)}" if until else ""
    echo(f"The log level of {fmt.cell(node.name)} is {level}{end}.")


async def _connected_node(client: Transport) -> str:
    return (await client.call(GET_CLUSTER, ReadInput(stale="allow"))).value.node


async def leave_cluster(client: Transport, args: argparse.Namespace) -> None:
    """Remove the connected node from the cluster. Its process then exits."""
    name = await _connected_node(client)
    await _remove(client, NodeRemoval(name=name, force=args.force))
    if args.json:
        print_json({"name": name, "state": "left"})
    else:
        echo(f"{fmt.cell(name)} has left the cluster; its process will exit.")


async def remove_node(client: Transport, args: argparse.Namespace) -> None:
    """Remove a node, and print the secrets that it has received."""
    report = None
    with contextlib.suppress(NotFound):  # the removal reports an unknown name
        report = await client.call(LIST_NODE_SECRETS, NodeRef(name=args.node))
    token = report.value.join_token if report and args.revoke_token else None
    # Do not re-read a member's list: it is complete, and the member may be the connected node.
    may_grow = report is not None and report.value.cluster_secret != "current"  # noqa: S105
    await _remove(
        client, NodeRemoval(name=args.node, force=args.force, revoke_token=args.revoke_token)
    )
    if may_grow or token:
        with contextlib.suppress(CronCordError):  # the removal has succeeded
            report = await client.call(LIST_NODE_SECRETS, NodeRef(name=args.node))
    revoked = token.id if token else None
    if args.json:
        print_json(
            {
                "name": args.node,
                "state": "left",
                "revoked_token": revoked,
                "received": report and report.json,
            }
        )
        return
    echo(
        f"{fmt.cell(args.node)} was removed from the cluster. It cannot rejoin with its old data directory."
    )
    if revoked:
        echo(f"Revoked its join token, {fmt.cell(revoked)}.")
    elif args.revoke_token:
        echo("It has no valid join token to revoke.")
    if report:
        print_secrets(report.value)


async def _remove(client: Transport, removal: NodeRemoval) -> None:
    """Remove a node, and warn if that leaves cron jobs or timers without a scheduler."""
    listed = (await client.call(LIST_NODES, NodesQuery())).value
    nodes: list[NodeView | AwaitedNode] = [*listed.items, *listed.awaited]
    if any(it.autonomous_jobs for it in nodes if it.name == removal.name):
        note(f"warning: {STOP_THE_REMOVED_HOST}")
    await client.call(REMOVE_NODE, removal)
    if adopted := sum(it.adopted_entries for it in nodes if it.name == removal.name):
        note(
            f"warning: nothing runs {count(adopted, 'adopted entry', 'adopted entries')} of "
            f"{fmt.cell(removal.name)} now. For cron or systemd to take over again, run "
            "`croncord discover release --local` as root on that host."
        )


def _requested_labels(node: NodeView) -> str:
    if node.requested_labels is None:
        return "-"
    labels = fmt.cell(node.requested_labels or "none")
    return f"{labels} (to accept: croncord node accept {shlex.quote(fmt.cell(node.name))})"


def _ephemeral(seconds: int | None) -> str:
    return f"removed at shutdown, or after {fmt.span(seconds)} down" if seconds else "-"


def _number(value: float | None, unit: str = "") -> str:
    return "-" if value is None else f"{value:.0f}{unit}"


def _offset(milliseconds: int | None, unit: str = "") -> str:
    if milliseconds is None:
        return "-"
    return f"{'-' if milliseconds < 0 else ''}{fmt.took(abs(milliseconds))}{unit}"


def _log_level(node: NodeView, now: datetime) -> str:
    if not node.log_level:
        return "-"
    until = node.log_level_until
    return f"{node.log_level} until {fmt.absolute(until, now)}" if until else node.log_level


def _cpu_limits(node: NodeView) -> str:
    if node.holds_cpu is None:
        return "-"
    return "enforced" if node.holds_cpu else f"not enforced: {fmt.cell(node.groups_lack)}"


def _share(usage: Space | None) -> str:
    if not usage or not usage.total_bytes:
        return "-"
    return f"{100 * usage.used_bytes / usage.total_bytes:.0f}%"


def _used(usage: Space | None) -> str:
    if not usage or not usage.total_bytes:
        return "-"
    return f"{fmt.size(usage.used_bytes)} of {fmt.size(usage.total_bytes)}"
