"""`croncord job versions`, and the rollback to one of them."""

import argparse
from datetime import UTC, datetime
from typing import Any

from croncord.cli import format as fmt
from croncord.cli.calling import connected
from croncord.cli.jobs.changes import describe_changes
from croncord.cli.jobs.checks import get_job
from croncord.cli.jobs.printing import has_other_timing, print_diff, print_saved
from croncord.cli.output import Column, echo, print_json, print_table
from croncord.cli.parser import Verbs, add_verb, at_least_one
from croncord.client.http import Transport
from croncord.domain.source_model import short_commit
from croncord.errors import NotFound
from croncord.operations import jobs as ops


def add_verbs(verbs: Verbs[Any]) -> None:
    versions = add_verb(
        verbs,
        "versions",
        connected(show_versions),
        "list the version history of a job, or show the changes in one version",
        example="croncord job versions backup\ncroncord job versions backup 3",
    )
    versions.add_argument("job", metavar="NAME", help="job name")
    versions.add_argument(
        "version",
        nargs="?",
        type=at_least_one,
        metavar="VERSION",
        help="show the changes in this version",
    )


async def show_versions(client: Transport, args: argparse.Namespace) -> None:
    """Print the stored versions, newest first, or the changes in one version."""
    reply = await client.call(ops.LIST_VERSIONS, ops.JobRef(job=args.job))
    items = reply.value.items
    if args.version is not None:
        found = next((item for item in items if item.version == args.version), None)
        if found is None:
            hint = f"Available versions: {', '.join(str(item.version) for item in items)}."
            raise NotFound(f"version {args.version} not found", hint=hint)
        if args.json:
            print_json(reply.json["items"][items.index(found)])
        else:
            _print_changes(found, is_oldest=found is items[-1])
    elif args.json:
        print_json(reply.json["items"])
    else:
        now = datetime.now(UTC)
        columns: list[Column[ops.JobVersion]] = [
            Column("VERSION", lambda v: str(v.version), align="right"),
            Column("SAVED", lambda v: fmt.relative(v.updated_at, now)),
            Column("BY", _author),
            Column("CHANGED FIELDS", lambda v: fmt.cell(v.changed), wraps=True),
        ]
        print_table(columns, items, "No versions are stored.")


def _author(version: ops.JobVersion) -> str:
    commit = f", commit {short_commit(version.commit)}" if version.commit else ""
    return fmt.cell(version.updated_by + commit)


def _print_changes(version: ops.JobVersion, *, is_oldest: bool) -> None:
    echo(f"Version {version.version}, saved {version.updated_at} by {_author(version)}.")
    if not version.diff:
        echo("This is the oldest stored version." if is_oldest else "No change is visible to you.")
    print_diff(version.diff)


async def restore_version(client: Transport, args: argparse.Namespace, version: int) -> None:
    before = await get_job(client, args.job)
    job = await client.call(
        ops.RESTORE_VERSION,
        ops.VersionRef(job=args.job, version=str(version), override=args.override),
    )
    is_saved = job.value.version != before.value.version
    done = f"Restored version {version} of" if is_saved else "No changes to"
    await print_saved(
        client, job, done, as_json=args.json, has_new_schedule=has_other_timing(before, job)
    )
    if not args.json:
        for line in describe_changes(before.json, job.json):
            echo(f"  {line}")
