"""`croncord job deleted`, `restore` and `purge`."""

import argparse
from datetime import UTC, datetime
from typing import Any

from croncord.cli import format as fmt
from croncord.cli.calling import connected, note_unconfirmed, print_done
from croncord.cli.jobs.checks import note_warnings
from croncord.cli.jobs.managed import add_override_option
from croncord.cli.jobs.versions import restore_version
from croncord.cli.output import (
    Column,
    ask,
    can_ask,
    echo,
    note,
    print_bytes,
    print_fields,
    print_json,
    print_table,
)
from croncord.cli.parser import Verbs, add_trailing_arguments, add_verb, at_least_one
from croncord.client.http import Transport
from croncord.errors import ConfigError, NotFound
from croncord.features.deleted_jobs import operations as ops
from croncord.features.deleted_jobs.cli_delete import add_delete_verb
from croncord.features.deleted_jobs.definition_text import settings_text
from croncord.operations import STOP_THE_HOST


def add_verbs(verbs: Verbs[Any]) -> None:
    add_delete_verb(verbs)
    deleted = add_verb(
        verbs,
        "deleted",
        connected(show_deleted),
        "list the deleted jobs that can be restored, or show one",
        example="croncord job deleted\ncroncord job deleted backup --script",
    )
    deleted.add_argument("job", nargs="?", metavar="NAME", help="show this deleted job")
    deleted.add_argument("--script", action="store_true", help="print only the job's script")
    deleted.add_argument(
        "--search", default="", metavar="WORDS", help="only jobs that contain these words"
    )
    _add_deletion_option(deleted, "only")

    restore = add_verb(
        verbs,
        "restore",
        connected(restore_jobs),
        "restore deleted jobs, or roll back a job by saving an earlier version as a new version",
        example="croncord job restore backup\ncroncord job restore --deletion 3f9a0c1e77b2\n"
        "croncord job restore backup 3",
    )
    restore.add_argument("job", nargs="?", metavar="NAME", help="job name or ID")
    add_trailing_arguments(
        restore, "VERSION|NAME", "the version to roll back to, or more deleted jobs"
    )
    restore.add_argument(
        "--as", dest="name", default="", metavar="NAME", help="give the deleted job another name"
    )
    _add_deletion_option(restore, "restore")
    add_override_option(restore)

    purge = add_verb(
        verbs,
        "purge",
        connected(purge_jobs),
        "discard deleted jobs and their scripts, so that they cannot be restored",
        example="croncord job purge backup",
    )
    purge.add_argument("jobs", nargs="*", metavar="NAME", help="names or IDs of deleted jobs")
    _add_deletion_option(purge, "purge")
    purge.add_argument("--yes", action="store_true", help="do not ask for confirmation")


def _add_deletion_option(parser: argparse.ArgumentParser, action: str) -> None:
    about = f"{action} the jobs of this deletion; `job deleted` lists the IDs"
    parser.add_argument("--deletion", default="", metavar="ID", help=about)


async def show_deleted(client: Transport, args: argparse.Namespace) -> None:
    if args.job is None and args.script:
        raise ConfigError("--script needs a job", hint="Add the name of a deleted job.")
    if args.job is None:
        await _list(client, args)
        return
    if args.search or args.deletion:
        raise ConfigError("--search and --deletion filter the list", hint="Omit the job's name.")
    reply = await client.call(ops.GET_DELETED_JOB, ops.DeletedJobQuery(deleted_job=args.job))
    if args.script:
        print_bytes(reply.value.definition.script.encode())
    elif args.json:
        print_json(reply.json)
    else:
        _print_job(reply.value)
        await note_unconfirmed(client, jobs={reply.value.id})


async def _list(client: Transport, args: argparse.Namespace) -> None:
    query = ops.DeletedJobsQuery(q=args.search, deletion=args.deletion)
    reply = await client.call_all(ops.LIST_DELETED_JOBS, query)
    if args.json:
        print_json(reply.json)
        return
    now = datetime.now(UTC)
    columns: list[Column[ops.DeletedJobView]] = [
        Column("NAME", lambda it: fmt.cell(it.name)),
        Column("DELETED", lambda it: fmt.relative(it.deleted_at, now), priority="high"),
        Column("BY", lambda it: fmt.cell(it.deleted_by)),
        Column("DELETION", lambda it: it.deletion, priority="high"),
        Column("PURGED", lambda it: fmt.relative(it.purge_at, now)),
        Column("ID", lambda it: it.id, priority="low"),
    ]
    print_table(columns, reply.value, "No deleted jobs found.")
    await note_unconfirmed(client, jobs={it.id for it in reply.value})


def _print_job(job: ops.DeletedJobDetails) -> None:
    now = datetime.now(UTC)
    script = f"print it with `croncord job deleted {job.id} --script`"
    print_fields(
        [
            ("id", job.id),
            ("deleted", f"{fmt.absolute(job.deleted_at, now)} by {fmt.cell(job.deleted_by)}"),
            ("deletion", job.deletion),
            ("purged", fmt.absolute(job.purge_at, now)),
            ("active runs", fmt.cell(job.active_runs or None)),
            ("script", script if job.definition.script else "-"),
        ]
    )
    echo()
    for line in settings_text(job.definition).splitlines():
        echo(fmt.printable(line))


async def restore_jobs(client: Transport, args: argparse.Namespace) -> None:
    if version := _version(args):
        await restore_version(client, args, version)
        return
    refs = await _selected(client, args, [] if args.job is None else [args.job, *args.trailing])
    body = ops.RestoreBody(jobs=refs, name=args.name)
    reply = await client.call(ops.RESTORE_JOBS, ops.RestoreRequest(body=body))
    if args.json:
        print_json(reply.json["items"])
        return
    for job in reply.value.items:
        echo(f"Restored {fmt.cell(job.name)}.")
        note_warnings(job.warnings, job.name)


def _version(args: argparse.Namespace) -> int | None:
    """Return the version in `job restore NAME VERSION`."""
    if len(args.trailing) != 1 or not args.trailing[0].isdecimal():
        return None
    if args.name or args.deletion:
        raise ConfigError("--as and --deletion are for deleted jobs", hint="Omit the version.")
    try:
        return at_least_one(args.trailing[0])
    except argparse.ArgumentTypeError as error:
        raise ConfigError(f"argument VERSION: {error}") from None


async def purge_jobs(client: Transport, args: argparse.Namespace) -> int:
    refs = await _selected(client, args, args.jobs)
    if await note_unconfirmed(client, jobs={*refs}):
        note(STOP_THE_HOST)
    question = f"Purge {fmt.plural(len(refs), 'deleted job')}? This cannot be undone."
    if not args.yes and can_ask() and not ask(question):
        note("Nothing was changed.")
        return 1
    request = ops.PurgeRequest(body=ops.PurgeBody(jobs=refs))
    await client.call(ops.PURGE_JOBS, request)
    print_done(args, f"Purged {fmt.plural(len(refs), 'job')}.", jobs=refs, state="purged")
    return 0


async def _selected(
    client: Transport, args: argparse.Namespace, names: list[str]
) -> tuple[str, ...]:
    if bool(names) == bool(args.deletion):
        raise ConfigError(
            "specify either job names or --deletion",
            hint="List deleted jobs with `croncord job deleted`.",
        )
    if names:
        return tuple(dict.fromkeys(names))
    query = ops.DeletedJobsQuery(deletion=args.deletion)
    if jobs := (await client.call_all(ops.LIST_DELETED_JOBS, query)).value:
        return tuple(job.id for job in jobs)
    raise NotFound(
        f"deletion {args.deletion!r} not found",
        hint="Its jobs may have been restored or purged. List deleted jobs with "
        "`croncord job deleted`.",
    )
