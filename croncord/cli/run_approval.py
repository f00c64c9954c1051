"""`croncord run approve` and `reject`: the word of a second person."""

import argparse
from typing import Any

from croncord.cli import words
from croncord.cli.calling import connected
from croncord.cli.client import Client
from croncord.cli.output import say, say_json
from croncord.cli.parser import Verbs, add_old_name, add_verb
from croncord.cli.wire import path_of


def add_verbs_approval(verbs: Verbs[Any]) -> None:
    """Add `approve` and `reject`."""
    approve = add_verb(
        verbs,
        "approve",
        connected(approve_run),
        "approve a run that another user requested",
        example="croncord run approve 06kh1v7qbs8n2g5m9k3d0r4c",
    )
    approve.add_argument("run", metavar="RUN", help="run ID")
    refuse = add_verb(
        verbs,
        "reject",
        connected(refuse_run),
        "reject a run that is waiting for approval",
        example="croncord run reject 06kh1v7qbs8n2g5m9k3d0r4c --note 'not before the release'",
    )
    refuse.add_argument("run", metavar="RUN", help="run ID")
    refuse.add_argument(
        "--note",
        default="",
        metavar="TEXT",
        help="reason for the rejection, saved in the run record",
    )
    add_old_name(verbs, "refuse", of="reject")


async def approve_run(client: Client, args: argparse.Namespace) -> None:
    """Approve a run."""
    run = await client.post(path_of("runs", args.run, "approve"), {}, repeatable=True)
    _tell(run, "approved", as_json=args.json)


async def refuse_run(client: Client, args: argparse.Namespace) -> None:
    """Refuse a run."""
    body = {"note": args.note}
    run = await client.post(path_of("runs", args.run, "refuse"), body, repeatable=True)
    _tell(run, "rejected", as_json=args.json)


def _tell(run: dict[str, Any], how: str, *, as_json: bool) -> None:
    if as_json:
        say_json(run)
    else:
        say(f"Run {run['id']} of {words.cell(run['job'])} was {how}.")
