"""`croncord run approve` and `reject`, and the list of inputs that an approver reviews."""

import argparse
from typing import Any

from croncord.cli import format as fmt
from croncord.cli.calling import connected, print_reply
from croncord.cli.output import ask, can_ask, echo, note
from croncord.cli.parser import Verbs, add_verb
from croncord.client.http import Transport
from croncord.domain.runs.approval_text import input_lines, option_lines
from croncord.operations.runs import (
    APPROVE_RUN,
    GET_RUN,
    REJECT_RUN,
    RefuseBody,
    RunQuery,
    RunRef,
    RunRejection,
    RunView,
)


def add_verbs_approval(verbs: Verbs[Any]) -> None:
    approve = add_verb(
        verbs,
        "approve",
        connected(approve_run),
        "approve a run that another user requested",
        example="croncord run approve 06kh1v7qbs8n2g5m9k3d0r4c",
    )
    approve.add_argument("run", metavar="RUN", help="run ID")
    approve.add_argument("--yes", action="store_true", help="do not ask for confirmation")
    refuse = add_verb(
        verbs,
        "reject",
        connected(reject_run),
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


def print_inputs(run: RunView) -> None:
    """Print all values and input files of a run, in full."""
    if lines := input_lines(run.environment, run.secrets, run.given):
        echo("inputs:")
    for line in lines:
        echo(f"  {fmt.printable(line)}")


def _print_request(run: RunView) -> None:
    where = f" on {fmt.cell(run.target)}" if run.target else ""
    if run.group:
        where = f" for {fmt.cell(run.item or run.target)}"
    job = f"{fmt.cell(run.job)} (version {run.job_version}){where}"
    echo(f"{fmt.cell(run.by or 'An upstream job')} requested a run of {job}.")
    if run.group:
        echo(f"The approval covers all requested runs of its group of {run.shard_count}.")
    is_released = run.wait is not None and run.wait.end == "released"
    for line in option_lines(run.business_date, is_released=is_released):
        echo(line)
    print_inputs(run)


async def approve_run(client: Transport, args: argparse.Namespace) -> int:
    """Print the inputs of a run and approve it; in a terminal, ask first."""
    if not args.json:
        run = (await client.call(GET_RUN, RunQuery(run=args.run))).value
        if run.state == "pending" and run.approval and not run.approval.by:
            _print_request(run)
            if not args.yes and can_ask() and not ask("Approve this run?"):
                note("The run is still waiting for approval.")
                return 1
    reply = await client.call(APPROVE_RUN, RunRef(run=args.run))
    print_reply(args, reply, lambda run: _print_decision(run, "approved"))
    return 0


async def reject_run(client: Transport, args: argparse.Namespace) -> None:
    rejection = RunRejection(run=args.run, body=RefuseBody(note=args.note))
    reply = await client.call(REJECT_RUN, rejection)
    print_reply(args, reply, lambda run: _print_decision(run, "rejected"))


def _print_decision(run: RunView, how: str) -> None:
    echo(f"Run {run.id} of {fmt.cell(run.job)} was {how}.")
