"""`croncord discover release --local`: restore this host's entries without a cluster.

A running node then skips the jobs' later times. The command waits up to 75 seconds for the cluster
to pause the jobs. In an uninstallation, a run that still waits for its random delay is missed.
"""

import argparse
import os
import socket
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from croncord.cli import format as fmt
from croncord.cli.output import echo, note, print_json
from croncord.cli.progress import Progress
from croncord.errors import Forbidden, NotFound
from croncord.features.discovery.cli_output import (
    PATIENCE_SECONDS,
    count_entries,
    is_confirmed,
    print_preview,
    print_remarks,
)
from croncord.features.discovery.host.files import Receipts
from croncord.features.discovery.host.machine import Found, Machine
from croncord.features.discovery.host.marks import job_names, retargeted_jobs
from croncord.features.discovery.host.random_delay import WAIT_MAX, delayed_until
from croncord.features.discovery.host.requests import find_entries, move
from croncord.features.discovery.messages import Entry, Inventory, Move, Order, Result
from croncord.features.discovery.operations import MoveProgress, MoveStatus, PlannedMove
from croncord.features.discovery.ownership import HostEntries
from croncord.text.timestamps import iso_or_none

_REPORT_SECONDS: Final = 75
"""The cluster checks each host once a minute."""
_NODE_RUNS: Final = (
    "note: a node runs on this host. It skips the jobs' runs after the release, and the cluster "
    "pauses the jobs within a minute."
)
_UNREPORTED: Final = (
    "warning: the cluster does not know of this release. It pauses the jobs when this host's node "
    "runs as root and connects to its cluster again. If it will not, pause them yourself, "
    "remove the node, and run any entry that was due while the node was down."
)
_AS_ADOPTED: Final = (
    "note: the entries run again as listed, even if their jobs were paused or edited. A job "
    "whose entry was removed from this host is not listed, and nothing is restored for it."
)
_RETARGETED: Final = "the job can run on other nodes, and does so until the cluster has paused it"
_DELAYED: Final = "the line is within its RANDOM_DELAY, so cronie may repeat the job's last run"
_DUPLICATE: Final = "the same entry is also enabled, so it will run twice; remove one afterward"
_STILL_MARKED: Final = "another copy of the entry was restored; this one still has its marker"


def this_machine() -> Machine:
    samples = os.environ.get("CRONCORD_DISCOVERY_SAMPLES") or "/"
    return Machine(socket.gethostname(), root=Path(samples).absolute(), is_local=True)


def release_here(args: argparse.Namespace) -> int:
    machine = this_machine()
    if machine.read_only:
        raise Forbidden(
            "only root can restore this host's entries", hint="Run the command again with sudo."
        )
    found, gaps = find_entries(machine)
    host = HostEntries(Inventory(entries=tuple(it.entry for it in found)))
    _warn_of_gaps(gaps)
    names = job_names(machine)
    chosen = _chosen(args, [it.entry for it in found if it.entry.marker], names)
    retargeted = retargeted_jobs(machine)
    if args.keep_retargeted:
        chosen = _leave_out_retargeted(chosen, retargeted)
    items = [_previewed(machine, host, it, retargeted) for it in found if it.entry in chosen]
    named = [replace(it, job=names.get(it.job or "", it.job)) for it in items]
    print_preview(args, named, "No adopted entries to release were found on this host.")
    if items:
        _note_effects(machine)
    statuses = []
    if args.dry_run or not items:
        note("Nothing was changed.")
    elif not is_confirmed(args, len(items)):
        return 1
    else:
        statuses = _statuses(machine, items, _restore(machine, host, chosen))
        _wait_for_cluster(machine, chosen)
    _print_outcome(args, items, statuses)
    # A gap matters only if the user has asked for all entries.
    may_have_missed = gaps and not args.trailing and args.job is None
    return 1 if _failures(statuses) or may_have_missed else 0


def _warn_of_gaps(gaps: Sequence[str]) -> None:
    for gap in gaps:
        note(f"warning: this host may have more adopted entries: {fmt.printable(gap)}")


def _failures(statuses: Sequence[MoveStatus]) -> list[MoveStatus]:
    return [it for it in statuses if it.status == "failed"]


def _print_outcome(
    args: argparse.Namespace, items: Sequence[PlannedMove], statuses: list[MoveStatus]
) -> None:
    if args.json:
        progress = MoveProgress(is_finished=True, items=statuses) if statuses else None
        print_json({"request": None, "items": items, "progress": progress})
    elif statuses:
        failed = _failures(statuses)
        print_remarks((it.id, f"failed: {it.reason}") for it in failed)
        echo(f"Released {count_entries(len(statuses) - len(failed))}.")


def _note_effects(machine: Machine) -> None:
    note(_AS_ADOPTED)
    if _has_node(machine):
        note(_NODE_RUNS)


def _chosen(args: argparse.Namespace, marked: list[Entry], names: dict[str, str]) -> list[Entry]:
    """Return the entries to release; by default all. An ID selects every entry of the same job."""
    hint = "List them with `croncord discover release --local --dry-run`."
    if args.job is not None:
        named = [it for it in marked if names.get(it.marker or "") == args.job]
        if chosen := [it for it in marked if it.marker == args.job] or named:
            return chosen
        raise NotFound(
            f"no adopted entry on this host has the job ID {args.job!r}, or that job name",
            hint=hint,
        )
    by_id = {it.id: it for it in marked}
    jobs = set()
    for given in args.trailing:
        if (entry := by_id.get(given.rpartition(":")[2])) is None:
            raise NotFound(f"no adopted entry on this host has the ID {given!r}", hint=hint)
        jobs.add(entry.marker)
    return [it for it in marked if it.marker in jobs or not args.trailing]


def _leave_out_retargeted(entries: list[Entry], retargeted: set[str]) -> list[Entry]:
    """Print the entries whose jobs can run on other nodes, and return the others."""
    for entry in entries:
        if entry.marker in retargeted:
            place = f"{entry.file}, line {entry.line}" if entry.line else entry.file
            note(f"Not released, because its job can run on other nodes: {fmt.printable(place)}")
    return [it for it in entries if it.marker not in retargeted]


def _previewed(
    machine: Machine, host: HostEntries, found: Found, retargeted: set[str]
) -> PlannedMove:
    entry = found.entry
    now = machine.now()
    warnings = [entry.obstacle] if entry.obstacle else []
    until = delayed_until(found, now)
    if until is None or until - now > WAIT_MAX:
        warnings.append(_DELAYED)
    if entry.marker in retargeted:
        warnings.append(_RETARGETED)
    # Only the cluster knows whether such an entry came back, or has always been there.
    if any(
        it.is_active and it.id != entry.id and it.line_digest == entry.line_digest
        for it in host.by_command.get(entry.command_digest, ())
    ):
        warnings.append(_DUPLICATE)
    return PlannedMove.of(
        entry,
        node=machine.node,
        result="ready",
        reason="",
        job=entry.marker,
        change=None,
        version="",
        notes=[],
        warnings=warnings,
        differences=[],
        host_changes=[],
    )


def _has_node(machine: Machine) -> bool:
    programs = ("croncord", "python", "python3", *(f"python3.{it}" for it in range(11, 30)))
    return any(
        "serve" in it.arguments and "croncord" in (Path(word).name for word in it.arguments)
        for it in machine.processes(*programs)
    )


def _wait_for_cluster(machine: Machine, released: Sequence[Entry]) -> None:
    """Let a running node report the releases before it is stopped. Warn if it has not done so."""
    job_ids = [it.marker for it in released if it.marker]
    receipts = Receipts(machine)
    with Progress("Release") as bar:
        if _has_node(machine):
            for _ in range(_REPORT_SECONDS):
                is_reported = not any(map(receipts.is_unreported, job_ids))
                bar.tell(1, "waiting for the cluster to pause the jobs")
                time.sleep(1)  # also after the report, which the node has yet to commit
                if is_reported:
                    break
    if any(map(receipts.is_unreported, job_ids)):
        note(_UNREPORTED)


def _restore(machine: Machine, host: HostEntries, entries: Sequence[Entry]) -> dict[str, Result]:
    """Repeat the orders while the host says to wait. Return the last result by job ID."""
    orders = {
        it.marker: Order(action="release", job_id=it.marker, entry=host.as_adopted(it, it.marker))
        for it in entries
        if it.marker
    }
    results: dict[str, Result] = {}
    waited = 0.0
    with Progress("Release") as bar:
        while True:
            results.update(
                zip(orders, move(machine, Move(orders=tuple(orders.values()))).results, strict=True)
            )
            orders = {k: it for k, it in orders.items() if results[k].outcome in ("ready", "wait")}
            if not orders or waited >= PATIENCE_SECONDS:
                return results
            first = min((results[it] for it in orders), key=lambda it: it.retry_seconds)
            bar.tell(1 - len(orders) / len(results), first.reason)
            seconds = max(first.retry_seconds, 1)
            time.sleep(seconds)
            waited += seconds


def _statuses(
    machine: Machine, items: Sequence[PlannedMove], results: dict[str, Result]
) -> list[MoveStatus]:
    """Return the results, checked against the files: a job can have markers in several."""
    markers = {(it.entry.id, it.entry.marker) for it in find_entries(machine)[0]}
    statuses = []
    for item in items:
        result = results[item.job or ""]
        is_done = result.outcome == "done" and (item.id, item.job) not in markers
        statuses.append(
            MoveStatus.of(
                item,
                status="released" if is_done else "failed",
                reason="" if is_done else result.reason or _STILL_MARKED,
                handed_over_at=iso_or_none(result.at) if is_done else None,
            )
        )
    return statuses
