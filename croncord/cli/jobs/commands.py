"""`croncord job list` and `show`. `NOUNS` in `croncord.cli.main` names the other modules of `job`."""

import argparse
import shlex
from datetime import UTC, datetime
from typing import Any, Final

import msgspec

from croncord.cli import format as fmt
from croncord.cli.calling import connected, print_reply
from croncord.cli.jobs import tags
from croncord.cli.jobs.checks import (
    get_job,
    note_schedules,
    note_warnings,
    print_with_warnings,
    remarks_of,
)
from croncord.cli.jobs.managed import source_cell, source_facts
from croncord.cli.jobs.printing import print_diff
from croncord.cli.output import (
    Column,
    echo,
    note,
    print_bytes,
    print_fields,
    print_table,
    state_colour,
)
from croncord.cli.parser import Nouns, Verbs, add_alias, add_noun, add_verb, at_least_one
from croncord.client.http import Transport
from croncord.domain.health import named
from croncord.domain.jobs.field_table import unusual
from croncord.domain.model import JobSpec, Misfire
from croncord.domain.runs.status_style import look
from croncord.operations import jobs as ops
from croncord.operations.job_definition import JobMisfire, JobNotify, JobParameter, JobTarget

_BASIC: Final = "create list show edit run logs history why kill pause resume delete restore"


def add_parser(nouns: Nouns[Any]) -> Verbs[Any]:
    verbs = add_noun(
        nouns,
        "job",
        "create, edit and run jobs: schedules, retries, timeouts, concurrency and dependencies",
        basic=_BASIC.split(),
    )
    listing = add_verb(
        verbs,
        "list",
        connected(list_jobs),
        "list jobs",
        example="croncord job list backup --tag prod\ncroncord job list --state failed --json",
    )
    listing.add_argument(
        "q",
        nargs="*",
        metavar="WORD",
        help="search in name, description, owner, tags, image and script",
    )
    listing.add_argument(
        "--tag",
        "--with-tag",
        action="append",
        help="only jobs with this tag; repeat to require several tags",
    )
    listing.add_argument(
        "--state",
        action="append",
        help="only jobs in this state: paused, running or waiting (which means queued or not run yet); "
        "you can also pass a run state, such as failed, to list jobs whose last run has that state; "
        "or a kind of problem, such as late or auto_pause; repeat to list several states",
    )
    listing.add_argument(
        "--node",
        action="append",
        metavar="NAME",
        help="only jobs that can run on this node; repeat to require several nodes",
    )
    listing.add_argument(
        "--source",
        action="append",
        metavar="NAME",
        help="only jobs that this git source manages; repeat to list several sources",
    )
    listing.add_argument(
        "--sort",
        metavar="FIELD",
        help="sort by name, next_run, last_run or updated_at; use --sort=-FIELD to reverse the order",
    )
    listing.add_argument(
        "--limit", type=at_least_one, metavar="N", help="maximum number of jobs; default: all"
    )
    tags.add_verb_tags(verbs)
    show = add_verb(
        verbs,
        "show",
        connected(show_job),
        "show the details of a job",
        example="croncord job show backup",
    )
    show.add_argument("job", metavar="NAME", help="job name")
    show.add_argument("--script", action="store_true", help="print only the script")
    add_alias(verbs, "get", of="show")
    add_alias(verbs, "ls", of="list")
    return verbs


async def list_jobs(client: Transport, args: argparse.Namespace) -> None:
    query = ops.JobsQuery(
        q=" ".join(args.q),
        tag=tuple(args.tag or ()),
        state=tuple(args.state or ()),
        node=tuple(args.node or ()),
        source=tuple(args.source or ()),
        sort=args.sort or "name",
    )
    is_filtered = any((query.q, query.tag, query.state, query.node, query.source, args.sort))
    now = datetime.now(UTC)
    columns: list[Column[ops.JobAnswer]] = [
        Column("NAME", lambda j: fmt.cell(j.name)),
        Column("SCHEDULE", _schedule),
        Column("TIME ZONE", lambda j: fmt.cell(j.timezone), priority="low"),
        Column("STATE", _state, colour=state_colour),
        Column("NEXT RUN", lambda j: _next_run(j, now)),
        Column("LAST RUN", lambda j: _last_run(j, now)),
        Column("TAGS", lambda j: fmt.cell(j.tags), priority="low"),
    ]
    empty = "No jobs match." if is_filtered else "There are no jobs yet."
    reply = await client.call_all(ops.LIST_JOBS, query, at_most=args.limit)
    if any(job.managed_by for job in reply.value):
        columns.append(Column("SOURCE", source_cell))
    if any(job.open_failures for job in reply.value):
        failures = Column[ops.JobAnswer](
            "OPEN FAILURES", lambda j: str(j.open_failures or "-"), priority="high"
        )
        columns.insert(4, failures)
    if any(_quiet(job, now) for job in reply.value):
        columns.append(Column("NOTE", lambda j: _quiet(j, now) or "-", priority="high", wraps=True))
    print_reply(args, reply, lambda jobs: print_table(columns, jobs, empty))


def _quiet(job: ops.JobAnswer, now: datetime) -> str:
    """Describe the job's mute, and the note and end of its pause; empty if it has none."""

    def text(word: str, until: str | None, why: str) -> str:
        end = f", ends {fmt.relative(until, now)}" if until else ""
        return f"{word}{end}: {fmt.cell(why)}" if why else word + end

    parts = []
    if job.paused_until or job.pause_note:
        parts.append(text("paused", job.paused_until, job.pause_note))
    if job.notify.muted:
        parts.append("muted")
    elif job.mute:
        parts.append(text("muted", job.mute.until, job.mute.note))
    return "; ".join(parts)


def _state(job: ops.JobAnswer) -> str:
    if job.problems:
        labels = [it.label.lower() for it in job.problems]
        shows_pause = any(it.kind == "auto_pause" for it in job.problems)
        return fmt.cell([*labels, "paused"] if job.paused and not shows_pause else labels)
    if job.state == "succeeded" and job.last_run and job.last_run.reason == "nothing_to_do":
        return "nothing to do"
    if job.exact_state == job.state:
        return fmt.cell(job.state)
    return look(job.exact_state).word.lower()


def _next_run(job: ops.JobAnswer, now: datetime) -> str:
    if job.next_ping:
        return f"ping due {fmt.relative(job.next_ping.at, now)}"
    return fmt.relative(job.next_run, now)


def _schedule(job: ops.JobAnswer) -> str:
    if job.heartbeat and job.schedule == "@manual":
        period = job.expect_within_seconds
        return f"ping every {fmt.span(period)}" if period else "heartbeat"
    triggers = [] if job.schedule == "@manual" else [fmt.cell(job.schedule)]
    if job.after:
        triggers.append(fmt.printable(f"after {named([it.job for it in job.after], shown=2)}"))
    if job.target.on_boot:
        triggers.append("at boot")
    return ", ".join(triggers) or "@manual"


def _last_run(job: ops.JobAnswer, now: datetime) -> str:
    run = job.last_run
    if not run:
        return "-"
    when = fmt.relative(run.finished_at or run.nominal_time, now)
    return f"{run.summary or run.state.replace('_', ' ')} {when}"


async def show_job(client: Transport, args: argparse.Namespace) -> None:
    reply = await get_job(client, args.job)
    job = reply.value
    if args.script and not args.json:
        if not job.script:
            why = "is a heartbeat job" if job.heartbeat else "runs a program of its image"
            note(f"{fmt.cell(job.name)} has no script: it {why}.")
        print_bytes(job.script.encode())
        return
    remarks = await remarks_of(client, job.id)
    if args.json:
        print_with_warnings(reply, remarks.warnings)
    else:
        echo(_summary(job, datetime.now(UTC), is_cluster_paused=remarks.is_cluster_paused))
        if quiet := _quiet(job, datetime.now(UTC)):
            echo(f"It is {quiet}")
        if job.problems:
            command = f"croncord problem list --job {shlex.quote(job.name)}"
            echo(f"It needs attention ({_state(job)}): {fmt.cell(command)}")
        if job.open_failures:
            command = f"croncord problem list --job {shlex.quote(job.name)}"
            echo(f"It has {fmt.plural(job.open_failures, 'open failure')}: {fmt.cell(command)}")
        if remarks.conflict:
            echo(fmt.printable(f"It is in conflict with its host: {remarks.conflict}"))
        elif remarks.adopted_from:
            command = f"croncord discover release --job {shlex.quote(job.name)}"
            echo(
                fmt.printable(
                    f"It has adopted an entry in {remarks.adopted_from}. To undo that: {command}"
                )
            )
        unused = _OF_SCRIPTS if job.heartbeat else _OF_HEARTBEATS
        print_fields([it for it in _facts(job, datetime.now(UTC)) if it[0] not in unused])
        if job.managed_by and job.managed_by.diff:
            echo("\nDifferences between the repository (-) and the cluster (+):")
            print_diff(job.managed_by.diff)
        note_schedules({"": remarks.schedule_summary})
        note_warnings(remarks.warnings)


def _summary(job: ops.JobAnswer, now: datetime, *, is_cluster_paused: bool) -> str:
    name = fmt.cell(job.name)
    if job.paused:
        return f"{name} is paused."
    if job.heartbeat:
        return f"{name} is a heartbeat job: it runs elsewhere and reports to a ping URL."
    if job.running:
        return f"{name} has {fmt.plural(job.running, 'active run')}."
    if job.next_run and is_cluster_paused:
        return f"{name} skips its scheduled runs while the cluster is paused."
    if job.next_run:
        when = fmt.relative(job.next_run, now)
        if when.endswith(" ago"):  # for example, without a quorum
            return f"{name} was due {when}, and the cluster has not recorded that run yet."
        return f"{name} runs next {when}."
    if job.target.on_boot:
        return f"{name} runs when its host boots."
    then = f"runs after {fmt.upstream(job)}" if job.after else "has no upcoming scheduled run"
    return f"{name} {then}."


_SHOWN = frozenset(
    {"name", "description", "owner", "tags", "schedule", "timezone", "dst", "start_at", "end_at"}
    | {"target.nodes", "target.labels", "target.strategy", "target.every_node", "overlap"}
    | {"misfire.policy", "misfire.window_seconds", "delivery", "timeout_seconds", "retries.count"}
    | {"expect_within_seconds", "notify.on", "notify.channels", "notify.muted", "user"}
    | {"working_directory", "environment", "parameters", "script", "paused", "after", "after_mode"}
    | {"heartbeat"}
)
"""Fields that have their own line in `_facts`. The field table describes the others."""
_DEFAULTS = JobSpec(name="", script="")
_OF_HEARTBEATS = frozenset({"ping due", "late after"})
_OF_SCRIPTS = frozenset(
    {"next run", "nodes", "concurrency policy", "misfire policy", "delivery guarantee", "retries"}
    | {"late alert", "user", "working directory", "environment"}
)


def _facts(job: ops.JobAnswer, now: datetime) -> list[tuple[str, str]]:
    """Return the lines of `job show`. A value of "-", as for a default, has no line."""
    retries = job.retries
    ping = job.next_ping
    script = (
        f"{fmt.size(len(job.script.encode()))}; print it with `croncord job show NAME --script`"
    )
    return [
        ("description", fmt.cell(job.description)),
        ("owner", fmt.cell(job.owner)),
        ("tags", fmt.cell(job.tags)),
        ("schedule", _own_schedule(job)),
        *((("runs after", fmt.upstream(job)),) if job.after else ()),
        ("time zone", job.timezone),
        ("DST policy", _unless_default(job.dst, _DEFAULTS.dst)),
        ("start at", fmt.absolute(job.start_at, now)),
        ("end at", fmt.absolute(job.end_at, now)),
        ("next run", fmt.absolute(job.next_run, now)),
        ("ping due", fmt.absolute(ping.at if ping else None, now)),
        ("late after", fmt.absolute(ping.late_at if ping else None, now)),
        ("last run", _last_run(job, now)),
        ("nodes", _describe_target(job.target)),
        ("concurrency policy", _unless_default(job.overlap, _DEFAULTS.overlap)),
        ("misfire policy", _unless_default(_misfire(job.misfire), _misfire(_DEFAULTS.misfire))),
        ("delivery guarantee", _unless_default(job.delivery, _DEFAULTS.delivery)),
        ("timeout", fmt.span(job.timeout_seconds) if job.timeout_seconds else "-"),
        ("retries", fmt.cell(retries.count or None)),
        ("late alert", _describe_late_alert(job)),
        ("notifications", _describe_notifications(job.notify)),
        ("user", fmt.cell(job.user)),
        ("working directory", fmt.cell(job.working_directory)),
        ("environment", fmt.cell(job.environment)),
        *((("parameters", _describe_parameters(job.parameters)),) if job.parameters else ()),
        *((("script", script),) if job.script else ()),
        *(
            (title.lower(), fmt.cell(value))
            for title, value in unusual(msgspec.to_builtins(job), but=_SHOWN)
        ),
        ("id", job.id),
        ("version", f"{job.version}, by {fmt.cell(job.updated_by)}"),
        ("updated", fmt.absolute(job.updated_at, now)),
        *source_facts(job, now),
    ]


def _own_schedule(job: ops.JobAnswer) -> str:
    if job.heartbeat:
        return _schedule(job)
    has_other_trigger = job.after or job.target.on_boot
    return "-" if job.schedule == "@manual" and has_other_trigger else fmt.cell(job.schedule)


def _unless_default(value: str, default: str) -> str:
    return "-" if value == default else value


def _misfire(misfire: JobMisfire | Misfire) -> str:
    return f"{misfire.policy} within {fmt.span(misfire.window_seconds)}"


def _describe_late_alert(job: ops.JobAnswer) -> str:
    seconds = job.expect_within_seconds
    return f"if no run succeeds for {fmt.span(seconds)}" if seconds else "-"


def _describe_notifications(notify: JobNotify) -> str:
    if notify.muted:
        return "muted"
    if not (notify.on or notify.channels):
        return "-"
    kinds = fmt.printable(", ".join(notify.on)) or "default events"
    channels = fmt.printable(", ".join(notify.channels)) or "default channels"
    return f"{kinds}; to {channels}"


def _describe_parameters(parameters: list[JobParameter]) -> str:
    """Format the parameters, such as `CUSTOMER (required), REGION=eu`."""
    return fmt.cell(
        ", ".join(
            f"{it.name}={it.default}" if it.default else it.name + " (required)" * it.required
            for it in parameters
        )
    )


def _describe_target(target: JobTarget) -> str:
    wanted = [fmt.cell(it) for it in (target.nodes, target.labels) if it]
    among = " with ".join(wanted) or "any"
    if target.every_node:
        return f"every matching node: {among}"
    if target.strategy != _DEFAULTS.target.strategy:
        return f"{among}, {target.strategy}"
    return among if wanted else "-"
