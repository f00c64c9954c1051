"""The output and the confirmation that the `discover` commands share."""

import argparse
import sys
from collections import defaultdict
from collections.abc import Iterable, Sequence
from contextlib import redirect_stdout
from typing import Final

from croncord.cli import format as fmt
from croncord.cli.output import Column, ask, can_ask, echo, note, print_table
from croncord.features.discovery.operations import PlannedMove
from croncord.text.format import count

PATIENCE_SECONDS: Final = 120.0
"""How long a command waits while no entry finishes. A change can take until the next minute."""
_COLOURS: Final = {"ready": "green", "refused": "red"}


def count_entries(number: int) -> str:
    return count(number, "entry", "entries")


def print_remarks(remarks: Iterable[tuple[str, str]], *, total: int = 0) -> None:
    """Print each distinct text once, with the IDs that have it. `total` IDs are called "all"."""
    by_text: dict[str, dict[str, None]] = defaultdict(dict)
    for entry_id, text in remarks:
        by_text[text][entry_id] = None
    if by_text:
        echo()
    for text, ids in by_text.items():
        echo(fmt.printable(text))
        if len(ids) != total:
            echo(fmt.printable(f"  for {' '.join(ids)}"))
        elif total > 1:
            echo("  for both entries" if total == 2 else f"  for all {count_entries(total)}")
    sys.stdout.flush()  # before any note on standard error


def print_preview(args: argparse.Namespace, items: Sequence[PlannedMove], empty: str) -> None:
    """Print what a request would do. With `--json`, only a user who is asked needs this."""
    if args.json and (args.yes or args.dry_run):
        return
    columns: list[Column[PlannedMove]] = [
        Column("ID", lambda it: fmt.cell(it.id)),
        Column("RESULT", lambda it: it.result, colour=lambda it: _COLOURS.get(it, "")),
        Column("JOB", _job),
        Column("USER", lambda it: fmt.cell(it.user)),
        Column("SCHEDULE", lambda it: fmt.cell(it.schedule), priority="high", wraps=True),
        Column("FILE", lambda it: fmt.cell(it.file), priority="low"),
        Column("COMMAND", lambda it: fmt.cell(it.command), priority="essential", wraps=True),
    ]
    remarks = [
        *((it.id, f"note: {text}") for it in items for text in it.notes),
        *((it.id, f"warning: {text}") for it in items for text in it.warnings),
        *((it.id, f"{it.result}: {it.reason}") for it in items if it.reason),
    ]
    with redirect_stdout(sys.stderr if args.json else sys.stdout):
        print_table(columns, items, empty)
        print_remarks(remarks, total=len(items))


def _job(item: PlannedMove) -> str:
    return fmt.cell(item.job) + (" (new)" if item.change == "create" else "")


def is_confirmed(args: argparse.Namespace, number: int) -> bool:
    """Ask whether to move that many entries, unless `--yes` was given."""
    action = f"{args.verb} {count_entries(number)}"
    if args.yes or (can_ask() and ask(f"{action.capitalize()}?")):
        return True
    note(f"Nothing was changed. To {action} without confirmation, add --yes.")
    return False
