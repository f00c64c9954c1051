"""`croncord run`: list, inspect and kill runs."""

import argparse
from datetime import UTC, datetime
from typing import Any

import msgspec

from croncord.cli import format as fmt
from croncord.cli.calling import add_operation, connected, print_reply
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
    add_alias,
    add_noun,
    add_verb,
    at_least_one,
    duration,
)
from croncord.cli.runs.approval import add_verbs_approval, print_inputs
from croncord.cli.runs.job_filter import add_job_and_tag, require_known_job
from croncord.cli.runs.logs import add_verb_log
from croncord.cli.runs.reference import (
    add_run_argument,
    find_active_group,
    find_active_runs,
    with_run,
)
from croncord.cli.since_until import add_since_and_until, since_and_until
from croncord.client.http import Transport
from croncord.client.typed import Reply
from croncord.client.waiting import wait_for_all_nodes, wait_until_ended
from croncord.domain.reasons import lost_cause, reason_words
from croncord.domain.runs.lifecycle import OPEN_STATES, Reason, RunState, Trigger
from croncord.domain.runs.status import FAILURE_STATES, UNSUCCESSFUL_STATES, shown_state
from croncord.errors import Conflict
from croncord.operations import Json
from croncord.operations.run_context import GET_RUN_CONTEXT, ImageChange
from croncord.operations.runs import (
    GET_RUN,
    KILL_RUN,
    LIST_RUNS,
    RESOLVE_RUN,
    ExecutionView,
    FilesView,
    KillBody,
    RunKill,
    RunQuery,
    RunRead,
    RunsQuery,
    RunView,
    RunWithOutcome,
    SeriesView,
    WaitView,
)

_SHOWN = 30
_EXAMPLE_ID = "06kh1v7qbs8n2g5m9k3d0r4c"


class Row(msgspec.Struct, frozen=True, kw_only=True):
    """A row of the run table: a run, or a series of skipped runs."""

    id: str
    job: str | None
    state: str
    reason: str | None
    nominal_time: str
    item: str = ""
    node: str | None = None
    exit_code: int | None = None
    signal: int | None = None
    duration_ms: int | None = None
    wait: WaitView | None = None
    error: str = ""
    detail: str = ""


def add_parser(nouns: Nouns[Any]) -> Verbs[Any]:
    verbs = add_noun(
        nouns,
        "run",
        "inspect and control runs: logs, artifacts, workflows (DAGs) and approvals",
        basic=("list", "show", "logs", "kill", "rerun"),
    )
    listing = add_verb(
        verbs,
        "list",
        connected(list_runs),
        "list runs, newest first",
        example="croncord run list --job backup --failed --since 12h",
    )
    add_job_and_tag(listing)
    add_run_filters(listing)
    show = add_verb(
        verbs,
        "show",
        with_run(show_run),
        "show the details of a run",
        example="croncord run show 06kh1v7qbs8n2g5m9k3d0r4c\ncroncord run show backup",
    )
    add_run_argument(show)
    add_verb_kill(verbs, "run", _EXAMPLE_ID)
    close = add_operation(
        verbs,
        "close",
        RESOLVE_RUN,
        lambda run: echo(f"Closed run {run.id} of {fmt.cell(run.job)} as {run.state}."),
        "close a lost run by recording its actual result",
        example="croncord run close 06kh1v7qbs8n2g5m9k3d0r4c --state succeeded --note 'dump is complete'",
    )
    close.add_argument(
        "--state", required=True, choices=("succeeded", "failed"), help="the actual result"
    )
    close.add_argument("--note", metavar="TEXT", help="explanation, saved in the run record")
    add_alias(verbs, "ls", of="list")
    add_verbs_approval(verbs)
    add_verb_log(verbs, "run", _EXAMPLE_ID)
    return verbs


def add_verb_kill(verbs: Verbs[Any], noun: str, example: str) -> None:
    """Add `kill` to `job` or `run`. `example` is the argument in the help."""
    kill = add_verb(
        verbs,
        "kill",
        connected(kill_run),
        "kill a running run and all its processes, or cancel a queued run",
        example=f"croncord {noun} kill {example} --grace 30 --wait\ncroncord {noun} kill backup --all",
    )
    add_run_argument(kill, "active")
    scope = kill.add_mutually_exclusive_group()
    scope.add_argument(
        "--group", action="store_true", help="kill all runs of this run's fan-out or rollout"
    )
    scope.add_argument(
        "--all",
        action="store_true",
        help="kill all active runs of the job; --json then prints a list",
    )
    kill.add_argument(
        "--grace",
        metavar="SECONDS",
        type=duration,
        help="time between SIGTERM and SIGKILL; default: the job's grace period",
    )
    kill.add_argument("--wait", action="store_true", help="wait until the run has finished")


def add_run_filters(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--state",
        action="append",
        choices=[s.value for s in RunState],
        metavar="STATE",
        help="only runs in this state (repeatable): %(choices)s",
    )
    parser.add_argument(
        "--failed",
        action="store_true",
        help=f"short for --state with each of {', '.join(sorted(FAILURE_STATES))}",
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


async def list_runs(client: Transport, args: argparse.Namespace) -> None:
    print_runs(await find_runs(client, args), as_json=args.json)


async def find_runs(client: Transport, args: argparse.Namespace) -> Reply[list[Row]]:
    """Return the matching runs, with one row in place of each long series of skipped runs."""
    names = ("job", "tag", "state", "reason", "node", "trigger")
    filters = {name: value for name in names if (value := getattr(args, name, None))}
    if args.failed:
        filters["state"] = sorted({*(args.state or ()), *(it.value for it in FAILURE_STATES)})
    filters["skipped"] = args.skipped or ("all" if args.json else "series")
    query = msgspec.convert(filters | await since_and_until(client, args), RunsQuery)
    found: list[Json] = []
    retention = None
    async for page in client.call_pages(LIST_RUNS, query, at_most=args.limit):
        retention = page.value.retention
        series = {each.after: _series_row(each) for each in page.value.skipped}
        rows = [{"id": ""}, *page.json["items"]]
        found += [row for run in rows for row in (run, series.get(run["id"])) if row and row["id"]]
    if args.job and not found:
        await require_known_job(client, args.job)
    if retention:
        note(f"note: {fmt.printable(retention.message)}")
    return Reply(found, list[Row])


def _series_row(series: SeriesView) -> Json:
    """Return the table row that represents a series of skipped runs."""
    more = "over " if series.is_more else ""
    return {
        "id": f"{more}{series.count} runs",
        "job": series.job,
        "state": RunState.SKIPPED.value,
        "reason": series.reason,
        "nominal_time": series.until,
    }


def print_runs(runs: Reply[list[Row]], *, as_json: bool, of_one_job: bool = False) -> None:
    if as_json:
        print_json(runs.json)
        return
    now = datetime.now(UTC)
    columns: list[Column[Row]] = [
        Column("RUN", lambda r: r.id),
        Column("JOB", lambda r: fmt.cell(r.job), priority="low" if of_one_job else "essential"),
        Column("STATE", lambda r: r.state, colour=state_colour),
        Column("REASON", _reason),
        Column("SCHEDULED", lambda r: fmt.when(r.nominal_time, now), priority="high"),
        Column("NODE", lambda r: fmt.cell(r.node)),
        Column("EXIT", format_exit, align="right"),
        Column("DURATION", lambda r: fmt.took(r.duration_ms), align="right"),
    ]
    if any(run.item for run in runs.value):
        columns.insert(2, Column("ITEM", lambda r: fmt.cell(r.item), priority="high"))
    if any(run.error for run in runs.value):
        columns.append(Column("ERROR", lambda r: fmt.cell(r.error), wraps=True))
    print_table(columns, runs.value, "No runs match.")


def format_exit(run: Row | RunView) -> str:
    """Format the exit code or the terminating signal."""
    if run.signal:
        return f"signal {run.signal}"
    return "-" if run.exit_code is None else str(run.exit_code)


async def show_run(client: Transport, args: argparse.Namespace) -> None:
    reply = await client.call(GET_RUN, RunQuery(run=args.run))
    change = None
    if not args.json and reply.value.image_digest and reply.value.state in UNSUCCESSFUL_STATES:
        change = (await client.call(GET_RUN_CONTEXT, RunRead(run=reply.value.id))).value.image
    print_reply(args, reply, lambda run: _print_run(run, change))


def _print_run(run: RunWithOutcome, change: ImageChange | None) -> None:
    echo(summary(run))
    if run.reason == "unreported":
        echo(
            f"  The job is autonomous, so the script may have run on {fmt.cell(run.delegated_to)}."
        )
    if run.error and run.error != run.detail:
        echo(f"  {fmt.printable(run.error)}")
    if run.hint:
        echo(f"  {fmt.printable(run.hint)}")
    if run.execution and run.exit_code == 127:
        echo(
            f"  Use the command's absolute path, or set the directory or PATH: croncord job edit {run.job}"
        )
    if len(run.outcome.runs) > 1:
        echo(f"Overall: {run.outcome.summary}.")
        if run.group:
            for line in failed_members(run):
                echo(line)
    if change and change.is_changed:
        before = fmt.printable(f"{change.from_image} ({change.from_digest})")
        echo(f"The image changed since the last success, which used {before}.")
    print_fields(_facts(run, datetime.now(UTC)))
    print_inputs(run)
    if run.excerpt:
        echo("last log lines:")
        for line in run.excerpt.splitlines():
            echo(f"  {fmt.printable(line)}")


def failed_members(run: RunWithOutcome, limit: int = 20) -> list[str]:
    """List the failures in a run's group."""
    lines = [
        f"  {fmt.cell(it.item or it.node)}: {it.state.replace('_', ' ')}, run {it.id}"
        for it in run.outcome.runs
        if it.state in UNSUCCESSFUL_STATES
    ]
    more = [f"  and {len(lines) - limit} more; --json lists all"] if lines[limit:] else []
    return lines[:limit] + more


def summary(run: RunView) -> str:
    """Summarize a run in one sentence."""
    state = run.state
    sentence = f"{fmt.cell(run.job)} {paint(state.replace('_', ' '), state_colour(shown_state(state, run.reason)))}"
    cause = lost_cause(run)
    if run.reason and not cause:
        sentence += f" ({reason_words(run.reason)})"
    if run.node and not cause.startswith(f"{run.node} "):
        sentence += f" on {fmt.cell(run.node)}"
    if run.duration_ms is not None:
        sentence += f" after {fmt.took(run.duration_ms)}"
    failed_with_exit = state == RunState.FAILED and format_exit(run) != "-"
    succeeded_with_code = state == RunState.SUCCEEDED and run.exit_code
    if failed_with_exit or succeeded_with_code:
        ended = format_exit(run)
        sentence += f", {ended}" if ended.startswith("signal") else f", exit code {ended}"
    return f"{sentence}: {fmt.cell(cause)}." if cause else f"{sentence}."


_RECOVERED = {
    "quorum": "the node was lost; the recovered logs contain everything that a majority of the log copies had on disk",
    "partial": "the node was lost; the logs may be incomplete",
}
_UNAVAILABLE = {
    "deleted": "no node; the logs were deleted to free disk space or by retention",
    "lost": "no node; all complete copies of the logs were lost",
    "unreachable": "no reachable node; start the nodes that are down",
}


def _facts(run: RunView, now: datetime) -> list[tuple[str, str]]:
    log = run.log
    messages = run.messages
    cut = run.log.truncated_bytes
    output = f"{fmt.size(log.bytes)} in {fmt.plural(log.lines, 'line')}"
    return [
        ("run", run.id),
        ("item", fmt.cell(run.item)),
        ("group", fmt.cell(run.group) + (" (canary run)" if run.is_canary else "")),
        ("job version", fmt.cell(run.job_version)),
        ("image", fmt.cell(run.image)),
        ("image digest", fmt.cell(run.image_digest)),
        *_execution_facts(run.execution),
        ("detail", fmt.cell(run.detail)),
        ("anomaly", fmt.cell(run.unusual)),
        ("waiting for", fmt.cell(run.waits_for)),
        ("scheduled", fmt.absolute(run.nominal_time, now)),
        ("business date", _unusual_business_date(run)),
        ("trigger", fmt.cell(run.trigger)),
        ("requested by", fmt.cell(run.by)),
        ("approved by", fmt.cell(run.approval and run.approval.by)),
        ("released by", fmt.cell(run.wait and run.wait.released_by)),
        ("attempt", str(run.attempt) if run.attempt > 1 else "-"),
        *((f"attempt {it.number} error", fmt.cell(it.error)) for it in run.attempts if it.error),
        ("started", fmt.absolute(run.started_at, now)),
        ("start delay", fmt.took(run.lateness_ms)),
        (
            "marked as lost" if run.state == "lost" else "finished",
            fmt.absolute(run.finished_at, now),
        ),
        ("exit", format_exit(run)),
        ("CPU time", _seconds(run.cpu_seconds)),
        ("peak memory", fmt.size(run.max_rss_bytes)),
        ("logs", output + (f"; {fmt.size(cut)} truncated" if cut else "")),
        ("artifacts", _describe_artifacts(run.files)),
        ("progress", fmt.cell(messages.progress)),
        ("metrics", fmt.cell(messages.metrics)),
        ("warnings", fmt.cell(messages.warnings)),
        ("annotations", fmt.cell(messages.notices)),
        ("outputs", fmt.cell(messages.outputs)),
        ("rejected outputs", fmt.cell(messages.rejected_outputs)),
        ("items printed", fmt.cell(messages.items_error or messages.item_count or None)),
        ("recovered", _RECOVERED.get(log.recovered, "-")),
        (
            "stored on",
            _UNAVAILABLE.get(log.unavailable or "", fmt.cell(log.copies)),
        ),
        ("kill", _describe_kill(run, now)),
    ]


def _unusual_business_date(run: RunView) -> str:
    is_scheduled_date = run.business_date == run.nominal_time.partition("T")[0]
    return "-" if is_scheduled_date else fmt.cell(run.business_date)


def _execution_facts(execution: ExecutionView | None) -> list[tuple[str, str]]:
    if execution is None:
        return []
    return [
        ("user", fmt.cell(execution.user)),
        ("directory", fmt.cell(execution.directory)),
        ("interpreter", fmt.cell(execution.interpreter)),
        ("PATH", fmt.cell(execution.path)),
    ]


def _describe_artifacts(files: FilesView) -> str:
    if not files.count and not files.left_out:
        return "-"
    text = f"{fmt.plural(files.count, 'file')}, {fmt.size(files.bytes)}"
    return text + (f"; {files.left_out} not stored" if files.left_out else "")


def _seconds(value: float | None) -> str:
    return "-" if value is None else f"{value:.2f} s"


def _describe_kill(run: RunView, now: datetime) -> str:
    if not (kill := run.kill):
        return "-"
    text = f"requested by {fmt.cell(kill.by)} {fmt.relative(kill.requested_at, now)}"
    if kill.survivors:
        return f"{text}; still running: process {fmt.cell(kill.survivors)}"
    if kill.is_unconfirmed:
        return f"{text}; {_unconfirmed(run)}"
    if kill.proof == "runtime":
        return f"{text}; the runtime confirmed that the container has stopped"
    if kill.confirmed_at:
        return f"{text}; all processes have exited"
    return f"{text}; pending: the node has not confirmed the kill yet"


def _unconfirmed(run: RunView) -> str:
    # This module is slow to import.
    from croncord.domain.runs.explanation import unconfirmed_kill_text  # noqa: PLC0415

    text = unconfirmed_kill_text(run.id, run.attempt, run.node, run.image)
    return f"not confirmed: {fmt.printable(text)}"


def _report_leftovers(run: RunView, *, has_waited: bool) -> int:
    """Print what may have survived a kill, and return the exit status."""
    if run.kill is None:
        return 0
    if has_waited and run.state == RunState.LOST and run.node_warning:
        note(f"The script may still be running on {fmt.cell(run.node)}.")
        return 1
    if run.kill.survivors:
        note(f"Still running: process {fmt.cell(run.kill.survivors)}.")
    if run.kill.is_unconfirmed:
        note(f"The kill was {_unconfirmed(run)}.")
    return 1 if run.kill.survivors or run.kill.is_unconfirmed else 0


async def kill_run(client: Transport, args: argparse.Namespace) -> int:
    """Request a kill and, with `--wait`, wait for it. Return 1 if work may have survived."""
    if args.group:
        return await _kill_group(client, args)
    replies = []
    for run_id in await find_active_runs(client, args.run, several=args.all):
        if reply := await _request_kill(client, args, run_id):
            replies.append(reply)
            if reply.value.node_warning:
                note(f"warning: {fmt.printable(reply.value.node_warning)}")
            if not args.json and (not args.wait or run_id != args.run):
                echo(f"Kill requested for run {run_id} of {fmt.cell(reply.value.job)}.")
    if args.wait:
        replies = [await wait_until_ended(client, it.value.id) for it in replies]
    if args.json:
        print_json([it.json for it in replies] if args.all else replies[0].json)
    status = 0
    for run in (it.value for it in replies):
        if args.wait and not args.json:
            echo(summary(run))
        status |= _report_leftovers(run, has_waited=args.wait)
    return status


async def _kill_group(client: Transport, args: argparse.Namespace) -> int:
    run_id = await find_active_group(client, args.run)
    body = KillBody(grace_seconds=args.grace, group=True)
    reply = await client.call(KILL_RUN, RunKill(run=run_id, body=body))
    if not args.wait:
        print_reply(args, reply, lambda _: echo(f"Killing the group of run {run_id}."))
        return 0
    ended = await wait_for_all_nodes(client, run_id)
    print_reply(args, ended, lambda run: echo(f"The group has ended: {run.outcome.summary}."))
    status = 0
    for member in ended.value.outcome.runs:
        if member.node and member.state in (RunState.KILLED, RunState.LOST):
            run = (await client.call(GET_RUN, RunQuery(run=member.id))).value
            status |= _report_leftovers(run, has_waited=True)
    return status


async def _request_kill(
    client: Transport, args: argparse.Namespace, run_id: str
) -> Reply[RunView] | None:
    """Return None if one of `--all` runs has finished since it was listed."""
    try:
        return await client.call(
            KILL_RUN, RunKill(run=run_id, body=KillBody(grace_seconds=args.grace))
        )
    except Conflict:
        if not args.all:
            raise
        run = (await client.call(GET_RUN, RunQuery(run=run_id))).value
        if run.state in OPEN_STATES or run.reason == "unreported":
            raise
    note(f"Run {run_id} has already finished.")
    return None


def _reason(run: Row) -> str:
    if run.reason == "unreported":
        return "unreported by its node"
    return fmt.cell(lost_cause(run) or run.reason or (run.wait and run.wait.summary))
