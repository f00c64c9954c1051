"""`croncord problem`: list, acknowledge and rerun what needs attention."""

import argparse
import shlex
from collections import Counter
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from functools import partial
from typing import Any

import msgspec

from croncord.cli import format as fmt
from croncord.cli.calling import add_operation, connected, print_reply
from croncord.cli.failures import (
    find_failures,
    finish_report,
    rerun_selection,
    undo_advice,
)
from croncord.cli.output import echo, note, paint
from croncord.cli.parser import Nouns, SingleValue, add_alias, add_noun, add_verb
from croncord.cli.quiet import add_quiet_options
from croncord.client.http import Transport
from croncord.client.typed import Reply
from croncord.domain.health import named
from croncord.errors import ConfigError, Invalid, NotFound
from croncord.operations import problems as ops
from croncord.operations.failures import FailureReport, FailuresQuery

_LIST = "`croncord problem list` shows what is open now."
_JOBS_NAMED = 30


def add_parser(nouns: Nouns[Any]) -> None:
    verbs = add_noun(nouns, "problem", "list, acknowledge and rerun what needs attention")
    listing = add_operation(
        verbs,
        "list",
        ops.LIST_PROBLEMS,
        _print_problems,
        "list the open problems, such as failures, late jobs and down nodes",
        example="croncord problem list\ncroncord problem list --kind late --json",
        if_stale="without a quorum, this list lacks all newer problems, "
        "including the lost quorum and nodes that are down. To see those, run: croncord status",
    )
    listing.add_argument("--kind", action="append", help="only this kind, such as late; repeatable")
    listing.add_argument("--job", action=SingleValue, metavar="NAME", help="only this job")
    listing.add_argument("--tag", action="append", help="omit jobs without this tag; repeatable")
    acknowledge = add_verb(
        verbs,
        "acknowledge",
        connected(_acknowledge),
        "stop a problem's reminders; work that nothing will repeat is given up",
        example="croncord problem ack backup\n"
        "croncord problem ack backup --for 2d --any-error --note 'Disk ordered'\n"
        "croncord problem acknowledge channel/ops",
    )
    _add_target(acknowledge)
    add_quiet_options(acknowledge, "end the acknowledgment", "the job's time zone or UTC")
    acknowledge.add_argument(
        "--any-error", action="store_true", help="stay acknowledged if the job fails in another way"
    )
    about = "undo an acknowledgment"
    example = "croncord problem unacknowledge backup"
    _add_target(add_verb(verbs, "unacknowledge", connected(_unacknowledge), about, example=example))
    about = "rerun a job's open failures, acknowledged or not"
    example = "croncord problem rerun backup"
    _add_target(add_verb(verbs, "rerun", connected(_rerun), about, example=example))
    add_alias(verbs, "ack", of="acknowledge")
    add_alias(verbs, "unack", of="unacknowledge")


def _add_target(verb: argparse.ArgumentParser) -> None:
    verb.add_argument(
        "target", nargs="?", metavar="JOB", help="job name, or a key from `problem list`"
    )
    verb.add_argument(
        "--job", action=SingleValue, metavar="NAME", help="this job, even if its name is also a key"
    )


async def _find(client: Transport, query: ops.ProblemsQuery) -> list[ops.OpenProblem]:
    pages = client.call_pages(ops.LIST_PROBLEMS, query)
    return [it async for page in pages for it in page.value.items]


async def _with_key(client: Transport, key: str) -> list[ops.OpenProblem]:
    try:
        found = await _find(client, ops.ProblemsQuery(kind=(key.partition("/")[0],)))
    except Invalid:  # no such kind
        return []
    return [it for it in found if it.key == key]


async def _is_job(client: Transport, name: str) -> bool:
    try:
        await client.call(ops.LIST_PROBLEMS, ops.ProblemsQuery(job=name, limit=1))
    except NotFound:
        return False
    return True


def _require_target(args: argparse.Namespace) -> str:
    if not (args.target or args.job):
        raise ConfigError(
            "no problem is selected", hint="Specify a job, or a key from `croncord problem list`."
        )
    return str(args.job or args.target)


async def _selection(client: Transport, args: argparse.Namespace) -> dict[str, str]:
    """Prefer a listed key to a job name: `backup` is also that of the cluster's own backups."""
    target = _require_target(args)
    if args.job:
        return {"job": args.job, "key": args.target or ""}
    if not await _is_job(client, target):
        return {"key": target}
    if not any(it.may_acknowledge for it in await _with_key(client, target)):
        return {"job": target}
    option = fmt.cell(f"--job {shlex.quote(target)}")
    note(f"note: that is the key of a problem. To select the job of that name, use {option}.")
    return {"key": target}


async def _acknowledge(client: Transport, args: argparse.Namespace) -> None:
    selection = await _selection(client, args)
    body = ops.ProblemAcknowledgmentBody(
        key=selection.get("key", ""),
        job=selection.get("job", ""),
        note=args.note or "",
        for_seconds=args.for_seconds,
        until=args.until or "",
        any_error=args.any_error,
    )
    reply = await client.call(ops.ACKNOWLEDGE_PROBLEMS, ops.AcknowledgeProblems(body=body))
    if not reply.value.keys:
        raise _already_acknowledged(await _listed(client, body))
    print_reply(args, reply, partial(_print_acknowledged, body.key or body.job))


def _already_acknowledged(listed: Sequence[ops.OpenProblem]) -> NotFound:
    it = listed[0]
    if not it.acknowledged_at:
        return NotFound(f"{it.name} has changed in the meantime", hint="Repeat the command.")
    return NotFound(
        f"{it.name} {it.summary}, and {it.acknowledged_by} has already acknowledged that",
        hint="To change the acknowledgment, add --for, --until, --any-error or --note."
        + (f" Next step: `{it.advice}`." if it.advice else ""),
    )


def _print_acknowledged(target: str, done: ops.ChangedProblems) -> None:
    now = datetime.now(UTC)
    effect = done.effect(lambda at: fmt.absolute(at, now))
    echo(fmt.printable(f"Acknowledged {done.names or target}. {effect}".strip()))
    for it in done.problems:
        if it.given_up:
            echo(fmt.printable(undo_advice(it.name)))


async def _unacknowledge(client: Transport, args: argparse.Namespace) -> None:
    body = ops.ProblemSelection(**await _selection(client, args))
    reply = await client.call(ops.UNACKNOWLEDGE_PROBLEMS, ops.UnacknowledgeProblems(body=body))
    if not reply.value.keys:
        it = (await _listed(client, body))[0]
        raise NotFound(
            f"{it.name} {it.summary}, and that is not acknowledged",
            hint=f"To acknowledge it, run `croncord problem ack {shlex.quote(body.key or it.name)}`.",
        )
    name = fmt.cell(reply.value.names or body.key or body.job)
    print_reply(args, reply, lambda _: echo(f"Unacknowledged {name}. It needs attention again."))


async def _listed(client: Transport, wanted: ops.ProblemSelection) -> list[ops.OpenProblem]:
    """Return the selected problems. Raises NotFound, which says why there are none."""
    if not wanted.job:
        return await _with_key(client, wanted.key) or await _reject_unknown(client, wanted.key)
    found = await _find(client, ops.ProblemsQuery(job=wanted.job))
    if selected := [it for it in found if wanted.key in ("", it.key)]:
        return selected
    if found:
        raise NotFound(f"{wanted.job} has no open problem with the key {wanted.key!r}", hint=_LIST)
    query = FailuresQuery(job=wanted.job, acknowledged=True)
    if stored := await find_failures(client, query):
        name = shlex.quote(wanted.job)
        raise NotFound(
            f"{wanted.job} has no open problem, but {fmt.plural(len(stored), 'given-up failure')}",
            hint=f"To rerun the work, run `croncord problem rerun {name}`. For details, run "
            f"`croncord failure show --job {name} --acknowledged`.",
        )
    raise NotFound(f"{wanted.job} has no open problem", hint=_LIST)


async def _reject_unknown(client: Transport, target: str) -> list[ops.OpenProblem]:
    """Raise NotFound, with the node's suggestion of a similar job name."""
    if "/" in target:
        raise NotFound(f"no open problem has the key {target!r}", hint=_LIST)
    return await _find(client, ops.ProblemsQuery(job=target))


async def _rerun(client: Transport, args: argparse.Namespace) -> int:
    target = _require_target(args)
    if not args.job and "/" in target and not await _is_job(client, target):
        target = _job_of((await _listed(client, ops.ProblemSelection(key=target)))[0])
    listed = await _find(client, ops.ProblemsQuery(job=target))
    acknowledged = partial(find_failures, client, FailuresQuery(job=target, acknowledged=True))
    report, left_out = await ops.rerun_job(
        target, listed, rerun=partial(rerun_selection, client), acknowledged=acknowledged
    )
    if not report.results:
        raise await _nothing_to_rerun(client, target, listed)
    status = finish_report(args, Reply(msgspec.to_builtins(report), FailureReport), "queued")
    name = fmt.cell(shlex.quote(report.results[0].job))
    if left_out:
        note(
            f"Left out {fmt.plural(left_out, 'given-up failure')}; see "
            f"`croncord failure show --job {name} --acknowledged`."
        )
    if any(it.kind == "auto_pause" for it in listed):
        note(f"The job stays paused until you run `croncord job resume {name}`.")
    return status


def _job_of(problem: ops.OpenProblem) -> str:
    if not problem.job_id:
        raise NotFound(
            f"{problem.name} {problem.summary}, and that cannot be rerun",
            hint=f"Run `{problem.advice}`." if problem.advice else _LIST,
        )
    return problem.job_id


async def _nothing_to_rerun(
    client: Transport, target: str, listed: Sequence[ops.OpenProblem]
) -> NotFound:
    from croncord.operations.jobs import GET_JOB  # noqa: PLC0415  # slow to import

    job = (await client.call(GET_JOB, GET_JOB.input(job=target))).value
    start = f"To start it now, run `croncord job run {shlex.quote(job.name)}`."
    if job.heartbeat:
        start = "It runs outside CronCord, so start it there."
    if not listed:
        return NotFound(f"{job.name} has no open problem", hint=start)
    it = listed[0]
    needs_run = it.kind == "late" or not it.advice
    return NotFound(
        f"{job.name} has no failure to rerun: it {it.summary}",
        hint=start if needs_run else f"Run `{it.advice}`.",
    )


def _print_problems(found: ops.OpenProblemPage) -> None:
    now = datetime.now(UTC)
    if not found.items:
        echo("No open problems.")
    consequences: dict[str, list[ops.OpenProblem]] = {it.key: [] for it in found.items}
    causes: list[ops.OpenProblem] = []
    problems_of = Counter(it.job_id for it in found.items)
    for it in found.items:
        consequences.get(it.caused_by, causes).append(it)
    for it in causes:
        heading = fmt.printable(f"{it.name} {it.summary}")
        caused = consequences[it.key]
        is_acknowledged = all(each.acknowledged_at for each in (it, *caused))
        echo(heading if is_acknowledged else paint(heading, "yellow"))
        # A job's name selects its only problem.
        needs_key = not it.job_id or problems_of[it.job_id] > 1
        for line in _problem_details(it, caused, now, needs_key=needs_key):
            echo(f"  {fmt.cell(line)}")


def _problem_details(
    problem: ops.OpenProblem,
    consequences: Sequence[ops.OpenProblem],
    now: datetime,
    *,
    needs_key: bool,
) -> Iterator[str]:
    """Yield the lines below a problem's heading."""
    if problem.detail:
        yield problem.detail
    if problem.hint:
        yield problem.hint
    if jobs := sorted({it.name for it in consequences}):
        yield f"This affects {fmt.plural(len(jobs), 'job')}: {named(jobs, shown=_JOBS_NAMED)}"
        yield f"For the problems of one job: croncord problem list --job {shlex.quote(jobs[0])}"
    facts = [problem.key] if needs_key else []
    if problem.since:
        facts.append(f"began {fmt.when(problem.since, now)}")
    if problem.muted:
        facts.append("muted")
    if facts:
        yield ", ".join(facts)
    if problem.notification:
        yield problem.notification
    if problem.acknowledged_at:
        yield _acknowledgment(problem, now)
    if problem.advice:
        yield f"-> {problem.advice}"


def _acknowledgment(problem: ops.OpenProblem, now: datetime) -> str:
    ago = fmt.relative(problem.acknowledged_at, now)
    terms = ops.acknowledgment_terms(problem, lambda at: fmt.absolute(at, now))
    known = ", ".join(filter(None, (f"Acknowledged by {problem.acknowledged_by} {ago}", terms)))
    return f"{known}: {problem.note}" if problem.note else known
