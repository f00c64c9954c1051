"""The `discover` commands that change something: the preview, the confirmation and the progress."""

import argparse
import asyncio
import shlex
import sys
import time
from collections.abc import Awaitable, Callable, Iterator, Sequence
from typing import Final

from msgspec.structs import replace

from croncord.cli import format as fmt
from croncord.cli.output import echo, note, print_json
from croncord.cli.progress import Progress
from croncord.client.http import Transport
from croncord.client.waiting import OUTAGE_SECONDS
from croncord.errors import Conflict, CronCordError, NotFound, OutcomeUnknown
from croncord.features.discovery import operations as ops
from croncord.features.discovery.cli_list import warn_of_gaps
from croncord.features.discovery.cli_output import (
    PATIENCE_SECONDS,
    accepted_kinds,
    count_entries,
    count_objects,
    is_confirmed,
    print_preview,
    print_remarks,
)
from croncord.operations import ReadInput
from croncord.text.format import count

_POLL_SECONDS: Final = 0.5
_CONTINUES: Final = "continues in the cluster. To check on it: croncord discover list"
_MOVES: Final = {
    "adopt": "adoption",
    "release": "release",
    "update": "update",
    "keep": "change",
    "pause": "change",
}
_DONE: Final = {
    "adopt": "Adopted",
    "release": "Released",
    "update": "Updated",
    "keep": "Kept",
    "pause": "Paused",
}
_MOVING: Final = ("adopting", "releasing")

Start = Callable[[Sequence[ops.PlannedMove]], Awaitable[ops.PlannedMoves]]
"""Starts moving exactly these entries of the preview."""


async def adopt(client: Transport, args: argparse.Namespace) -> int:
    async def call(body: ops.AdoptionRequest) -> ops.PlannedMoves:
        body = replace(body, tags=tuple(args.tag), accept=tuple(args.accept))
        given = ops.EntryAdoption(body=body)
        return (await client.call(ops.ADOPT_ENTRIES, given, is_idempotent=body.dry_run)).value

    async def start(ready: Sequence[ops.PlannedMove]) -> ops.PlannedMoves:
        versions = {it.id: it.version for it in ready}
        return await call(ops.AdoptionRequest(ids=tuple(versions), versions=versions))

    ids = await _entry_ids(client, args.trailing)
    preview = await call(ops.AdoptionRequest(ids=ids, node=args.node or "", dry_run=True))
    return await _move(client, args, preview, start)


async def release(client: Transport, args: argparse.Namespace) -> int:
    async def call(body: ops.ReleaseRequest) -> ops.PlannedMoves:
        given = ops.EntryRelease(body=body)
        return (await client.call(ops.RELEASE_ENTRIES, given, is_idempotent=body.dry_run)).value

    async def start(ready: Sequence[ops.PlannedMove]) -> ops.PlannedMoves:
        return await call(ops.ReleaseRequest(ids=tuple(it.id for it in ready)))

    ids = await _entry_ids(client, args.trailing)
    body = ops.ReleaseRequest(ids=ids, job=args.job or "", node=args.node or "", dry_run=True)
    return await _move(client, args, await call(body), start)


async def update(client: Transport, args: argparse.Namespace) -> int:
    async def call(body: ops.UpdateRequest) -> ops.PlannedMoves:
        given = ops.JobsUpdate(
            body=replace(body, entry=args.entry or "", accept=tuple(args.accept))
        )
        return (await client.call(ops.UPDATE_ADOPTED_JOBS, given, is_idempotent=body.dry_run)).value

    async def start(ready: Sequence[ops.PlannedMove]) -> ops.PlannedMoves:
        jobs = tuple(it.job for it in ready if it.job)
        versions = {it.id: it.version for it in ready}
        return await call(ops.UpdateRequest(jobs=jobs, versions=versions))

    preview = await call(ops.UpdateRequest(jobs=tuple(args.trailing), all=args.all, dry_run=True))
    if args.all and len(preview.items) == ops.IDS_MAX:
        note(f"These are the first {ops.IDS_MAX:,} jobs. Repeat the command for the others.")
    status = await _move(client, args, preview, start)
    if args.all:
        await _note_how_to_make_autonomous(client)
    return status


async def _note_how_to_make_autonomous(client: Transport) -> None:
    names = (await client.call(ops.LIST_OUTDATED_JOBS, ReadInput())).value.not_autonomous
    if names:
        note(
            f"An update does not make jobs autonomous. To let {count(len(names), 'job')} start "
            f"without the cluster: croncord job edit --autonomous {fmt.printable(shlex.join(names))}"
        )


async def keep_or_pause(client: Transport, args: argparse.Namespace) -> int:
    operation = ops.KEEP_ADOPTED_JOBS if args.verb == "keep" else ops.PAUSE_ADOPTED_JOBS

    async def call(body: ops.ChangedJobs) -> ops.PlannedMoves:
        given = ops.ChangeResponse(body=body)
        return (await client.call(operation, given, is_idempotent=body.dry_run)).value

    async def start(ready: Sequence[ops.PlannedMove]) -> ops.PlannedMoves:
        jobs = tuple(it.job for it in ready if it.job)
        versions = {it.id: it.version for it in ready}
        return await call(ops.ChangedJobs(jobs=jobs, versions=versions))

    preview = await call(ops.ChangedJobs(jobs=tuple(args.trailing), dry_run=True))
    return await _move(client, args, preview, start)


async def _entry_ids(client: Transport, given: Sequence[str]) -> tuple[str, ...]:
    """Replace the ID of each group with the IDs of its entries."""
    if all(":" in it for it in given):
        return tuple(given)
    query = ops.DiscoveryQuery(system=True, refresh=True)
    found = (await client.call(ops.LIST_DISCOVERED, query)).value
    warn_of_gaps(found.nodes)
    ids = []
    for word in given:
        members = [word] if ":" in word else [it.id for it in found.items if it.group == word]
        if not members:
            raise NotFound(
                f"no entry or group has the ID {word!r}",
                hint="Copy the whole ID from `croncord discover list`.",
            )
        ids += members
    return tuple(ids)


async def _move(
    client: Transport, args: argparse.Namespace, preview: ops.PlannedMoves, start: Start
) -> int:
    print_preview(args, preview.items, f"No entries to {args.verb} were found.")
    if args.node:
        query = ops.DiscoveryQuery(node=args.node, refresh=True)
        warn_of_gaps((await client.call(ops.LIST_DISCOVERED, query)).value.nodes)
    offered = [it for it in preview.items if it.result == "ready" or it.is_unconfirmed]
    ready = _ask_about_differences(args, offered)
    if args.dry_run or not ready:
        note("Nothing was changed.")
        return _finish(args, preview, None)
    if not is_confirmed(args, len(ready)):
        return 1
    try:
        # The declined entries are sent too, and are refused again, so that new jobs get the names
        # of the preview: a name includes the node if the request has the command on several nodes.
        started = await start(offered)
    except asyncio.CancelledError:
        note(f"If the {_MOVES[args.verb]} has started, it {_CONTINUES}")
        raise
    if not args.json:
        _print_reasons(ready, started)
    # The entries that the preview has refused still count for the summary and the exit status.
    results = {it.id: it for it in (*preview.items, *started.items)}
    moves = replace(started, items=list(results.values()))
    progress = await _wait_for_request(client, args, started.request)
    if not args.json:
        _print_outcome(args, moves, progress)
    return _finish(args, moves, progress)


def _ask_about_differences(
    args: argparse.Namespace, offered: list[ops.PlannedMove]
) -> list[ops.PlannedMove]:
    """Return the entries whose differences the user accepts. Add the answers to `args.accept`."""
    if not any(it.is_unconfirmed for it in offered):
        return offered
    args.accept = accepted_kinds(args, offered)
    return [it for it in offered if it.kinds <= args.accept]


def _print_reasons(ready: Sequence[ops.PlannedMove], started: ops.PlannedMoves) -> None:
    """Print the reasons that the request gave for entries that were ready in the preview."""
    names = {it.id: it.job or it.id for it in ready}
    print_remarks(
        (names[it.id], f"{it.result}: {it.reason}")
        for it in started.items
        if it.reason and it.id in names
    )


async def _wait_for_request(
    client: Transport, args: argparse.Namespace, request: str | None
) -> ops.MoveProgress | None:
    """Return the last progress; None if nothing was started, or with `--no-wait`."""
    if not request or args.no_wait:
        return None
    try:
        return await _follow(client, request, _MOVES[args.verb])
    except (asyncio.CancelledError, CronCordError):
        note(f"The {_MOVES[args.verb]} {_CONTINUES}")
        raise


async def _follow(client: Transport, request: str, move: str) -> ops.MoveProgress:
    """Return the progress once it is finished, or once no entry has finished for a long time."""
    if move != "change":
        note(f"Waiting for the {move}, which usually takes less than a minute.")
    left = 0
    changed_at = time.monotonic()
    with Progress(move.capitalize()) as bar:
        while True:
            progress = await _progress(client, request)
            waiting = [it for it in progress.items if it.status in _MOVING]
            if len(waiting) != left:
                left = len(waiting)
                changed_at = time.monotonic()
            if not waiting or time.monotonic() - changed_at >= PATIENCE_SECONDS:
                return progress
            first = waiting[0]
            bar.tell(
                1 - left / len(progress.items), f"{first.node}: {first.reason or first.status}"
            )
            await asyncio.sleep(_POLL_SECONDS)


async def _progress(client: Transport, request: str) -> ops.MoveProgress:
    client.avoid_stale_node()
    try:
        reply = await client.call(
            ops.GET_MOVE_PROGRESS,
            ops.MoveRef(request=request),
            retry_unreachable_seconds=OUTAGE_SECONDS,
        )
    except NotFound:  # later requests have moved all of its entries again
        return ops.MoveProgress(is_finished=True, items=[])
    return reply.value


def _superseded(moves: ops.PlannedMoves, progress: ops.MoveProgress) -> list[str]:
    followed = {it.id for it in progress.items}
    jobs = {it.job for it in progress.items if it.job}  # a line that was edited has a new ID
    started = (it for it in moves.items if it.result == "started")
    return [it.id for it in started if it.id not in followed and it.job not in jobs]


def _print_outcome(
    args: argparse.Namespace, moves: ops.PlannedMoves, progress: ops.MoveProgress | None
) -> None:
    refusals = _refusal_sentence(moves)
    if progress is None:
        started = sum(it.result == "started" for it in moves.items)
        echo(f"Started the {_MOVES[args.verb]} of {count_entries(started)}.{refusals}")
        return
    waiting = [it for it in progress.items if it.status in _MOVING]
    done = [it for it in progress.items if it.status in ("adopted", "released")]
    print_remarks(_why_not_done(moves, progress))
    echo(f"{_DONE[args.verb]} {count_objects(args, len(done))}.{refusals}")
    sys.stdout.flush()
    if waiting:
        note(f"The {_MOVES[args.verb]} of {count_entries(len(waiting))} {_CONTINUES}")
    elif done and args.verb == "adopt":
        _note_how_to_release(done, args.node)


def _refusal_sentence(moves: ops.PlannedMoves) -> str:
    """Return a sentence to append, such as ` 2 entries were refused.`; empty for none."""
    refused = sum(it.result == "refused" for it in moves.items)
    if not refused:
        return ""
    return f" {count_entries(refused)} {'was' if refused == 1 else 'were'} refused."


def _why_not_done(moves: ops.PlannedMoves, progress: ops.MoveProgress) -> Iterator[tuple[str, str]]:
    """Yield the name and the reason for each failed, unfinished and superseded entry."""
    for it in progress.items:
        if it.status == "failed":
            yield it.job or it.id, f"failed: {it.reason}"
    for it in progress.items:
        if it.status in _MOVING:
            yield it.job or it.id, f"not finished: {it.reason or 'the node has not replied'}"
    for entry_id in _superseded(moves, progress):
        yield entry_id, "a later request has moved the entry"


def _note_how_to_release(adopted: Sequence[ops.MoveStatus], node: str | None) -> None:
    ids = fmt.printable(adopted[0].id) if len(adopted) == 1 else "ID..."
    note(f"To undo this: croncord discover release {ids}")
    if node and len(adopted) > 1:
        whole = f"croncord discover release --node {shlex.quote(node)}"
        note(f"To release all adopted entries of the node: {fmt.printable(whole)}")


def _finish(
    args: argparse.Namespace, moves: ops.PlannedMoves, progress: ops.MoveProgress | None
) -> int:
    """Print the result for `--json`, and return the exit status."""
    if args.json:
        print_json({"request": moves.request, "items": moves.items, "progress": progress})
    if progress is not None:
        if _superseded(moves, progress) or any(it.status == "failed" for it in progress.items):
            return 1
        if not progress.is_finished:
            return OutcomeUnknown.exit_code
    return Conflict.exit_code if any(it.result == "refused" for it in moves.items) else 0
