"""`croncord failure`: list open failures by cause, and rerun or acknowledge them."""

import argparse
import shlex
from collections.abc import Sequence
from datetime import UTC, datetime
from functools import partial
from typing import Any

from croncord.cli import format as fmt
from croncord.cli.calling import add_operation, connected, print_reply
from croncord.cli.output import Column, echo, note, print_table
from croncord.cli.parser import Nouns, SingleValue, Verbs, add_alias, add_noun, add_verb
from croncord.client.http import Transport
from croncord.client.typed import Reply
from croncord.domain.reasons import reason_words
from croncord.errors import ConfigError, NotFound
from croncord.operations import Operation
from croncord.operations import failures as ops
from croncord.operations.problems import acknowledgment_terms, report_effect

_Change = Operation[Any, ops.FailureReport]
_NONE = "No failures match. Acknowledged failures are listed only with --acknowledged."


def add_parser(nouns: Nouns[Any]) -> None:
    verbs = add_noun(nouns, "failure", "list open failures by cause; rerun or acknowledge them")
    groups = add_operation(
        verbs,
        "list",
        ops.LIST_FAILURE_GROUPS,
        _print_groups,
        "list the failures that need attention, grouped by cause",
        example="croncord failure list --tag billing",
    )
    show = add_operation(
        verbs,
        "show",
        ops.LIST_FAILURES,
        _print_failures,
        "list the failed runs of one group, or of all groups",
        example="croncord failure show 5d0c0d62a1f3",
    )
    rerun = _add_change(
        verbs, "rerun", ops.RERUN_FAILURES, "queued", "rerun the failures of a group or a job"
    )
    acknowledge = _add_change(
        verbs,
        "acknowledge",
        ops.ACKNOWLEDGE_FAILURES,
        "acknowledged",
        "acknowledge the failures of a group or a job; work that nothing will repeat is given up",
    )
    acknowledge.add_argument("--note", metavar="TEXT", help="a note for other users")
    undo = _add_change(
        verbs,
        "unacknowledge",
        ops.UNACKNOWLEDGE_FAILURES,
        "needs attention",
        "undo the acknowledgment of the failures of a group or a job",
    )
    add_alias(verbs, "ack", of="acknowledge")
    add_alias(verbs, "unack", of="unacknowledge")
    for verb in (show, rerun, acknowledge, undo):
        verb.add_argument("group", nargs="?", metavar="GROUP", help="group ID from `failure list`")
    for verb in (groups, show, rerun, acknowledge, undo):
        verb.add_argument("--tag", action="append", help="only jobs with this tag; repeatable")
    for verb in (groups, show):
        verb.add_argument("--job", action=SingleValue, metavar="NAME", help="only this job")
    for verb in (groups, show, rerun):
        verb.add_argument(
            "--acknowledged", action="store_true", help="select the acknowledged failures instead"
        )


def _add_change(
    verbs: Verbs[Any], name: str, operation: _Change, done: str, about: str
) -> argparse.ArgumentParser:
    example = f"croncord failure {name} 5d0c0d62a1f3\ncroncord failure {name} --job backup"
    handler = connected(partial(_change, operation, done))
    verb = add_verb(verbs, name, handler, about, example=example)
    verb.add_argument("--job", action=SingleValue, metavar="NAME", help="only this job")
    verb.add_argument(
        "--run", action=SingleValue, metavar="ID", help="only the failure of this run"
    )
    verb.add_argument("--all", action="store_true", help="all failures; --tag narrows them")
    return verb


async def _change(
    operation: _Change, done: str, client: Transport, args: argparse.Namespace
) -> int:
    if not (args.group or args.job or args.run or args.all):
        raise ConfigError(
            "no failures are selected",
            hint="Specify a group from `croncord failure list`, --job NAME, --run ID or --all.",
        )
    body = {
        "group": args.group or "",
        "job": args.job or "",
        "tags": args.tag or [],
        "run": args.run or "",
        "all": args.all,
    }
    if getattr(args, "note", None):
        body["note"] = args.note
    if "acknowledged" in args:
        body["acknowledged"] = args.acknowledged
    reply = await client.call(operation, operation.input(body=body))
    if not reply.value.results:
        reply = await _try_others(operation, client, args)
    status = finish_report(args, reply, done)
    if operation is ops.ACKNOWLEDGE_FAILURES and not args.json:
        _print_effect(reply)
    return status


async def _try_others(
    operation: _Change, client: Transport, args: argparse.Namespace
) -> Reply[ops.FailureReport]:
    """Rerun the acknowledged failures of a named job or run, or raise why nothing matched."""
    wanted_acknowledged = operation is ops.UNACKNOWLEDGE_FAILURES or vars(args).get("acknowledged")
    query = ops.FailuresQuery(
        group=args.group or "",
        job=args.job or "",
        tag=tuple(args.tag or ()),
        acknowledged=not wanted_acknowledged,
    )
    others = [it for it in await find_failures(client, query) if args.run in (None, it.run)]
    is_named = args.run or (args.job and not any(it.is_given_up for it in others))
    if not (others and is_named and query.acknowledged and operation is ops.RERUN_FAILURES):
        raise _no_match(operation, others, args)
    body = ops.FailureRerunBody(
        group=query.group, job=query.job, run=args.run or "", tags=query.tag, acknowledged=True
    )
    return await client.call(ops.RERUN_FAILURES, ops.FailureRerun(body=body))


def _no_match(
    operation: _Change, others: Sequence[ops.FailureView], args: argparse.Namespace
) -> NotFound:
    """`others` match the selection, apart from whether they are acknowledged."""
    if not others:
        hint = "`croncord problem list` shows what is open now."
        if args.group:
            hint += " To select a job, use --job NAME."
        return NotFound("no open failure matches", hint=hint)
    first = others[0]
    name = shlex.quote(others[0].job)
    subject = (
        f"the failure of {first.job} is" if len(others) == 1 else f"{len(others)} failures are"
    )
    if not first.acknowledged_at:
        hint = f"To acknowledge the job, run `croncord problem ack {name}`."
        if operation is ops.RERUN_FAILURES:
            hint = "Omit --acknowledged."
        return NotFound(f"{subject} open, but not acknowledged", hint=hint)
    hint = f"To rerun the work, run `croncord problem rerun {name}`."
    if operation is ops.RERUN_FAILURES:
        hint = "To rerun the work anyway, add --acknowledged."
    how = "given up" if all(it.is_given_up for it in others) else "acknowledged"
    return NotFound(f"{subject} already {how}", hint=hint)


async def find_failures(client: Transport, query: ops.FailuresQuery) -> list[ops.FailureView]:
    pages = client.call_pages(ops.LIST_FAILURES, query)
    return [it async for page in pages for it in page.value.items]


async def rerun_selection(client: Transport, body: ops.FailureRerunBody) -> ops.FailureReport:
    return (await client.call(ops.RERUN_FAILURES, ops.FailureRerun(body=body))).value


def finish_report(args: argparse.Namespace, reply: Reply[ops.FailureReport], done: str) -> int:
    """Print it, and return the exit status 1 unless the change succeeded for every failure."""
    report = reply.value
    print_reply(args, reply, partial(_print_report, done))
    if report.remaining:
        note(f"{fmt.plural(report.remaining, 'failure')} not processed yet. Repeat the command.")
    return int(bool(report.remaining) or any(it.error for it in report.results))


def _print_effect(reply: Reply[ops.FailureReport]) -> None:
    done = [it for it in reply.value.results if not it.error]
    if not done:
        return
    echo(fmt.printable(report_effect(done)))
    if jobs := {it.job for it in done if it.is_given_up}:
        echo(fmt.printable(undo_advice(jobs.pop() if len(jobs) == 1 else "JOB")))


def undo_advice(job: str) -> str:
    name = shlex.quote(job)
    return (
        f"To undo that, run `croncord problem unack {name}`. "
        f"To only silence it, follow that with `croncord problem ack {name} --for 7d`."
    )


def _print_groups(found: ops.FailureGroupPage) -> None:
    columns: list[Column[ops.FailureGroup]] = [
        Column("GROUP", lambda it: fmt.cell(it.id)),
        Column("JOBS", _jobs, wraps=True),
        Column(
            "CAUSE",
            lambda it: _cause(it.failures[0]),
            priority="essential",
            wraps=True,
        ),
    ]
    print_table(columns, found.items, _NONE)


def _print_failures(found: ops.FailurePage) -> None:
    columns: list[Column[ops.FailureView]] = [
        Column("JOB", _job, wraps=True),
        Column("RUN", lambda it: fmt.cell(it.run)),
        Column("FAILED", _when, priority="low"),
        Column("CAUSE", _cause, priority="essential", wraps=True),
    ]
    if any(it.acknowledged_by for it in found.items):
        columns[3:3] = [
            Column("ACKNOWLEDGED BY", lambda it: fmt.cell(it.acknowledged_by)),
            Column("AT", lambda it: fmt.relative(it.acknowledged_at, datetime.now(UTC))),
        ]
    if any(map(_terms, found.items)):
        columns.append(Column("TERMS", lambda it: fmt.cell(_terms(it)), wraps=True))
    if any(it.note for it in found.items):
        columns.append(Column("NOTE", lambda it: fmt.cell(it.note), wraps=True))
    print_table(columns, found.items, _NONE)
    for it in found.items:
        if it.cannot_rerun:
            note(f"{_job(it)}: {fmt.cell(it.cannot_rerun)}")


def _terms(failure: ops.FailureView) -> str:
    return acknowledgment_terms(failure, lambda at: fmt.absolute(at, datetime.now(UTC)))


def _cause(failure: ops.FailureView) -> str:
    exit_text = f"exit code {failure.exit_code}" if failure.exit_code else ""
    why = failure.detail or exit_text or reason_words(failure.reason)
    state = failure.state.replace("_", " ")
    return fmt.cell(failure.message or (f"{state}: {why}" if why else state))


def _when(failure: ops.FailureView) -> str:
    last = fmt.when(failure.failed_at, datetime.now(UTC))
    return last if failure.count == 1 else f"{failure.count} times, last {last}"


def _jobs(group: ops.FailureGroup) -> str:
    first = group.failures[0]
    if group.runs == 1:
        return _job(first)
    if group.jobs == 1:
        return fmt.cell(f"{first.job} ({group.summary})")
    return fmt.plural(group.jobs, "job")


def _print_report(done: str, report: ops.FailureReport) -> None:
    for it in report.results:
        result = it.error or ("waiting for approval" if it.awaits_approval else done)
        echo(f"{_job(it)}: {fmt.cell(result)} (run {fmt.cell(it.rerun or it.run)})")
        if it.is_unreported:
            note(
                f"warning: {_job(it)}: its node has not reported that run, and may have done the work."
            )


def _job(failure: ops.FailureView | ops.FailureResult) -> str:
    name = f"{failure.job} on {failure.node}" if failure.node else failure.job
    return fmt.cell(f"{name} ({failure.work})" if failure.work else name)
