"""The steps that all bulk actions share: preview, confirmation, progress and per-job results."""

import argparse
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Literal

from croncord.cli import format as fmt
from croncord.cli.jobs.batch_save import BatchSave
from croncord.cli.jobs.checks import Verdict, note_schedules, note_warnings
from croncord.cli.jobs.selection import Job, add_selection
from croncord.cli.output import Column, ask, can_ask, note, print_json, print_table, state_colour
from croncord.errors import CronCordError, Forbidden

Confirm = Literal["never", "on a terminal", "always"]


@dataclass
class Item:
    """One job of a bulk action, and what happened to it."""

    job: Job
    result: str = "planned"
    detail: str = ""
    run: str | None = None
    exit_code: int = 0

    @property
    def name(self) -> str:
        return str(self.job["name"])

    def reject(self, message: str, *, is_forbidden: bool = False) -> None:
        self.result = "rejected"
        self.detail = message
        self.exit_code = Forbidden.exit_code if is_forbidden else 1


def add_bulk_options(parser: argparse.ArgumentParser, *, sets_tags: bool = False) -> None:
    add_selection(parser, sets_tags=sets_tags)
    parser.add_argument(
        "--dry-run", action="store_true", help="print the affected jobs without changing anything"
    )
    parser.add_argument("--yes", action="store_true", help="do not ask for confirmation")


def is_bulk(args: argparse.Namespace) -> bool:
    """Whether the command reports a list of results, however many jobs match."""
    return len(args.jobs) != 1 or bool(args.with_tag or args.dry_run)


def take_verdicts(items: Sequence[Item], verdicts: Mapping[str, Verdict]) -> None:
    """Reject the items that the node would reject, and print its remarks."""
    note_schedules({name: it.schedule_summary for name, it in verdicts.items()})
    for item in items:
        verdict = verdicts.get(item.name, Verdict())
        note_warnings(verdict.warnings, item.name)
        if verdict.error:
            item.reject(verdict.error, is_forbidden=verdict.status == Forbidden.status)


async def run_bulk(
    args: argparse.Namespace,
    items: Sequence[Item],
    perform: Callable[[Item], Awaitable[str]],
    *,
    confirm: Confirm,
    at_once: Callable[[Sequence[Item]], Awaitable[None]] | None = None,
    afterward: Callable[[], Awaitable[None]] | None = None,
) -> int:
    """Act on the planned items unless one is rejected, print the results, return the exit status.

    `perform` returns the result of an item, such as `paused`. `at_once` replaces it, and sets the
    results of all planned items.
    """
    status = confirm_bulk(args, items, confirm)
    if status is not None:
        return status
    return await perform_bulk(args, items, perform, at_once, afterward)


def confirm_bulk(args: argparse.Namespace, items: Sequence[Item], confirm: Confirm) -> int | None:
    """Return None if the action may proceed. Otherwise print why not, and return the exit status."""
    planned = [item for item in items if item.result == "planned"]
    if args.dry_run or not planned or any(item.exit_code for item in items):
        print_results(items, as_json=args.json)
        note("Nothing was changed.")
        return max(item.exit_code for item in items)
    asks = confirm == "always" or (confirm != "never" and can_ask())
    if asks and not args.yes:
        for item in items:
            note(fmt.printable(f"  {item.name}" + (f": {item.detail}" if item.detail else "")))
        action = f"{args.verb} {fmt.plural(len(planned), 'job')}"
        if not (can_ask() and ask(f"{action.capitalize()}?")):
            note(f"Nothing was changed. To {action} without confirmation, add --yes.")
            return 1
    return None


async def perform_bulk(
    args: argparse.Namespace,
    items: Sequence[Item],
    perform: Callable[[Item], Awaitable[str]],
    at_once: Callable[[Sequence[Item]], Awaitable[None]] | None = None,
    afterward: Callable[[], Awaitable[None]] | None = None,
) -> int:
    """Act on the planned items, print the results, and return the exit status."""
    planned = {item.name: item for item in items if item.result == "planned"}
    batch = BatchSave(
        [(name, partial(_step, perform, it)) for name, it in planned.items()],
        continue_if_forbidden=True,
    )
    try:
        await (at_once([*planned.values()]) if at_once else batch.run(args.verb))
        if afterward:
            await afterward()
    finally:
        for name, error in batch.refused.items():
            planned[name].reject(_explained(error), is_forbidden=isinstance(error, Forbidden))
        for name in batch.uncertain:
            planned[name].result = "unknown"
        print_results(items, as_json=args.json)
    return max(item.exit_code for item in items)


async def _step(perform: Callable[[Item], Awaitable[str]], item: Item) -> None:
    item.result = await perform(item)


def _explained(error: CronCordError) -> str:
    return f"{error.message}. {error.hint}" if error.hint else error.message


def print_results(items: Sequence[Item], *, as_json: bool) -> None:
    if as_json:
        print_json(
            [
                {"job": it.name, "result": it.result, "detail": it.detail, "run": it.run}
                for it in items
            ]
        )
        return
    columns: list[Column[Item]] = [
        Column("JOB", lambda it: fmt.cell(it.name)),
        Column("RESULT", lambda it: it.result, colour=state_colour),
    ]
    if any(item.run for item in items):
        columns.append(Column("RUN", lambda it: fmt.cell(it.run)))
    if any(item.detail for item in items):
        columns.append(
            Column("DETAILS", lambda it: fmt.cell(it.detail), priority="essential", wraps=True)
        )
    print_table(columns, items, "")
    counts = Counter(item.result for item in items)
    note(", ".join(f"{count} {result}" for result, count in counts.items()) + ".")
