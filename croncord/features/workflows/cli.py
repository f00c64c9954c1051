"""`croncord run workflow`, `continue` and `rerun`: inspect and retry workflow steps."""

import argparse
from typing import Any

from croncord.cli import format as fmt
from croncord.cli.calling import connected
from croncord.cli.output import Column, echo, note, print_json, print_table, state_colour
from croncord.cli.parser import Verbs, add_old_name, add_verb, pair
from croncord.cli.runs.start import start
from croncord.cli.runs.wait_for_workflow import wait_for_workflow
from croncord.client.http import Client
from croncord.client.wire import path_of


def add_verbs(verbs: Verbs[Any]) -> None:
    flow = add_verb(
        verbs,
        "workflow",
        connected(show_flow),
        "show the state of each step in the workflow (DAG) that a run belongs to",
        example="croncord run workflow 06kh1v7qbs8n2g5m9k3d0r4c",
    )
    flow.add_argument("run", metavar="RUN", help="run ID")
    add_wait_option(flow)
    add_old_name(verbs, "flow", of="workflow")
    continue_parser = add_verb(
        verbs,
        "continue",
        connected(continue_flow),
        "retry a workflow from a step that did not succeed; the downstream steps run afterward",
        example="croncord run continue 06kh1v7qbs8n2g5m9k3d0r4c --env DAY=2026-11-24",
    )
    continue_parser.add_argument("run", metavar="RUN", help="run ID")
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
    again = add_verb(
        verbs,
        "rerun",
        connected(rerun),
        "run a job again with the same parameters, scheduled time and upstream results",
        example="croncord run rerun 06kh1v7qbs8n2g5m9k3d0r4c --wait",
    )
    again.add_argument("run", metavar="RUN", help="run ID")
    add_wait_option(again)


def add_wait_option(parser: argparse.ArgumentParser) -> None:
    """Add `--wait`, which waits for a whole workflow."""
    parser.add_argument(
        "--wait",
        action="store_true",
        help="wait until the workflow finishes; exits with 1 unless the whole workflow succeeded",
    )


async def show_flow(client: Client, args: argparse.Namespace) -> int:
    """Print the steps of a workflow; with `--wait`, once it has finished."""
    if args.wait:
        return await report_workflow(client, args.run, as_json=args.json)
    flow = await client.get(path_of("flows", args.run))
    if args.json:
        print_json(flow)
    else:
        _print_steps(flow)
        if "outcome" in flow:  # older servers do not send it
            echo(_result(flow))
    return 0


def _result(flow: dict[str, Any]) -> str:
    return f"Workflow {flow['outcome']}: {fmt.printable(flow['summary'])}."


async def report_workflow(
    client: Client, run_id: str, *, as_json: bool, quiet: bool = False
) -> int:
    """Wait for the workflow of a run, print its result, and return the exit status.

    `quiet` leaves standard output to the logs.
    """
    flow = await wait_for_workflow(client, run_id)
    result = _result(flow)
    if quiet:
        note(result)
    elif as_json:
        print_json(flow)
    else:
        _print_steps(flow)
        echo(result)
    return 0 if flow["outcome"] == "succeeded" else 1


async def report_retry(
    client: Client, args: argparse.Namespace, run: dict[str, Any], message: str
) -> int:
    """Print a new run of a workflow step, or with `--wait` the result of its workflow."""
    if args.wait:
        note(message)
        return await report_workflow(client, run["id"], as_json=args.json)
    if args.json:
        print_json(run)
    else:
        echo(message)
    return 0


def _print_steps(flow: dict[str, Any]) -> None:
    rows = [
        {**part, **(run or {}), "told": _step_details(part, run)}
        for part in flow["parts"]
        for run in _lines(part)
    ]
    columns: list[Column[Any]] = [
        Column("JOB", lambda r: fmt.cell(r["job"])),
        Column("STATE", lambda r: r["state"], colour=state_colour),
        Column("RUN", lambda r: fmt.cell(r.get("id"))),
        Column("NODE", lambda r: fmt.cell(r.get("node"))),
        Column("TYPICAL DURATION", lambda r: fmt.took(r["usual_ms"]), align="right"),
        Column("DEPENDS ON", lambda r: fmt.cell(r["after"])),
        Column("DETAILS", lambda r: fmt.cell(r["told"])),
    ]
    print_table(columns, rows, "")


def _lines(part: dict[str, Any]) -> list[dict[str, Any] | None]:
    """Return a step's runs, preceded by None if the step is waiting or was not started."""
    to_come = [None] if part["state"] in {"waiting", "not_started"} else []
    return [*to_come, *part["runs"]]


def _step_details(part: dict[str, Any], run: dict[str, Any] | None) -> str:
    if part["text"] and run is _lines(part)[0]:
        return str(part["text"])
    if run is None or run["state"] == "succeeded":
        return ""
    signal, code = run["signal"], run["exit_code"]
    reason = str(run["reason"] or "").replace("_", " ")
    ended = f"signal {signal}" if signal else f"exit {code}" if code else ""
    last_line = run["excerpt"].rstrip().rpartition("\n")[2].strip()
    has_cause = run["reason"] not in (None, "dependency_failed")
    detail = run["detail"] if has_cause and not run["started_at"] else ""
    return ": ".join(filter(None, (reason, ended, last_line or detail)))


async def rerun(client: Client, args: argparse.Namespace) -> int:
    """Run a run's job again with the same inputs."""
    run = await client.post(path_of("runs", args.run, "rerun"))
    message = f"Rerunning {fmt.cell(run['job'])} as run {run['id']}."
    return await report_retry(client, args, run, message)


async def continue_flow(client: Client, args: argparse.Namespace) -> int:
    """Retry a workflow from the given run's step."""
    body: dict[str, Any] = {"parameters": dict(args.param)}
    if args.env is not None:
        body["environment"] = dict(args.env)
    failed = await client.get(path_of("runs", args.run)) if args.param else {"job_id": ""}
    run = await start(client, path_of("runs", args.run, "continue"), body, job=failed["job_id"])
    message = (
        f"Retrying {fmt.cell(run['job'])} as run {run['id']}. Its downstream steps will follow."
    )
    if run["finished_at"]:
        message = (
            f"The retry of this run is run {run['id']}, which has already finished: {run['state']}. "
            f"To repeat it, run `croncord run rerun {run['id']}`."
        )
    return await report_retry(client, args, run, message)
