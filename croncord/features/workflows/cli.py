"""`croncord run workflow`, `continue` and `rerun`: inspect and rerun workflow steps."""

import argparse
from typing import Any

from croncord.cli import format as fmt
from croncord.cli.calling import print_reply
from croncord.cli.output import echo, note
from croncord.cli.parser import Verbs, add_verb, pair
from croncord.cli.runs.reference import add_run_argument, with_run
from croncord.cli.runs.start import start
from croncord.cli.runs.workflows import describe_result, print_steps, report_workflow
from croncord.client.http import Transport
from croncord.client.typed import Reply
from croncord.domain.runs.status import status
from croncord.features.workflows.operations import CONTINUE_WORKFLOW
from croncord.operations import Json
from croncord.operations.runs import (
    GET_RUN,
    GET_WORKFLOW,
    RERUN,
    RunQuery,
    RunRef,
    RunView,
    WorkflowQuery,
)


def add_verbs(verbs: Verbs[Any]) -> None:
    flow = add_verb(
        verbs,
        "workflow",
        with_run(show_flow),
        "show the state of each step in the workflow (DAG) that a run belongs to",
        example="croncord run workflow 06kh1v7qbs8n2g5m9k3d0r4c",
    )
    add_run_argument(flow)
    add_wait_option(flow)
    continue_parser = add_verb(
        verbs,
        "continue",
        with_run(continue_flow, "newest finished"),
        "rerun a workflow from a step that did not succeed; the downstream steps run afterward. "
        "For a fan-out or rollout, rerun all runs of the group that did not succeed",
        example="croncord run continue 06kh1v7qbs8n2g5m9k3d0r4c --env DAY=2026-11-24",
    )
    add_run_argument(continue_parser, "newest finished")
    add_wait_option(continue_parser)
    continue_parser.add_argument(
        "--param",
        action="append",
        default=[],
        type=pair,
        metavar="NAME=VALUE",
        help="override a parameter; use NAME=@PATH for an input file; repeatable",
    )
    continue_parser.add_argument(
        "--env",
        action="append",
        type=pair,
        metavar="KEY=VALUE",
        help="environment variable for the new run; repeatable; if you use this option, none of the variables passed to the original run are reused",
    )
    continue_parser.add_argument(
        "--no-dependents",
        action="store_true",
        help="do not start the downstream steps; those that have run are then outdated",
    )
    again = add_verb(
        verbs,
        "rerun",
        with_run(rerun, "newest finished"),
        "rerun a job with the same parameters, scheduled time and upstream results",
        example="croncord run rerun 06kh1v7qbs8n2g5m9k3d0r4c --wait",
    )
    add_run_argument(again, "newest finished")
    add_wait_option(again)


def add_wait_option(parser: argparse.ArgumentParser) -> None:
    """Add `--wait`, which waits for a whole workflow."""
    parser.add_argument(
        "--wait",
        action="store_true",
        help="wait until the workflow finishes; exits with 1 unless the whole workflow succeeded",
    )


async def show_flow(client: Transport, args: argparse.Namespace) -> int:
    """Print the steps of a workflow; with `--wait`, once it has finished."""
    if args.wait:
        return await report_workflow(client, args.run, as_json=args.json)
    reply = await client.call(GET_WORKFLOW, WorkflowQuery(flow=args.run))
    print_reply(args, reply, print_steps)
    if not args.json:
        echo(describe_result(reply.value))
    return 0


async def _report_rerun(
    client: Transport, args: argparse.Namespace, reply: Reply[RunView], message: str
) -> int:
    """Print a new run of a workflow step, or with `--wait` the result of its workflow."""
    if args.wait:
        note(message)
        return await report_workflow(client, reply.value.id, as_json=args.json)
    print_reply(args, reply, lambda _: echo(message))
    return 0


async def rerun(client: Transport, args: argparse.Namespace) -> int:
    """Rerun a run's job with the same inputs."""
    earlier = (await client.call(GET_RUN, RunQuery(run=args.run))).value
    if earlier.reason == "unreported":
        node = fmt.cell(earlier.delegated_to)
        note(f"warning: {node} has not reported that run, and may already have run it.")
    reply = await client.call(RERUN, RunRef(run=args.run))
    run = reply.value
    if run.node_warning and earlier.reason != "unreported":
        note(f"warning: {fmt.printable(run.node_warning)}")
    message = f"Rerunning {fmt.cell(run.job)} as run {run.id}."
    if run.finished_at:
        message = f"The rerun is run {run.id}, which has already finished: {run.state}."
    return await _report_rerun(client, args, reply, message)


async def continue_flow(client: Transport, args: argparse.Namespace) -> int:
    """Rerun a workflow from the given run's step."""
    body: Json = {"parameters": dict(args.param)}
    if args.env is not None:
        body["environment"] = dict(args.env)
    if args.no_dependents:
        body["fire_dependents"] = False
    job = (await client.call(GET_RUN, RunQuery(run=args.run))).value.job_id if args.param else ""
    reply = await start(client, CONTINUE_WORKFLOW, RunRef(run=args.run), body, job=job)
    run = reply.value
    message = f"Rerunning {fmt.cell(run.job)} as run {run.id}."
    if run.group:
        message = (
            f"Rerunning the runs of {fmt.cell(run.job)} that did not succeed; see run {run.id}."
        )
    elif run.fire_dependents:
        message += " Its downstream steps will follow."
    if run.finished_at:
        has_work_left = run.group and status(run).group not in ("succeeded", "nothing", "left")
        message = (
            f"The rerun is run {run.id}, which has already finished: {run.state}. "
            f"To rerun that one, use `croncord run {'continue' if has_work_left else 'rerun'} {run.id}`."
        )
    return await _report_rerun(client, args, reply, message)
