"""`croncord job delete`, for one job or many."""

import argparse
import shlex
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Final

from msgspec.structs import replace

from croncord.cli import format as fmt
from croncord.cli.calling import connected, print_done
from croncord.cli.jobs.bulk import (
    Item,
    add_bulk_options,
    confirm_bulk,
    is_bulk,
    print_results,
    take_verdicts,
)
from croncord.cli.jobs.checks import check_changes, note_warnings
from croncord.cli.jobs.managed import add_override_option
from croncord.cli.jobs.selection import listed_jobs, selected_jobs
from croncord.cli.output import ask, can_ask, note
from croncord.cli.parser import Verbs, add_alias, add_verb
from croncord.client.http import Transport
from croncord.errors import CronCordError, OutcomeUnknown
from croncord.features.deleted_jobs import operations as ops
from croncord.jobfiles.plan import JobChange, in_saving_order
from croncord.operations import STOP_THE_HOST
from croncord.operations.jobs import STOP_THE_SERVICE

_PURGED: Final = "The deletion cannot be undone, because of --purge."


def add_delete_verb(verbs: Verbs[Any]) -> None:
    delete = add_verb(
        verbs,
        "delete",
        connected(delete_jobs),
        "delete jobs; their run history is retained, and `job restore` undoes it",
        example="croncord job delete backup --kill\ncroncord job delete --with-tag old --dry-run",
    )
    add_alias(verbs, "rm", of="delete")
    add_bulk_options(delete)
    add_override_option(delete)
    delete.add_argument("--kill", action="store_true", help="also kill the jobs' active runs")
    delete.add_argument(
        "--purge",
        action="store_true",
        help="also discard the jobs, so that they cannot be restored",
    )


async def delete_jobs(client: Transport, args: argparse.Namespace) -> int:
    return await (_delete_many if is_bulk(args) else _delete_one)(client, args)


async def _delete_one(client: Transport, args: argparse.Namespace) -> int:
    name = args.jobs[0]
    body = ops.DeletionBody(jobs=(name,), kill=args.kill)
    if not args.yes and can_ask():
        preview = await _call(client, args, replace(body, dry_run=True))
        note_warnings(preview.items[0].warnings, name)
        note(_undo_text(args, preview))
        if not ask(f"Delete {fmt.cell(name)}?"):
            note("Nothing was changed.")
            return 1
    result = await _call(client, args, body)
    print_done(args, f"Deleted {fmt.cell(name)}.", job=name, state="deleted")
    quoted = fmt.printable(shlex.quote(name))
    kill = f" To kill: croncord run kill {quoted} --all"
    for job in result.items:
        note_warnings(it + kill if it.endswith(ops.STILL_ACTIVE) else it for it in job.warnings)
    await _finish(client, args, result, quoted)
    return 0


async def _delete_many(client: Transport, args: argparse.Namespace) -> int:
    items = await _checked_items(client, args)
    versions = {it.job["id"]: it.job["version"] for it in items}
    body = ops.DeletionBody(jobs=tuple(versions), versions=versions, kill=args.kill)
    if (args.dry_run or not args.yes) and not any(it.exit_code for it in items):
        preview = await _call(client, args, replace(body, dry_run=True))
        _note_other_warnings(preview)
        note(_undo_text(args, preview))
    if (status := confirm_bulk(args, items, "always")) is not None:
        return status
    try:
        result = await _call(client, args, body)
    except CronCordError as error:
        await _find_results(client, items, error)
        print_results(items, as_json=args.json)
        raise
    for item in items:
        item.result = "deleted"
    print_results(items, as_json=args.json)
    _note_other_warnings(result)
    await _finish(client, args, result, f"--deletion {result.deletion}")
    return 0


def _note_other_warnings(result: ops.DeletionResult) -> None:
    """Print the warnings except those about active runs, which the list of jobs shows."""
    for job in result.items:
        note_warnings((it for it in job.warnings if not it.endswith(ops.STILL_ACTIVE)), job.name)


async def _checked_items(client: Transport, args: argparse.Namespace) -> list[Item]:
    """Return the selected jobs, downstream jobs first, with the node's verdicts."""
    jobs = {job["name"]: job for job in await selected_jobs(client, args)}
    ordered = in_saving_order([JobChange("delete", name) for name in reversed(jobs)], jobs)
    items = [Item(jobs[change.name]) for change in ordered]
    for item in items:
        if active := item.job["running"]:
            item.detail = f"{'kills' if args.kill else 'has'} {fmt.plural(active, 'active run')}"
    names = [item.name for item in items]
    take_verdicts(items, await check_changes(client, (), delete=names, override=args.override))
    return items


async def _call(
    client: Transport, args: argparse.Namespace, body: ops.DeletionBody
) -> ops.DeletionResult:
    request = ops.DeletionRequest(body=body, override=args.override)
    return (await client.call(ops.DELETE_JOBS, request)).value


async def _find_results(client: Transport, items: Sequence[Item], error: CronCordError) -> None:
    """Find out what a failed request has deleted: a very large deletion has several steps."""
    for item in items:
        item.result = "unknown"
    if isinstance(error, OutcomeUnknown):
        return
    with suppress(CronCordError):
        remaining = {job["id"] for job in await listed_jobs(client)}
        for item in items:
            item.result = "planned" if item.job["id"] in remaining else "deleted"


async def _finish(
    client: Transport, args: argparse.Namespace, result: ops.DeletionResult, selector: str
) -> None:
    """Purge the deleted jobs, or print how to restore them."""
    if result.deletion is None:
        note(_undo_text(args, result))
    elif args.purge:
        await _purge(client, result)
    else:
        note(f"{result.undo} To restore: croncord job restore {selector}")


async def _purge(client: Transport, result: ops.DeletionResult) -> None:
    kept = tuple(job.id for job in result.items[-result.restorable :])
    try:
        await client.call(ops.PURGE_JOBS, ops.PurgeRequest(body=ops.PurgeBody(jobs=kept)))
    except CronCordError:
        note(f"Purging failed. To repeat it: croncord job purge --deletion {result.deletion}")
        raise
    note(f"Purged {fmt.plural(len(kept), 'job')}.")
    if any(STOP_THE_SERVICE in it for job in result.items for it in job.warnings):
        note(STOP_THE_HOST)


def _undo_text(args: argparse.Namespace, result: ops.DeletionResult) -> str:
    return _PURGED if args.purge else result.undo
