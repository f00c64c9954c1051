"""`croncord run`: list, inspect and kill runs."""

import argparse
from datetime import UTC, datetime
from typing import Any

from croncord.cli import format as fmt
from croncord.cli.calling import connected
from croncord.cli.output import (
    Column,
    echo,
    note,
    paint,
    print_fields,
    print_json,
    print_table,
    state_colour,
)
from croncord.cli.parser import (
    Nouns,
    SingleValue,
    Verbs,
    add_noun,
    add_verb,
    at_least_one,
    duration,
)
from croncord.cli.runs.approval import add_verbs_approval, print_inputs
from croncord.cli.runs.logs import add_verb_log
from croncord.cli.runs.wait import wait_until_ended
from croncord.cli.since_until import add_since_and_until, since_and_until
from croncord.client.http import Client
from croncord.client.wire import path_of
from croncord.domain.runs.lifecycle import Reason, RunState, Trigger

_SHOWN = 30


def add_parser(nouns: Nouns[Any]) -> Verbs[Any]:
    verbs = add_noun(
        nouns, "run", "inspect and control runs: logs, artifacts, workflows (DAGs) and approvals"
    )
    listing = add_verb(
        verbs,
        "list",
        connected(list_runs),
        "list runs, newest first",
        example="croncord run list --job backup --state failed --since 2026-11-01",
    )
    listing.add_argument("--job", action=SingleValue, metavar="NAME", help="only runs of this job")
    add_run_filters(listing)
    show = add_verb(
        verbs,
        "show",
        connected(show_run),
        "show the details of a run",
        example="croncord run show 06kh1v7qbs8n2g5m9k3d0r4c",
    )
    show.add_argument("run", metavar="RUN", help="run ID")
    kill = add_verb(
        verbs,
        "kill",
        connected(kill_run),
        "kill a running run and all its processes, or cancel a queued run",
        example="croncord run kill 06kh1v7qbs8n2g5m9k3d0r4c --grace 30 --wait",
    )
    kill.add_argument("run", metavar="RUN", help="run ID")
    kill.add_argument(
        "--grace",
        metavar="SECONDS",
        type=duration,
        help="time between SIGTERM and SIGKILL; default: the job's grace period",
    )
    kill.add_argument("--wait", action="store_true", help="wait until the run has finished")
    add_verbs_approval(verbs)
    add_verb_log(verbs)
    return verbs


def add_run_filters(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--state",
        action="append",
        choices=[s.value for s in RunState],
        metavar="STATE",
        help="only runs in this state (repeatable): %(choices)s",
    )
    parser.add_argument(
        "--reason",
        action="append",
        choices=[r.value for r in Reason],
        metavar="REASON",
        help="only runs with this reason (repeatable): %(choices)s",
    )
    parser.add_argument(
        "--node", action="append", metavar="NAME", help="only runs on this node (repeatable)"
    )
    parser.add_argument(
        "--trigger",
        action="append",
        choices=[t.value for t in Trigger],
        metavar="TRIGGER",
        help="only runs with this trigger (repeatable): %(choices)s",
    )
    add_since_and_until(parser)
    parser.add_argument(
        "--skipped",
        action=SingleValue,
        choices=("all", "none", "series", "unpaused"),
        help="how to list skipped runs: 'all' lists each one; 'none' hides them; 'series' collapses a long series of "
        "skipped runs into one line; 'unpaused' is like 'series' but hides the skipped runs of paused jobs; "
        "default: 'series' ('all' if you use --json)",
    )
    parser.add_argument(
        "--limit",
        type=at_least_one,
        default=_SHOWN,
        metavar="N",
        help=f"maximum number of runs; default: {_SHOWN}",
    )


async def list_runs(client: Client, args: argparse.Namespace) -> None:
    print_runs(await find_runs(client, args), as_json=args.json)


async def find_runs(client: Client, args: argparse.Namespace) -> list[dict[str, Any]]:
    """Return the matching runs, with one row in place of each long series of skipped runs."""
    names = ("job", "state", "reason", "node", "trigger")
    query = {name: getattr(args, name) for name in names} | await since_and_until(client, args)
    how = args.skipped or ("all" if args.json else "series")
    if how == "all":
        return await client.items(path_of("runs"), query, at_most=args.limit)
    found: list[dict[str, Any]] = []
    async for page in client.pages(path_of("runs"), {**query, "skipped": how}, at_most=args.limit):
        series = {each["after"]: _series_row(each) for each in page["skipped"]}
        rows = [{"id": ""}, *page["items"]]
        found += [row for run in rows for row in (run, series.get(run["id"])) if row and row["id"]]
    return found


def _series_row(series: dict[str, Any]) -> dict[str, Any]:
    """Return the table row that represents a series of skipped runs."""
    more = "over " if series["is_more"] else ""
    return {
        "id": f"{more}{series['count']} runs",
        "job": series["job"],
        "state": RunState.SKIPPED.value,
        "reason": series["reason"],
        "nominal_time": series["until"],
    }


def print_runs(runs: list[dict[str, Any]], *, as_json: bool) -> None:
    if as_json:
        print_json(runs)
        return
    now = datetime.now(UTC)
    columns: list[Column[Any]] = [
        Column("RUN", lambda r: r["id"]),
        Column("JOB", lambda r: fmt.cell(r["job"])),
        Column("STATE", lambda r: r["state"], colour=state_colour),
        Column("REASON", lambda r: fmt.cell(r.get("reason"))),
        Column("SCHEDULED", lambda r: fmt.relative(r["nominal_time"], now)),
        Column("NODE", lambda r: fmt.cell(r.get("node"))),
        Column("EXIT", format_exit, align="right"),
        Column("DURATION", lambda r: fmt.took(r.get("duration_ms")), align="right"),
    ]
    print_table(columns, runs, "No runs match.")


def format_exit(run: dict[str, Any]) -> str:
    """Format the exit code or the terminating signal."""
    if run.get("signal"):
        return f"signal {run['signal']}"
    code = run.get("exit_code")
    return "-" if code is None else str(code)


async def show_run(client: Client, args: argparse.Namespace) -> None:
    run = await client.get(path_of("runs", args.run))
    if args.json:
        print_json(run)
        return
    echo(summary(run))
    if len((outcome := run.get("outcome", {})).get("runs", ())) > 1:
        echo(f"Overall: {outcome['summary']}.")
    print_fields(_facts(run, datetime.now(UTC)))
    print_inputs(run)
    if run.get("excerpt"):
        echo("last log lines:")
        for line in str(run["excerpt"]).splitlines():
            echo(f"  {fmt.printable(line)}")


def summary(run: dict[str, Any]) -> str:
    """Summarize a run in one sentence."""
    state = str(run["state"])
    sentence = f"{fmt.cell(run['job'])} {paint(state.replace('_', ' '), state_colour(state))}"
    if run.get("reason"):
        sentence += f" ({str(run['reason']).replace('_', ' ')})"
    if run.get("node"):
        sentence += f" on {fmt.cell(run['node'])}"
    if run.get("duration_ms") is not None:
        sentence += f" after {fmt.took(run['duration_ms'])}"
    if state == RunState.FAILED and format_exit(run) != "-":
        ended = format_exit(run)
        sentence += f", {ended}" if ended.startswith("signal") else f", exit code {ended}"
    return sentence + "."


_RECOVERED = {
    "quorum": "the node was lost; the recovered logs contain everything that a majority of the log copies had on disk",
    "partial": "the node was lost; the logs may be incomplete",
}
_UNAVAILABLE = {
    "deleted": "no node; the logs were deleted to free disk space or by retention",
    "lost": "no node; all complete copies of the logs were lost",
    "unreachable": "no reachable node; start the nodes that are down",
}


def _facts(run: dict[str, Any], now: datetime) -> list[tuple[str, str]]:
    log = run.get("log") or {}
    cut = log.get("truncated_bytes") or 0
    messages = run.get("messages") or {}
    output = f"{fmt.size(log.get('bytes', 0))} in {fmt.plural(log.get('lines', 0), 'line')}"
    return [
        ("run", run["id"]),
        ("job version", fmt.cell(run.get("job_version"))),
        ("detail", fmt.cell(run.get("detail"))),
        ("anomaly", fmt.cell(run.get("unusual"))),
        ("waiting for", fmt.cell(run.get("waits_for"))),
        ("scheduled", fmt.absolute(run["nominal_time"], now)),
        ("trigger", fmt.cell(run.get("trigger"))),
        ("requested by", fmt.cell(run.get("by"))),
        ("approved by", fmt.cell((run.get("approval") or {}).get("by"))),
        ("attempt", fmt.cell(run.get("attempt"))),
        ("started", fmt.absolute(run.get("started_at"), now)),
        ("start delay", fmt.took(run.get("lateness_ms"))),
        ("finished", fmt.absolute(run.get("finished_at"), now)),
        ("exit", format_exit(run)),
        ("CPU time", _seconds(run.get("cpu_seconds"))),
        ("peak memory", fmt.size(run.get("max_rss_bytes"))),
        ("logs", output + (f"; {fmt.size(cut)} truncated" if cut else "")),
        ("artifacts", _describe_artifacts(run.get("files") or {})),
        ("progress", fmt.cell(messages.get("progress"))),
        ("metrics", fmt.cell(messages.get("metrics"))),
        ("annotations", fmt.cell(messages.get("notices"))),
        ("outputs", fmt.cell(messages.get("outputs"))),
        ("rejected outputs", fmt.cell(messages.get("rejected_outputs"))),
        ("recovered", _RECOVERED.get(log.get("recovered") or "", "-")),
        (
            "stored on",
            _UNAVAILABLE.get(log.get("unavailable") or "", fmt.cell(log.get("copies"))),
        ),
        ("kill", _describe_kill(run.get("kill"), now)),
    ]


def _describe_artifacts(files: dict[str, Any]) -> str:
    if not files.get("count") and not files.get("left_out"):
        return "-"
    text = f"{fmt.plural(files['count'], 'file')}, {fmt.size(files['bytes'])}"
    return text + (f"; {files['left_out']} not stored" if files["left_out"] else "")


def _seconds(value: float | None) -> str:
    return "-" if value is None else f"{value:.2f} s"


def _describe_kill(kill: dict[str, Any] | None, now: datetime) -> str:
    if not kill:
        return "-"
    text = f"requested by {fmt.cell(kill.get('by'))} {fmt.relative(kill['requested_at'], now)}"
    if kill.get("survivors"):
        return f"{text}; still running: process {fmt.cell(kill['survivors'])}"
    if kill.get("confirmed_at"):
        return f"{text}; all processes have exited"
    return f"{text}; pending: the node has not confirmed the kill yet"


async def kill_run(client: Client, args: argparse.Namespace) -> int:
    """Request a kill and, with `--wait`, wait for it. Return 1 if processes survived."""
    body = {} if args.grace is None else {"grace_seconds": args.grace}
    run = await client.post(path_of("runs", args.run, "kill"), body, repeatable=True)
    if args.wait:
        run = await wait_until_ended(client, run["id"])
    survivors = (run.get("kill") or {}).get("survivors")
    if args.json:
        print_json(run)
    elif args.wait:
        echo(summary(run))
    else:
        echo(f"Kill requested for run {run['id']} of {fmt.cell(run['job'])}.")
    if survivors:
        note(f"Still running: process {fmt.cell(survivors)}.")
        return 1
    return 0
