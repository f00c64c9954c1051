"""Answers a `Scan` or a `Move` from the host's crontabs and timers."""

import dataclasses
from collections.abc import Iterable, Sequence
from contextlib import nullcontext
from itertools import islice
from typing import Final

from msgspec.structs import replace

from croncord.domain.jobs.timetable import Timetable
from croncord.errors import ConfigError
from croncord.features.discovery.host import files
from croncord.features.discovery.host.activity.report import add_last_starts, mark_idle
from croncord.features.discovery.host.crontab_moves import CrontabMoves
from croncord.features.discovery.host.crontabs import Crontabs
from croncord.features.discovery.host.machine import Found, Machine
from croncord.features.discovery.host.marks import store_job_names, store_retargeted_jobs
from croncord.features.discovery.host.masking import masked, shown
from croncord.features.discovery.host.orders import fingerprint, waiting
from croncord.features.discovery.host.packages import packages_of, review_package
from croncord.features.discovery.host.random_delay import review_delay
from croncord.features.discovery.host.timer_moves import TimerMoves
from croncord.features.discovery.host.timers import Timers
from croncord.features.discovery.messages import (
    ENTRIES_MAX,
    Draft,
    Entry,
    Inventory,
    Move,
    Order,
    Results,
    Scan,
)
from croncord.text.os_errors import os_error_text

_TEXTS_MAX: Final = 50


def find_entries(machine: Machine) -> tuple[list[Found], list[str]]:
    """Return all entries, and what is missing from them."""
    try:
        timers = Timers(machine)
        crontabs = Crontabs(machine, ENTRIES_MAX - len(timers.found))
    except ConfigError as error:
        return [], [error.message]
    unreadable = crontabs.unreadable | timers.unreadable
    gaps = [f"cannot read {name}: {cause}" for name, cause in unreadable.items()]
    gaps += (it.omission for it in crontabs.files.values() if it.omission)
    found = [*crontabs.found, *timers.found.values()]
    if len(found) > ENTRIES_MAX:
        gaps.insert(0, f"only the first {ENTRIES_MAX:,} of {len(found):,} entries are listed")
    return found[:ENTRIES_MAX], gaps


def scan(machine: Machine, request: Scan) -> Inventory:
    """Describe the host's entries. Also store what a release without a cluster needs to know."""
    if machine.mode == "off":
        return Inventory(is_off=True, gaps=(machine.read_only,), read_only=machine.read_only)
    found, gaps = find_entries(machine)
    if not request.is_brief:
        _add_details(machine, found, has_drafts=bool(request.drafts))
    if request.drafts == "all":
        wanted = {it.entry.id for it in found if it.entry.is_active and not it.entry.package}
    else:
        wanted = set(request.drafts)
    if request.retargeted is not None and not machine.read_only:
        try:
            store_retargeted_jobs(machine, request.retargeted)
            store_job_names(machine, dict(request.job_names))
        except OSError as error:
            gaps.append(f"cannot write to {machine.own_directory}: {os_error_text(error)}")
    receipts = files.Receipts(machine).job_ids()
    # A receipt beside a marker is only the intent to restore a line.
    marked = {it.entry.marker for it in found}
    return Inventory(
        entries=tuple(it.entry for it in found),
        gaps=_limited([*map(shown, gaps)]),
        read_only=machine.read_only,
        released=tuple(it for it in receipts if it not in marked),
        receipts=tuple(receipts),
        drafts=tuple(_drafts(it for it in found if it.entry.id in wanted)),
    )


def _add_details(machine: Machine, found: list[Found], *, has_drafts: bool) -> None:
    """Add what a brief scan omits. Drafts get warnings, and a list gets cron's last starts."""
    packages = packages_of(machine, {it.entry.file for it in found})
    for it in found:
        package = packages.get(it.entry.file)
        it.entry = _with_next_runs(machine, it, package.name if package else "")
        if has_drafts and it.entry.is_active:
            review_package(it, package)
            review_delay(it, machine.now())
    mark_idle(machine, found)
    if not has_drafts:
        add_last_starts(machine, found)


def _with_next_runs(machine: Machine, found: Found, package: str) -> Entry:
    entry = replace(found.entry, package=shown(package))
    spec = found.spec
    # The host draws a random value of its own for `H`, and counts intervals from its last run.
    if (
        spec is None
        or not entry.is_active
        or any("H(" in it or it.startswith(("@every", "@after")) for it in spec.schedule)
    ):
        return entry
    timetable = Timetable.if_saved(spec, None, {}, machine.now())
    return replace(entry, next_runs=tuple(islice(timetable.undecided(), 3)))


def _drafts(found: Iterable[Found]) -> Iterable[Draft]:
    for it in found:
        can_adopt = it.entry.is_active and not it.entry.obstacle
        can_update_job = not it.entry.is_active and it.marker is not None
        if it.spec is not None and (can_adopt or can_update_job):
            yield Draft(
                id=it.entry.id,
                spec=it.spec,
                fingerprint=fingerprint(it),
                notes=_limited([*map(masked, it.notes)]),
                warnings=_limited([*map(masked, it.warnings)]),
                differences=tuple(replace(d, text=masked(d.text)) for d in it.differences),
                mail_to=it.mail_to,
                mail_about=it.mail_about,
                is_mail_local=it.is_mail_local,
            )


def _limited(texts: Sequence[str]) -> tuple[str, ...]:
    more = len(texts) - _TEXTS_MAX
    return (*texts[:_TEXTS_MAX], f"and {more:,} more") if more > 0 else tuple(texts)


def move(machine: Machine, request: Move) -> Results:
    try:
        # Without the right to change an entry, a node can still report what it has done before.
        with nullcontext("") if machine.read_only else files.locked(machine) as fault:
            return _carry_out(dataclasses.replace(machine, fault=fault), request.orders)
    except ConfigError as error:
        reason = error.message
    except OSError as error:
        reason = f"cannot use {machine.own_directory}: {os_error_text(error)}"
    return Results(results=(waiting(reason),) * len(request.orders))


def _carry_out(machine: Machine, orders: Sequence[Order]) -> Results:
    timers = [it for it in orders if it.entry.kind == "timer"]
    lines = [it for it in orders if it.entry.kind == "crontab"]
    of_lines = CrontabMoves(machine).run(lines) if lines else {}
    of_timers = TimerMoves(machine).run(timers) if timers else {}
    results = tuple(of_lines.get(it) or of_timers[it.job_id] for it in orders)
    if not machine.is_local and not machine.read_only:
        for order, result in zip(orders, results, strict=True):
            if (order.action, result.outcome) == ("release", "done"):
                files.Receipts(machine).set_reported(order.job_id)
    return Results(results=results)
