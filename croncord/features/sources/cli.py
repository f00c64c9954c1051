"""`croncord source`: manage git repositories that define jobs."""

import argparse
import asyncio
import sys
import time
from datetime import UTC, datetime
from typing import Any, Final

from croncord.cli import format as fmt
from croncord.cli.calling import add_operation, connected, print_reply
from croncord.cli.jobs.checks import note_warnings
from croncord.cli.jobs.plan_output import note_remarks, print_item
from croncord.cli.node_url import require_node_url
from croncord.cli.output import Column, echo, note, print_fields, print_table
from croncord.cli.parser import (
    Nouns,
    Verbs,
    add_noun,
    add_verb,
    choose_common_options,
    duration,
    entries,
    whole_number,
)
from croncord.cli.secret_input import read_value
from croncord.client.http import Transport
from croncord.domain.fields import read_fields
from croncord.domain.source_model import SourceSpec, short_commit
from croncord.errors import FieldError, Invalid, NotFound
from croncord.features.sources import display
from croncord.features.sources import operations as ops
from croncord.operations.job_plans import Plan

_WAIT_SECONDS: Final = 180
_POLL_SECONDS: Final = 0.25
_FILE_OPTIONS: Final = {
    "password": ("--password-file", "file with the password or access token for HTTPS"),
    "ssh_key": ("--ssh-key-file", "file with a private SSH key that has no passphrase"),
    "known_hosts": ("--known-hosts", "file with the SSH server's host keys, from ssh-keyscan"),
}
_GRANT_OPTIONS: Final = (
    ("--tag", "tags", "TAG", "allow only jobs with this tag"),
    (
        "--run-as",
        "run_as",
        "USER",
        "let its jobs run as this Unix user instead of the default one, croncord",
    ),
    ("--run-on", "run_on", "LABEL=VALUE", "let its jobs run only on such nodes"),
)


def add_parser(nouns: Nouns[Any]) -> None:
    verbs = add_noun(nouns, "source", "manage git repositories that define jobs")
    _add_set(verbs)
    add_operation(
        verbs,
        "list",
        ops.LIST_SOURCES,
        _print_list,
        "list sources and their states",
        example="croncord source list",
    )
    add_operation(
        verbs,
        "show",
        ops.GET_SOURCE,
        _print_source,
        "show a source's settings, state, warnings, pending changes and errors",
        example="croncord source show shop",
    )
    _add_sync(verbs)
    add_operation(
        verbs,
        "delete",
        ops.DELETE_SOURCE,
        "Deleted source {source}. Its jobs remain and can be edited.",
        "delete a source and keep its jobs",
        example="croncord source delete shop",
    )


def _add_set(verbs: Verbs[Any]) -> None:
    verb = add_verb(
        verbs,
        "set",
        connected(set_source),
        "create a source or change the given settings, and wait for its sync; exits with 1 if that fails",
        example="croncord source set shop --repository https://git.example.com/shop.git --path jobs/\n"
        "croncord source set shop --password-file token.txt",
    )
    add = verb.add_argument
    add("source", metavar="NAME", help="source name")
    add("--repository", metavar="URL", help="HTTPS, SSH or file URL; required for a new source")
    add("--branch", help="branch to follow; default: main")
    add("--path", help="directory or file with the jobs; default: the whole repository")
    add(
        "--exclude",
        action="extend",
        type=entries,
        metavar="PATTERN",
        help="do not read these files or directories as job files, such as '*.json' or jobs/data; "
        "repeatable; replaces the earlier patterns; '' removes them",
    )
    add(
        "--every",
        dest="every_seconds",
        type=duration,
        metavar="DURATION",
        help="polling interval; default: 60s",
    )
    switch = argparse.BooleanOptionalAction
    add("--manual", action=switch, help="apply new commits only with `source sync`")
    add("--prune", action=switch, help="delete jobs that are removed from the repository")
    add(
        "--prune-limit",
        type=whole_number,
        metavar="N",
        help="hold a commit that deletes more jobs than this; default: 10",
    )
    for option, field, metavar, about in _GRANT_OPTIONS:
        add(
            option,
            dest=field,
            action="extend",
            type=entries,
            metavar=metavar,
            help=f"{about}; repeatable; '' removes the limit",
        )
    for field, (option, about) in _FILE_OPTIONS.items():
        add(option, dest=f"{field}_file", metavar="FILE|-", help=about)
    add("--remove-credential", action="store_true", help="delete the stored password or SSH key")
    add("--no-wait", action="store_true", help="return as soon as the settings are saved")
    choose_common_options(
        verb,
        "--repository --branch --path --every --prune --password-file --ssh-key-file --known-hosts --json",
    )


def _add_sync(verbs: Verbs[Any]) -> None:
    add = add_verb(
        verbs,
        "sync",
        connected(sync_source),
        "fetch and apply a source now; exits with 0 only if the commit is applied",
        example="croncord source sync shop\ncroncord source sync shop --allow-deletes",
    ).add_argument
    add("source", metavar="NAME", help="source name")
    add(
        "--commit",
        metavar="SHA",
        help="apply this commit (full ID) until the jobs on the branch change",
    )
    add(
        "--expect-commit",
        metavar="SHA",
        help="apply nothing unless the branch's head has the same jobs as this commit",
    )
    add(
        "--allow-deletes",
        action="store_true",
        help="confirm a held commit: its deletions, and that similar jobs are not renames",
    )
    add(
        "--take-over",
        action="store_true",
        help="also replace jobs of other teams and sources that have the same names; admins only",
    )
    add("--reset", action="store_true", help="discard the overrides of drifted jobs")


async def set_source(client: Transport, args: argparse.Namespace) -> int:
    hint = "For the URL of the git repository, use --repository."
    await require_node_url(client, args, hint, subject=args.repository or None)
    query = ops.SourceQuery(source=args.source)
    fields = ops.SourceBody.__struct_fields__
    given = {it: value for it in fields if (value := getattr(args, it, None)) is not None}
    body = _read_files(args) | await _current_settings(client, query) | given
    if "repository" not in body:
        raise Invalid([FieldError("--repository", "is required for a new source")])
    definition = ops.SourceDefinition(source=args.source, body=read_fields(ops.SourceBody, body))
    reply = await client.call(ops.PUT_SOURCE, definition)
    waits = reply.value.state == "pending" and not args.no_wait
    if not args.json:
        note(f"Saved source {fmt.cell(args.source)}.{' Fetching the repository…' if waits else ''}")
    deadline = time.monotonic() + _WAIT_SECONDS
    while waits and reply.value.state == "pending" and time.monotonic() < deadline:
        await asyncio.sleep(_POLL_SECONDS)
        reply = await client.call(ops.GET_SOURCE, query)
    print_reply(args, reply, lambda source: _print_source(source, brief=True))
    return int(not args.no_wait and reply.value.state in ("pending", *display.FAILING_STATES))


def _read_files(args: argparse.Namespace) -> dict[str, str]:
    values = {}
    for field, (option, _) in _FILE_OPTIONS.items():
        if (file := getattr(args, f"{field}_file")) is not None:
            values[field] = read_value(file)
            if not values[field]:
                raise Invalid([FieldError(option, "the file is empty")])
    return values


async def _current_settings(client: Transport, query: ops.SourceQuery) -> dict[str, Any]:
    """Return the settings to keep, so that replacing a token does not remove a tag limit."""
    try:
        source = (await client.call(ops.GET_SOURCE, query)).value
    except NotFound:
        return {}
    kept_by_node = {*_FILE_OPTIONS, "exclude"}
    return {
        it: getattr(source, it) for it in SourceSpec.__struct_fields__ if it not in kept_by_node
    }


async def sync_source(client: Transport, args: argparse.Namespace) -> None:
    body = {
        it: value
        for it in ops.SyncBody.__struct_fields__
        if (value := getattr(args, it)) is not None
    }
    if not args.json:
        note(f"Syncing source {fmt.cell(args.source)}…")
    request = ops.SyncRequest(source=args.source, body=read_fields(ops.SyncBody, body))
    reply = await client.call(ops.SYNC_SOURCE, request)
    print_reply(args, reply, _print_result)


def _print_result(result: ops.SyncResult) -> None:
    source = result.source
    _print_plan(result.plan, brief=True)
    echo(
        fmt.cell(
            f"Source {source.name} is at commit {short_commit(source.commit)}: {display.job_counts(source)}."
        )
    )
    if source.state != "synced":
        print_fields(_state_fields(source))


def _print_list(sources: ops.SourceList) -> None:
    now = datetime.now(UTC)
    columns: list[Column[ops.SourceSummary]] = [
        Column("NAME", lambda it: fmt.cell(it.name)),
        Column("STATE", lambda it: fmt.cell(it.state), colour=_state_colour),
        Column("COMMIT", lambda it: fmt.cell(short_commit(it.commit))),
        Column("APPLIED", lambda it: fmt.relative(it.applied_at, now)),
        Column("JOBS", display.job_counts),
        Column("BRANCH", lambda it: fmt.cell(it.branch), priority="low"),
        Column("REPOSITORY", lambda it: fmt.cell(it.repository), priority="low"),
    ]
    print_table(columns, sources.items, "There are no sources. Add one with `croncord source set`.")


def _state_colour(state: str) -> str:
    if state in display.FAILING_STATES:
        return "red"
    return "green" if state == "synced" else "yellow"


def _state_fields(source: ops.SourceSummary) -> list[tuple[str, str]]:
    fields = (("State", source.state), ("Cause", source.message), ("Next step", source.hint))
    return [(label, fmt.cell(value)) for label, value in fields if value]


def _print_source(source: ops.SourceView, *, brief: bool = False) -> None:
    applied = f"{fmt.relative(source.applied_at, datetime.now(UTC))} by {source.applied_by}"
    fields = [
        ("Name", source.name),
        *_state_fields(source),
        ("Commit", source.commit and f"{source.commit}, applied {applied}"),
        ("Subject", source.commit_subject),
        ("Pending commit", source.pending_commit),
        ("Jobs", display.job_counts(source)),
        *display.settings(source),
    ]
    print_fields([(label, fmt.cell(value)) for label, value in fields if value])
    if jobs := [it for it in source.jobs if it.state != "synced"]:
        columns: list[Column[ops.SourceJob]] = [
            Column("JOB", lambda it: fmt.cell(it.name) + (" (deleted)" if it.is_deleted else "")),
            Column("STATE", lambda it: fmt.cell(it.state), colour=_state_colour),
            Column("FILE", lambda it: fmt.cell(it.file)),
        ]
        echo()
        print_table(columns, jobs, "")
    sys.stdout.flush()
    items = source.plan.items if source.plan else []
    in_plan = {(item.job, text) for item in items for text in item.warnings}
    for warning in source.warnings:
        if (warning.job, warning.text) not in in_plan:
            note_warnings([warning.text], warning.job)
    if source.plan:
        echo()
        _print_plan(source.plan, brief=brief)


def _print_plan(plan: Plan, *, brief: bool) -> None:
    """Print no totals, because a source's plan may be shortened."""
    for item in plan.items:
        print_item(item, brief=brief)
    note_remarks(plan)
