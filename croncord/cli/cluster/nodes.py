"""`croncord node`: list, inspect and remove nodes."""

import argparse
import contextlib
from datetime import UTC, datetime
from typing import Any

from croncord.cli import format as fmt
from croncord.cli.calling import connected
from croncord.cli.cluster.node_drain import add_drain, add_label_option, label_selector
from croncord.cli.cluster.node_trust import add_node_trust, print_secrets
from croncord.cli.output import Column, echo, print_fields, print_json, print_table, state_colour
from croncord.cli.parser import Nouns, SingleValue, add_noun, add_verb, duration
from croncord.client.http import Client
from croncord.client.wire import path_of
from croncord.errors import CronCordError, NotFound

_ROLES = ("leader", "follower", "observer", "worker")
_STATES = ("up", "down", "draining", "joining")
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
        "--state", action="append", choices=_STATES, help="only nodes in this state (repeatable)"
    )
    listing.add_argument(
        "--role", action="append", choices=_ROLES, help="only nodes with this role (repeatable)"
    )
    listing.add_argument(
        "--version",
        action=SingleValue,
        metavar="VERSION",
        help="only nodes that run this CronCord version",
    )
    add_label_option(listing)
    show = add_verb(
        verbs,
        "show",
        connected(show_node),
        "show the details of a node",
        example="croncord node show node-2",
    )
    show.add_argument("node", metavar="NAME", help="node name")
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


async def list_nodes(client: Client, args: argparse.Namespace) -> None:
    filters = {name: getattr(args, name) for name in ("state", "role", "version")}
    filters |= {"label": label_selector(args), "q": " ".join(args.q)}
    wanted = {name: value for name, value in filters.items() if value}
    nodes = (await client.get(path_of("nodes"), wanted))["items"]
    if args.json:
        print_json(nodes)
    else:
        print_nodes(nodes, "No nodes match." if wanted else "There are no nodes yet.")


def print_nodes(nodes: list[dict[str, Any]], empty: str = "") -> None:
    """Print a table of nodes, with a version column if their versions differ."""
    now = datetime.now(UTC)
    columns: list[Column[Any]] = [
        Column("NAME", lambda n: fmt.cell(n["name"])),
        Column("STATE", lambda n: n["state"], colour=state_colour),
        Column("ROLE", lambda n: fmt.cell(n["role"])),
        Column("RUNS", lambda n: _number(n.get("running_runs")), align="right"),
        Column("CPU", lambda n: _number(n.get("cpu_percent"), "%"), align="right"),
        Column("MEMORY", lambda n: _share(n.get("memory")), align="right"),
        Column("DISK", lambda n: _share(n.get("disk")), align="right"),
        Column("CLOCK OFFSET", lambda n: _offset(n.get("clock_offset_ms")), align="right"),
        Column("LAST SEEN", lambda n: fmt.relative(n.get("last_seen"), now)),
        Column("HTTP", lambda n: fmt.cell(n.get("http"))),
        Column("LABELS", lambda n: fmt.cell(n.get("labels"))),
    ]
    if len({node["version"] for node in nodes if node.get("version")}) > 1:
        columns.insert(2, Column("VERSION", lambda n: fmt.cell(n.get("version"))))
    if any(node.get("credential") for node in nodes):
        columns.append(Column("CREDENTIAL", lambda n: _credential(n, now)))
    if any(map(_notes, nodes)):
        columns.append(Column("NOTES", lambda n: fmt.cell("; ".join(_notes(n)))))
    print_table(columns, nodes, empty)


def _credential(node: dict[str, Any], now: datetime) -> str:
    if node.get("credential") != "key":
        return "cluster secret" if node.get("credential") else "-"
    key = f"key (issued {fmt.relative(node['key_issued_at'], now)})"
    return f"{key}, has cluster secret" if node["has_cluster_secret"] else key


def _notes(node: dict[str, Any]) -> list[str]:
    notes = {
        "runs no jobs": not node.get("runs_jobs", True),
        f"only for {', '.join(node.get('only_for', ()))}": node.get("only_for"),
        "ephemeral": node.get("ephemeral_seconds"),
        "label change waiting": node.get("requested_labels") is not None,
    }
    return [text for text, applies in notes.items() if applies]


async def show_node(client: Client, args: argparse.Namespace) -> None:
    node = await client.get(path_of("nodes", args.node))
    if args.json:
        print_json(node)
        return
    now = datetime.now(UTC)
    state = str(node["state"])
    echo(f"{fmt.cell(node['name'])} is {state} (role: {fmt.cell(node['role'])}).")
    print_fields(
        [
            ("last seen", fmt.absolute(node.get("last_seen"), now)),
            ("http", fmt.cell(node.get("http"))),
            ("raft", fmt.cell(node.get("raft"))),
            ("labels", fmt.cell(node.get("labels"))),
            ("requested labels", _requested_labels(node)),
            ("reserved for", fmt.cell(node.get("only_for"))),
            ("runs jobs", "-" if node.get("runs_jobs", True) else "no"),
            ("ephemeral", _ephemeral(node.get("ephemeral_seconds"))),
            ("credential", _credential(node, now)),
            ("version", fmt.cell(node.get("version"))),
            ("running runs", _number(node.get("running_runs"))),
            ("CPU", _number(node.get("cpu_percent"), " %")),
            ("memory", _used(node.get("memory"))),
            ("disk", _used(node.get("disk"))),
            ("clock offset", _offset(node.get("clock_offset_ms"), " from cluster time")),
            ("applied index", _number(node.get("applied_index"))),
            ("CPU limits", _cpu_limits(node)),
            ("log level", _log_level(node, now)),
            ("certificate expires", fmt.absolute(node.get("certificate_expires_at"), now)),
        ]
    )


async def set_log_level(client: Client, args: argparse.Namespace) -> None:
    name = args.node or await _connected_node(client)
    wanted = {"level": args.level, "for_seconds": args.for_seconds}
    node = await client.put(path_of("nodes", name, "log-level"), wanted)
    if args.json:
        print_json(node)
        return
    now = datetime.now(UTC)
    until = node["log_level_until"]
    level = node["log_level"] or "back to its configured value"
    end = f" until {fmt.absolute(until, now)}" if until else ""
    echo(f"The log level of {fmt.cell(name)} is {level}{end}.")


async def _connected_node(client: Client) -> str:
    return str((await client.get(path_of("cluster"), {"stale": "allow"}))["node"])


async def leave_cluster(client: Client, args: argparse.Namespace) -> None:
    """Remove the connected node from the cluster. Its process then exits."""
    name = await _connected_node(client)
    await client.delete(path_of("nodes", name), {"force": "true"} if args.force else None)
    if args.json:
        print_json({"name": name, "state": "left"})
    else:
        echo(f"{fmt.cell(name)} has left the cluster; its process will exit.")


async def remove_node(client: Client, args: argparse.Namespace) -> None:
    """Remove a node, and print the secrets that it has received."""
    secrets_path = path_of("nodes", args.node, "secrets")
    report = None
    with contextlib.suppress(
        NotFound
    ):  # an older release, or an unknown name, which the removal reports
        report = await client.get(secrets_path)
    token = report["join_token"] if report and args.revoke_token else None
    # Do not re-read a member's list: it is complete, and the member may be the connected node.
    may_grow = report is not None and report["cluster_secret"] != "current"  # noqa: S105
    options = {name: "true" for name in ("force", "revoke_token") if getattr(args, name)}
    await client.delete(path_of("nodes", args.node), options)
    if may_grow or token:
        with contextlib.suppress(CronCordError):  # the removal has succeeded
            report = await client.get(secrets_path)
    revoked = token["id"] if token else None
    if args.json:
        print_json(
            {"name": args.node, "state": "left", "revoked_token": revoked, "received": report}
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
        print_secrets(report)


def _requested_labels(node: dict[str, Any]) -> str:
    if node.get("requested_labels") is None:
        return "-"
    labels = fmt.cell(node["requested_labels"] or "none")
    return f"{labels} (to accept: croncord node accept {fmt.cell(node['name'])})"


def _ephemeral(seconds: int | None) -> str:
    return f"removed at shutdown, or after {fmt.span(seconds)} down" if seconds else "-"


def _number(value: float | None, unit: str = "") -> str:
    return "-" if value is None else f"{value:.0f}{unit}"


def _offset(milliseconds: int | None, unit: str = "") -> str:
    if milliseconds is None:
        return "-"
    return f"{'-' if milliseconds < 0 else ''}{fmt.took(abs(milliseconds))}{unit}"


def _log_level(node: dict[str, Any], now: datetime) -> str:
    if not node.get("log_level"):
        return "-"
    until = node.get("log_level_until")
    return f"{node['log_level']} until {fmt.absolute(until, now)}" if until else node["log_level"]


def _cpu_limits(node: dict[str, Any]) -> str:
    if node.get("holds_cpu") is None:
        return "-"
    return "enforced" if node["holds_cpu"] else f"not enforced: {fmt.cell(node.get('groups_lack'))}"


def _share(usage: dict[str, Any] | None) -> str:
    if not usage or not usage.get("total_bytes"):
        return "-"
    return f"{100 * usage['used_bytes'] / usage['total_bytes']:.0f}%"


def _used(usage: dict[str, Any] | None) -> str:
    if not usage or not usage.get("total_bytes"):
        return "-"
    return f"{fmt.size(usage['used_bytes'])} of {fmt.size(usage['total_bytes'])}"
