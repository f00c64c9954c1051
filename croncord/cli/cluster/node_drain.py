"""`croncord node drain` and `undrain`, for one node or all nodes with a label."""

import argparse
import asyncio
from collections.abc import Sequence
from typing import Any, Final

from croncord.cli import format as fmt
from croncord.cli.calling import connected, note_unconfirmed
from croncord.cli.output import echo, note, print_json
from croncord.cli.parser import Verbs, add_verb, option_type
from croncord.cli.progress import Progress, Steps
from croncord.client.http import Transport
from croncord.client.waiting import OUTAGE_SECONDS
from croncord.domain.health import named
from croncord.errors import FieldError, Invalid, NotFound
from croncord.operations.health_checks import runs_without_quorum, voters_in
from croncord.operations.nodes import (
    DRAIN_NODE,
    LIST_NODES,
    UNDRAIN_NODE,
    NodeRef,
    NodesQuery,
    NodeView,
)
from croncord.text.format import count
from croncord.text.parsing import pairs_text, parse_pairs

_MESSAGES: Final = {
    "drain": "Draining {}: no new runs start there, and runs in progress continue.",
    "undrain": "Undrained {}: new runs can start there again.",
}
_OPERATIONS: Final = {"drain": DRAIN_NODE, "undrain": UNDRAIN_NODE}
_PAUSE_SECONDS: Final = 1.0


def _label(text: str) -> str:
    """Reject a selector that would match unintended nodes, such as `rack=` without a value."""
    labels = parse_pairs(text)
    if not labels or not all(labels.values()):
        raise ValueError(f"{text[:64]!r} is not in KEY=VALUE format")
    return pairs_text(labels)


def add_drain(verbs: Verbs[Any]) -> None:
    drain = add_verb(
        verbs,
        "drain",
        connected(change_draining),
        "stop starting new runs on a node, or on all nodes with a label",
        example=(
            "croncord node drain node-2\ncroncord node drain --label rack=a --wait && reboot-rack a"
        ),
    )
    drain.add_argument(
        "--wait", action="store_true", help="wait until the drained nodes have no active runs"
    )
    undrain = add_verb(
        verbs,
        "undrain",
        connected(change_draining),
        "let drained nodes accept new runs again",
        example="croncord node undrain node-2\ncroncord node undrain --label rack=a",
    )
    for verb in (drain, undrain):
        verb.add_argument("node", metavar="NAME", nargs="?", help="node name")
        add_label_option(verb)


def add_label_option(verb: argparse.ArgumentParser) -> None:
    verb.add_argument(
        "--label",
        type=option_type(_label),
        action="append",
        metavar="KEY=VALUE",
        help="select nodes with this label; repeatable, and all labels must match",
    )


def label_selector(args: argparse.Namespace) -> str:
    """Return all `--label` values joined by commas; empty if there are none."""
    return ", ".join(args.label or ())


async def change_draining(client: Transport, args: argparse.Namespace) -> None:
    if (args.node is None) == (args.label is None):
        raise Invalid([FieldError("node", "specify either a node name or --label")])
    if args.label is not None:
        await _change_labelled(client, args)
        return
    reply = await client.call(_OPERATIONS[args.verb], NodeRef(name=args.node))
    if not args.json:
        echo(_MESSAGES[args.verb].format(fmt.cell(args.node)))
    if args.verb == "drain":
        _warn_of_adopted_entries([reply.value])
        await note_unconfirmed(client, nodes={args.node})
        if args.wait:
            await _wait_until_idle(client, {args.node})
    if args.json:
        print_json(reply.json)


async def _change_labelled(client: Transport, args: argparse.Namespace) -> None:
    labels = label_selector(args)
    found = (await client.call(LIST_NODES, NodesQuery(label=labels))).value.items
    if not found:
        raise NotFound(
            f"no node has the label {labels}", hint="Run `croncord node list` to see the labels."
        )
    is_drain = args.verb == "drain"
    others = [node for node in found if node.draining != is_drain]
    with Steps("Draining" if is_drain else "Undraining", len(others)) as steps:
        for node in others:
            steps.step(node.name)
            await client.call(_OPERATIONS[args.verb], NodeRef(name=node.name))
    names = {node.name for node in found}
    if not args.json:
        machines = fmt.plural(len(found), "node")
        echo(_MESSAGES[args.verb].format(f"{machines} with {fmt.printable(labels)}"))
    if is_drain:
        before = [node for node in found if node.draining]
        if before:
            note(
                f"Already draining: {_named(before)}. A later `node undrain` with the same --label will undrain these nodes too."
            )
        _warn_of_adopted_entries(found)
        await note_unconfirmed(client, nodes=names)
        await _warn_of_quorum_loss(client, names)
        if args.wait:
            await _wait_until_idle(client, names)
    elif down := [node for node in found if node.state == "down"]:
        note(f"Still down: {_named(down)}.")
    if args.json:
        nodes = (await client.call(LIST_NODES, NodesQuery())).json["items"]
        print_json([node for node in nodes if node["name"] in names])


def _warn_of_adopted_entries(nodes: Sequence[NodeView]) -> None:
    if hosts := [node for node in nodes if node.adopted_entries]:
        entries = sum(node.adopted_entries for node in hosts)
        note(
            f"warning: nothing runs {count(entries, 'adopted entry', 'adopted entries')} of "
            f"{_named(hosts)} during the drain. For cron or systemd to take over, run "
            "`croncord discover release --node NAME`."
        )


async def _warn_of_quorum_loss(client: Transport, names: set[str]) -> None:
    """Warn if the cluster would lose its quorum while all of these nodes are down."""
    nodes = (await client.call(LIST_NODES, NodesQuery())).value.items
    voters = voters_in(nodes)
    here = sum(node.name in names for node in voters)
    left = sum(node.name not in names and node.state != "down" for node in voters)
    if here and left <= len(voters) // 2:
        note(
            f"These nodes include {here} of {fmt.plural(len(voters), 'voter')}. "
            "If they are all down at once, the cluster loses its quorum and "
            f"{runs_without_quorum(nodes)} on any node."
        )


async def _wait_until_idle(client: Transport, names: set[str]) -> None:
    """Wait for two consecutive polls without active runs, since a new run may be in flight."""
    idle_polls = 0
    is_announced = False
    with Progress("Waiting") as progress:
        while True:
            reply = await client.call(
                LIST_NODES, NodesQuery(), retry_unreachable_seconds=OUTAGE_SECONDS
            )
            busy = [node for node in reply.value.items if node.name in names and node.open_runs]
            idle_polls = 0 if busy else idle_polls + 1
            if idle_polls == 2:
                break
            if busy:
                runs = fmt.plural(sum(node.open_runs for node in busy), "run")
                text = f"for {runs} on {_named(busy)}"
                if not is_announced:
                    note(f"Waiting {text}.")
                    is_announced = True
                progress.tell(1 - len(busy) / len(names), text)
            await asyncio.sleep(_PAUSE_SECONDS)
    note("Drain complete: no active runs remain.")


def _named(nodes: Sequence[NodeView]) -> str:
    return named([fmt.cell(node.name) for node in nodes])
