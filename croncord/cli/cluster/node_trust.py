"""`croncord node accept`, `node reserve`, `node secrets` and `cluster require-node-keys`."""

import argparse
from datetime import UTC, datetime
from typing import Any

from croncord.cli import format as fmt
from croncord.cli.calling import add_operation, connected, print_reply
from croncord.cli.cluster.join_tokens import tags
from croncord.cli.output import ask, can_ask, echo, note
from croncord.cli.parser import Verbs, add_verb
from croncord.client.http import Transport
from croncord.errors import Conflict
from croncord.operations.cluster import (
    REQUIRE_NODE_KEYS,
    NodeKeyPolicy,
    NodeKeyPolicyChange,
    NodeKeysView,
)
from croncord.operations.nodes import (
    ACCEPT_LABELS,
    GET_NODE,
    LIST_NODE_SECRETS,
    RESERVE_NODE,
    AcceptedLabels,
    LabelAcceptance,
    NodeQuery,
    NodeReservation,
    NodeSecretsView,
    NodeView,
    Reservation,
)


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
    add_operation(
        verbs,
        "secrets",
        LIST_NODE_SECRETS,
        _show_secrets,
        "list the secrets that a node has received, also after its removal",
        example="croncord node secrets web-1",
    )
    for verb in (accept, reserve):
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


async def accept_labels(client: Transport, args: argparse.Namespace) -> int:
    """Show the current and the requested labels, and accept exactly those that were shown."""
    node = (await client.call(GET_NODE, NodeQuery(name=args.node))).value
    name = fmt.cell(node.name)
    requested = node.requested_labels
    if requested is None:
        raise Conflict(
            f"{name} has not requested other labels",
            hint="Change the labels in the worker's settings and restart it, then try again.",
        )
    show = note if args.json else echo
    show(f"Current labels:   {fmt.cell(node.labels or 'none')}")
    show(f"Requested labels: {fmt.cell(requested or 'none')}")
    if can_ask() and not ask(f"Let {name} receive the jobs and secrets for these labels?"):
        note("Nothing was changed.")
        return 1
    given = LabelAcceptance(name=args.node, body=AcceptedLabels(labels=requested))
    reply = await client.call(ACCEPT_LABELS, given)
    print_reply(args, reply, lambda _: echo(f"Accepted the requested labels of {name}."))
    return 0


async def reserve_node(client: Transport, args: argparse.Namespace) -> None:
    body = Reservation(only_for=tuple(args.only_for or ()))
    reply = await client.call(RESERVE_NODE, NodeReservation(name=args.node, body=body))
    print_reply(args, reply, _print_reservation)


def _print_reservation(node: NodeView) -> None:
    name = fmt.cell(node.name)
    if node.only_for:
        echo(f"{name} is reserved for jobs tagged {fmt.cell(' or '.join(node.only_for))}.")
    else:
        echo(f"{name} is not reserved.")


def _show_secrets(report: NodeSecretsView) -> None:
    if report.removed_at:
        removed = fmt.absolute(report.removed_at, datetime.now(UTC))
        echo(f"{fmt.cell(report.name)} was removed at {removed}.")
    print_secrets(report)


def print_secrets(report: NodeSecretsView) -> None:
    """Print the secrets that a node has received, and the next steps."""
    name = fmt.cell(report.name)
    if report.cluster_secret == "current":  # noqa: S105  # says which one, not its value
        echo(f"{name} has had the cluster secret, which gives access to all secrets.")
    elif report.secrets:
        echo(f"{name} has received these secrets:")
    else:
        echo(f"No secrets are recorded for {name}.")
    for secret in report.secrets:
        echo(f"  {fmt.cell(secret)}")
    if report.next_steps:
        echo("If the machine may be compromised:")
    for number, step in enumerate(report.next_steps, 1):
        echo(f"  {number}. {fmt.cell(step)}")


async def require_node_keys(client: Transport, args: argparse.Namespace) -> None:
    given = NodeKeyPolicyChange(body=NodeKeyPolicy(required=not args.off))
    print_reply(args, await client.call(REQUIRE_NODE_KEYS, given), _print_policy)


def _print_policy(policy: NodeKeysView) -> None:
    if not policy.required:
        echo("Workers can join and connect with the cluster secret again.")
    else:
        echo("Workers now need a join token to join, and their own key to connect.")
        if policy.secret_exposed:
            note(
                "Workers have known the cluster secret, which still admits members. "
                "Rotate it on the members; see /docs/secure/cluster-secret#rotating-the-cluster-secret in the manual."
            )
