"""`croncord job run` and `why`: start a job, and explain its scheduled runs."""

import argparse
import contextlib
import re
import uuid
from datetime import UTC, datetime
from typing import Any

from croncord.cli import format as fmt
from croncord.cli.calling import connected
from croncord.cli.jobs.bulk import add_bulk_options, is_bulk
from croncord.cli.jobs.bulk_run import run_jobs
from croncord.cli.jobs.checks import note_warnings, print_with_warnings, warnings_of
from croncord.cli.output import echo, note, print_json
from croncord.cli.parser import Verbs, add_verb, choose_common_options, moment, pair
from croncord.cli.runs.commands import failed_members, summary
from croncord.cli.runs.logs import follow_run
from croncord.cli.runs.start import start
from croncord.cli.runs.workflows import report_workflow
from croncord.client.http import Transport
from croncord.client.waiting import (
    wait_for_all_nodes,
    wait_until_ended,
    with_start_decided,
    with_wait_begun,
)
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.status import FAILURE_STATES, status
from croncord.errors import CronCordError
from croncord.operations import Json
from croncord.operations import jobs as ops
from croncord.operations.runs import RunView, RunWithOutcome


def add_verbs(verbs: Verbs[Any]) -> None:
    _add_run(verbs)
    _add_why(verbs)


def _add_why(verbs: Verbs[Any]) -> None:
    why = add_verb(
        verbs,
        "why",
        connected(show_why),
        "explain what happened to a scheduled run, and why a job is not running",
        example=(
            "croncord job why backup\n"
            "croncord job why backup --at $(date -I)T02:30:00Z\n"
            "croncord job why backup --at 'yesterday 02:30'   # in the job's time zone"
        ),
    )
    why.add_argument("job", metavar="NAME", help="job name")
    why.add_argument(
        "--at",
        default="",
        metavar="TIME",
        help="scheduled time that you want explained, in the job's time zone unless it has an offset; default: now",
    )
    why.add_argument(
        "-v",
        "--verbose",
        action="store_true",
        help="also show the leader's term and the rule behind each step",
    )


async def show_why(client: Transport, args: argparse.Namespace) -> None:
    """Print the timeline of a scheduled run, the job's current status and its next run."""
    reply = await client.call(ops.EXPLAIN_JOB, ops.WhyQuery(job=args.job, at=args.at))
    explanation = reply.value
    warnings = await warnings_of(client, explanation.job_id)
    if args.json:
        print_with_warnings(reply, warnings)
        return
    if error := _error(explanation):
        echo(fmt.printable(error))
    echo(fmt.printable(explanation.summary))
    now = [it for it in explanation.now if args.verbose or not _is_next_time(it, explanation)]
    for heading, sentences in (("Timeline", explanation.sentences), ("Now", now)):
        if sentences:
            echo(f"\n{heading}:")
        for sentence in sentences:
            echo(fmt.printable(f"  {_verbose_line(sentence) if args.verbose else _line(sentence)}"))
    echo()
    echo(f"Next: {fmt.printable(explanation.next.text)}")
    shown = {it.text for it in explanation.now if it.rule == "autonomous"}
    note_warnings(it for it in warnings if it not in shown)


def _error(explanation: ops.WhyAnswer) -> str:
    """Return the first error that no rerun has repaired, unless the summary states it."""
    repaired = {
        (it.target, it.item) for it in explanation.runs if status(it).dependents == "success"
    }
    for run in explanation.runs:
        is_failing = run.state in FAILURE_STATES and (run.target, run.item) not in repaired
        if is_failing and run.error and run.error not in explanation.summary:
            return f"Error on {run.node}: {run.error}" if run.node else f"Error: {run.error}"
    return ""


def _is_next_time(sentence: ops.Sentence, explanation: ops.WhyAnswer) -> bool:
    return (
        sentence.rule == "schedule"
        and sentence.at is not None
        and sentence.at == explanation.next.at
    )


def _line(sentence: ops.Sentence) -> str:
    clock = (sentence.at or "").replace("T", " ")[:19]
    names_node = not sentence.node or sentence.node in re.findall(r"[\w.-]*\w", sentence.text)
    return f"{clock:<19}  {sentence.text}" + ("" if names_node else f"  [{sentence.node}]")


def _verbose_line(sentence: ops.Sentence) -> str:
    clock = (sentence.at or "").replace("T", " ")[:23]
    notes = [sentence.node] if sentence.node else []
    notes += [f"term {sentence.term}"] if sentence.term else []
    notes += [f"rule: {sentence.rule}"] if sentence.rule else []
    return f"{clock:<23}  {sentence.text}" + (f"  [{', '.join(notes)}]" if notes else "")


def _add_run(verbs: Verbs[Any]) -> None:
    run = add_verb(
        verbs,
        "run",
        connected(run_job),
        "start a manual run of one or more jobs, now or at a later time",
        example=(
            "croncord job run backup --wait\n"
            "croncord job run extract --wait-workflow\n"
            "croncord job run --with-tag reports --wait\n"
            "croncord job run restore --param CUSTOMER=4711 --wait\n"
            "croncord job run restore --param CUSTOMER=4711 --at $(date -I -d tomorrow)T22:00\n"
            "croncord job run load --param REPORT=@/tmp/report.csv\n"
            "croncord job run report --env MONTH=2026-10 --node node-2 --follow"
        ),
    )
    add_bulk_options(run)
    run.add_argument(
        "--wait",
        action="store_true",
        help="wait until the run finishes on all of its nodes; exits with 1 unless it succeeded on all of them",
    )
    run.add_argument(
        "--wait-workflow",
        action="store_true",
        help="also wait for all downstream jobs; exits with 1 unless the whole workflow succeeded",
    )
    run.add_argument("--follow", action="store_true", help="like --wait, and also stream the logs")
    run.add_argument(
        "--param",
        action="append",
        default=[],
        type=pair,
        metavar="NAME=VALUE",
        help="set a parameter; use NAME=@PATH for an input file; repeatable",
    )
    run.add_argument(
        "--env",
        action="append",
        default=[],
        type=pair,
        metavar="KEY=VALUE",
        help="environment variable for this run only; repeatable",
    )
    run.add_argument(
        "--at",
        type=moment,
        metavar="TIME",
        help="start the run at this time, in the job's time zone unless it has an offset",
    )
    run.add_argument(
        "--business-date",
        metavar="DATE",
        help="date that the run processes, such as 2027-01-31; default: that of its start time",
    )
    run.add_argument(
        "--idempotency-key",
        metavar="KEY",
        help="make the command safe to repeat: the same key and options return the first run; "
        "the same key with other options is an error",
    )
    run.add_argument(
        "--no-wait-for", action="store_true", help="do not wait for the job's wait_for conditions"
    )
    run.add_argument("--no-dependents", action="store_true", help="do not start downstream jobs")
    run.add_argument(
        "--node",
        default="",
        metavar="NAME",
        help="node to run on; default: chosen by the job's target settings",
    )
    choose_common_options(
        run, "--follow --wait --wait-workflow --param --env --at --node --with-tag --json"
    )


async def run_job(client: Transport, args: argparse.Namespace) -> int:
    """Start a run. Return 1 if it was awaited and did not succeed."""
    if is_bulk(args):
        return await run_jobs(client, args, _run_request(args))
    given = ops.JobStart(job=args.jobs[0])
    reply = await start(client, ops.RUN_JOB, given, _run_request(args), job=given.job)
    run = await with_wait_begun(client, reply.value)
    note_warnings(filter(None, [run.node_warning]))
    waits = _wait_message(run)
    if not (args.wait or args.wait_workflow or args.follow):
        if args.json:
            print_json(reply.json)
        else:
            echo(waits or await _start_message(client, run))
        return 0
    if waits:
        note(waits)
    if args.follow:
        note(f"Run {run.id} of {fmt.cell(run.job)}:")
        await _follow_all_nodes(client, run)
    if args.wait_workflow:
        return await report_workflow(client, run.id, as_json=args.json, quiet=args.follow)
    reply = await wait_for_all_nodes(client, run.id)
    if args.json and not args.follow:
        print_json(reply.json)
    else:
        for line in _result_lines(reply.value, is_followed=args.follow):
            (note if args.follow else echo)(line)
    return 0 if reply.value.outcome.state == RunState.SUCCEEDED else 1


async def _follow_all_nodes(client: Transport, run: RunView) -> None:
    """Print the logs of a run, and then those of the job's other nodes, one node at a time."""
    await follow_run(client, run.id, run.attempt)
    outcome = (await wait_until_ended(client, run.id)).value.outcome
    for other in outcome.runs:
        if other.id != run.id:
            share = f"for {fmt.cell(other.item)}" if other.item else f"on {fmt.cell(other.node)}"
            note(f"Run {other.id} {share}:")
            await follow_run(client, other.id, 1)


def describe_run(run: RunView, *, is_followed: bool) -> str:
    """Summarize a run, with its error unless its logs have just shown it."""
    is_start = run.reason == Reason.START_FAILED
    error = run.detail if is_start else run.error
    if run.hint:
        return f"{summary(run)}\n  {fmt.printable(run.hint)}"
    if not error:
        return summary(run)
    is_in_logs = not is_start or error in run.excerpt
    if is_followed and is_in_logs:
        return summary(run)
    return f"{summary(run)}\n  {fmt.printable(error)}"


def _result_lines(run: RunWithOutcome, *, is_followed: bool) -> list[str]:
    """Describe a finished run; for several nodes, name each one on which it did not succeed."""
    outcome = run.outcome
    if run.shard_count == len(outcome.runs) == 1:
        return [describe_run(run, is_followed=is_followed)]
    if run.group:
        return [f"{fmt.cell(run.job)} {outcome.summary}.", *failed_members(run)]
    return [
        f"{fmt.cell(run.job)} {outcome.summary}.",
        *(
            f"  {fmt.cell(it.node)}: {it.state.replace('_', ' ')}, run {it.id}"
            for it in outcome.runs
            if it.state != RunState.SUCCEEDED
        ),
    ]


async def _start_message(client: Transport, run: RunView) -> str:
    """Say that a run has started, unless the leader has skipped it."""
    with contextlib.suppress(CronCordError):  # the run exists, so the command must not fail
        run = await with_start_decided(client, run)
    if run.node_warning and run.waits_for:
        return f"Queued a run of {fmt.cell(run.job)}. {fmt.printable(run.waits_for)}"
    if run.state != RunState.SKIPPED:
        return f"Started run {run.id} of {fmt.cell(run.job)}."
    return f"Run {run.id} of {fmt.cell(run.job)} was skipped: {fmt.cell(run.detail or run.reason)}."


def _wait_message(run: RunView) -> str:
    """Describe what a run is waiting for; empty if it can start now."""
    name = f"Run {run.id} of {fmt.cell(run.job)}"
    if run.approval and not run.approval.by:
        return f"{name} is waiting for approval by another user."
    if run.wait and run.wait.is_waiting:
        release = f"To start it now, run `croncord run release {run.id}`."
        return f"{name} is {fmt.cell(run.wait.summary)}. {release}"
    if run.is_later:
        when = fmt.absolute(run.nominal_time, datetime.now(UTC))
        return f"{name} starts at {when}. To cancel it, run `croncord run kill {run.id}`."
    return ""


def _run_request(args: argparse.Namespace) -> Json:
    """Build the request body of a manual run."""
    key = args.idempotency_key or uuid.uuid4().hex
    body: Json = {"environment": dict(args.env), "idempotency_key": key}
    if args.param:
        body["parameters"] = dict(args.param)
    if args.node:
        body["node"] = args.node
    if args.at:
        body["at"] = args.at
    if args.business_date:
        body["business_date"] = args.business_date
    if args.no_wait_for:
        body["wait_for"] = False
    if args.no_dependents:
        body["fire_dependents"] = False
    return body
