"""`croncord node accept`, `node reserve`, `node secrets` and `cluster require-node-keys`."""

import argparse
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any

from croncord.cli import format as fmt
from croncord.cli.calling import connected
from croncord.cli.cluster.join_tokens import tags
from croncord.cli.output import ask, can_ask, echo, note, print_json
from croncord.cli.parser import Verbs, add_verb
from croncord.client.http import Client
from croncord.client.wire import path_of
from croncord.errors import Conflict


def add_node_trust(verbs: Verbs[Any]) -> None:
    accept = add_verb(
        verbs,
        "accept",
        connected(accept_labels),
        "accept the changed labels of a worker; asks for confirmation on a terminal",
        example="croncord node accept web-1",
    )
    reserve = add_verb(
        verbs,
        "reserve",
        connected(reserve_node),
        "reserve a node for jobs with certain tags",
        example="croncord node reserve web-1 --for team-a\ncroncord node reserve web-1 --clear",
    )
    secrets = add_verb(
        verbs,
        "secrets",
        connected(show_secrets),
        "list the secrets that a node has received, also after its removal",
        example="croncord node secrets web-1",
    )
    for verb in (accept, reserve, secrets):
        verb.add_argument("node", metavar="NAME", help="node name")
    change = reserve.add_mutually_exclusive_group(required=True)
    change.add_argument(
        "--for",
        dest="only_for",
        type=tags,
        action="extend",
        metavar="TAG",
        help="run only jobs that have one of these tags (repeatable); replaces the previous reservation",
    )
    change.add_argument("--clear", action="store_true", help="end the reservation")


def add_require_node_keys(verbs: Verbs[Any]) -> None:
    verb = add_verb(
        verbs,
        "require-node-keys",
        connected(require_node_keys),
        "refuse workers that join or connect with the cluster secret instead of a join token or their own key",
        example="croncord cluster require-node-keys",
    )
    verb.add_argument(
        "--off", action="store_true", help="accept the cluster secret from workers again"
    )


async def accept_labels(client: Client, args: argparse.Namespace) -> int:
    """Show the current and the requested labels, and accept exactly those that were shown."""
    node = await client.get(path_of("nodes", args.node))
    name, requested = fmt.cell(node["name"]), node.get("requested_labels")
    if requested is None:
        raise Conflict(
            f"{name} has not requested other labels",
            hint="Change the labels in the worker's settings and restart it, then try again.",
        )
    show = note if args.json else echo
    show(f"Current labels:   {fmt.cell(node['labels'] or 'none')}")
    show(f"Requested labels: {fmt.cell(requested or 'none')}")
    if can_ask() and not ask(f"Let {name} receive the jobs and secrets for these labels?"):
        note("Nothing was changed.")
        return 1
    node = await client.post(path_of("nodes", args.node, "accept"), {"labels": requested})
    if args.json:
        print_json(node)
    else:
        echo(f"Accepted the requested labels of {name}.")
    return 0


async def reserve_node(client: Client, args: argparse.Namespace) -> None:
    body = {"only_for": args.only_for or []}
    node = await client.put(path_of("nodes", args.node, "reservation"), body)
    name = fmt.cell(node["name"])
    if args.json:
        print_json(node)
    elif node["only_for"]:
        echo(f"{name} is reserved for jobs tagged {fmt.cell(' or '.join(node['only_for']))}.")
    else:
        echo(f"{name} is not reserved.")


async def show_secrets(client: Client, args: argparse.Namespace) -> None:
    """Print the secrets that a current or removed node has received."""
    report = await client.get(path_of("nodes", args.node, "secrets"))
    if args.json:
        print_json(report)
        return
    if report["removed_at"]:
        removed = fmt.absolute(report["removed_at"], datetime.now(UTC))
        echo(f"{fmt.cell(report['name'])} was removed at {removed}.")
    print_secrets(report)


def print_secrets(report: Mapping[str, Any]) -> None:
    """Print the secrets that a node has received, and the next steps."""
    name = fmt.cell(report["name"])
    if report["cluster_secret"] == "current":  # noqa: S105  # says which one, not its value
        echo(f"{name} has had the cluster secret, which gives access to all secrets.")
    elif report["secrets"]:
        echo(f"{name} has received these secrets:")
    else:
        echo(f"No secrets are recorded for {name}.")
    for secret in report["secrets"]:
        echo(f"  {fmt.cell(secret)}")
    if report["next_steps"]:
        echo("If the machine may be compromised:")
    for number, step in enumerate(report["next_steps"], 1):
        echo(f"  {number}. {fmt.cell(step)}")


async def require_node_keys(client: Client, args: argparse.Namespace) -> None:
    policy = await client.put(path_of("cluster", "node-keys"), {"required": not args.off})
    if args.json:
        print_json(policy)
    elif not policy["required"]:
        echo("Workers can join and connect with the cluster secret again.")
    else:
        echo("Workers now need a join token to join, and their own key to connect.")
        if policy["secret_exposed"]:
            note(
                "Workers have known the cluster secret, which still admits members. "
                "Rotate it on the members; see docs/security.md."
            )
