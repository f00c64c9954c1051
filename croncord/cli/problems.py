"""`croncord problem`: list and acknowledge open problems."""

import argparse
from collections.abc import Iterator
from datetime import UTC, datetime
from functools import partial
from typing import Any

from croncord.cli import format as fmt
from croncord.cli.calling import add_operation, connected, print_reply
from croncord.cli.output import echo, paint
from croncord.cli.parser import Nouns, SingleValue, Verbs, add_noun, add_old_name, add_verb
from croncord.client.http import Transport
from croncord.errors import NotFound
from croncord.operations import Operation
from croncord.operations import problems as ops

_Change = Operation[Any, ops.ChangedProblems]


def add_parser(nouns: Nouns[Any]) -> None:
    verbs = add_noun(nouns, "problem", "list and acknowledge everything that needs attention")
    listing = add_operation(
        verbs,
        "list",
        ops.LIST_PROBLEMS,
        _print_problems,
        "list the open problems, such as failures, late jobs and down nodes",
        example="croncord problem list\ncroncord problem list --kind late --json",
    )
    listing.add_argument("--kind", action="append", help="only this kind, such as late; repeatable")
    listing.add_argument("--job", action=SingleValue, metavar="NAME", help="only this job")
    listing.add_argument("--tag", action="append", help="omit jobs without this tag; repeatable")
    about = "stop the reminders for a problem until it changes or ends"
    acknowledge = _add_change(verbs, "acknowledge", ops.ACKNOWLEDGE_PROBLEMS, about)
    acknowledge.add_argument("--note", metavar="TEXT", help="a note for other users")
    _add_change(verbs, "unacknowledge", ops.UNACKNOWLEDGE_PROBLEMS, "undo an acknowledgment")
    add_old_name(verbs, "ack", of="acknowledge")
    add_old_name(verbs, "unack", of="unacknowledge")


def _add_change(
    verbs: Verbs[Any], name: str, operation: _Change, about: str
) -> argparse.ArgumentParser:
    example = f"croncord problem {name} channel/ops\ncroncord problem {name} --job backup"
    verb = add_verb(
        verbs, name, connected(partial(_change, operation, name)), about, example=example
    )
    verb.add_argument("key", nargs="?", metavar="KEY", help="key from `problem list`")
    verb.add_argument("--job", action=SingleValue, metavar="NAME", help="all problems of this job")
    return verb


async def _change(
    operation: _Change, verb: str, client: Transport, args: argparse.Namespace
) -> None:
    body = {it: value for it in ("key", "job", "note") if (value := getattr(args, it, None))}
    reply = await client.call(operation, operation.input(body=body))
    if not reply.value.keys:
        raise NotFound(
            f"found no problem to {verb}",
            hint="It may have ended, or this may be done already. Specify a key from `croncord problem list`, or --job NAME.",
        )
    print_reply(args, reply, lambda it: echo(f"{verb.capitalize()}d {fmt.cell(it.keys)}."))


def _print_problems(found: ops.OpenProblemPage) -> None:
    now = datetime.now(UTC)
    if not found.items:
        echo("No open problems.")
    for it in found.items:
        heading = fmt.printable(f"{it.name} {it.summary}")
        echo(heading if it.acknowledged_at else paint(heading, "yellow"))
        for line in _problem_details(it, now):
            echo(f"  {fmt.cell(line)}")


def _problem_details(problem: ops.OpenProblem, now: datetime) -> Iterator[str]:
    """Yield the lines below a problem's heading."""
    facts = [problem.key]
    if problem.since:
        facts.append(f"began {fmt.when(problem.since, now)}")
    if problem.muted:
        facts.append("muted")
    if line := ", ".join(filter(None, facts)):
        yield line
    if problem.detail:
        yield problem.detail
    if problem.acknowledged_at:
        ago = fmt.relative(problem.acknowledged_at, now)
        known = f"acknowledged by {problem.acknowledged_by} {ago}"
        yield f"{known}: {problem.note}" if problem.note else known
    if problem.advice:
        yield f"-> {problem.advice}"
