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
_COLOURS: Final = {"ready": "green", "unconfirmed": "yellow", "refused": "red"}


def count_entries(number: int) -> str:
    return count(number, "entry", "entries")


def count_objects(args: argparse.Namespace, number: int) -> str:
    return count_entries(number) if args.verb in ("adopt", "release") else count(number, "job")


def print_remarks(
    remarks: Iterable[tuple[str, str]], *, entries: Sequence[str] = (), has_quotes: bool = False
) -> None:
    """Print each distinct text once, with the entries that have it. `entries` names all of them.

    With `has_quotes`, further lines of a text are indented instead of escaped.
    """
    by_text: dict[str, dict[str, None]] = defaultdict(dict)
    for name, text in remarks:
        by_text[text][name] = None
    by_names = defaultdict(list)
    for text, found in by_text.items():
        by_names[tuple(found)].append(text)
    if by_text:
        echo()
    for names, texts in by_names.items():
        for text in texts:
            first, *quoted = text.split("\n") if has_quotes else [text]
            echo(fmt.printable(first))
            for line in quoted:
                echo(f"    {fmt.printable(line)}")
        if scope := _scope(names, entries):
            echo(fmt.printable(f"  for {scope}"))
    sys.stdout.flush()  # before any note on standard error


def _scope(names: Sequence[str], entries: Sequence[str]) -> str:
    """Name the entries, or the few others. The only entry needs no name."""
    if len(names) == len(entries):
        return {1: "", 2: "both entries"}.get(len(names), f"all {count_entries(len(names))}")
    chosen = set(names)
    others = [it for it in entries if it not in chosen]
    if 0 < 2 * len(others) < len(names):
        return f"all except {', '.join(others)}"
    return ", ".join(names)


def print_preview(args: argparse.Namespace, items: Sequence[PlannedMove], empty: str) -> None:
    """Print what a request would do. With `--json`, only a user who is asked needs this."""
    if args.json and (args.yes or args.dry_run):
        return
    columns: list[Column[PlannedMove]] = [
        Column("ID", lambda it: fmt.cell(it.id)),
        Column("RESULT", _result, colour=lambda it: _COLOURS.get(it, "")),
        Column("JOB", _job, priority="essential"),
        Column("USER", lambda it: fmt.cell(it.user), priority="essential"),
        Column("SCHEDULE", lambda it: fmt.cell(it.schedule), priority="high", wraps=True),
        Column("FILE", lambda it: fmt.cell(it.file), priority="low"),
        Column("COMMAND", lambda it: fmt.cell(it.command), priority="essential", wraps=True),
    ]
    named = [(it.job or it.id, it) for it in items]
    entries = [name for name, _ in named]
    changes = [
        (name, f"changed on the host: {text}") for name, it in named for text in it.host_changes
    ]
    differences = [
        (name, f"difference ({one.kind}): {one.text}")
        for name, it in named
        for one in it.differences
    ]
    sections = [
        [
            (name, f"{it.result}: {it.reason}")
            for name, it in named
            if it.reason and not it.is_unconfirmed
        ],
        [(name, f"warning: {text}") for name, it in named for text in it.warnings],
        [(name, f"note: {text}") for name, it in named for text in it.notes],
    ]
    with redirect_stdout(sys.stderr if args.json else sys.stdout):
        print_table(columns, items, empty)
        print_remarks(changes, entries=entries)
        print_remarks(sorted(differences, key=lambda it: it[1]), entries=entries, has_quotes=True)
        for remarks in sections:
            print_remarks(remarks, entries=entries)


def _result(item: PlannedMove) -> str:
    return "unconfirmed" if item.is_unconfirmed else item.result


def _job(item: PlannedMove) -> str:
    return fmt.cell(item.job) + (" (new)" if item.change == "create" else "")


def accepted_kinds(args: argparse.Namespace, items: Sequence[PlannedMove]) -> set[str]:
    """Return the kinds of `--accept`, and those that the user accepts when asked."""
    accepted = set(args.accept)
    declined = set[str]()
    is_interactive = can_ask() and not args.yes and not args.dry_run
    for kind in sorted({kind for it in items for kind in it.kinds} - accepted):
        names = [it.job or it.id for it in items if kind in it.kinds and not it.kinds & declined]
        which = count_entries(len(names)) if len(names) > 3 else fmt.printable(", ".join(names))
        if is_interactive and names and ask(f"Accept the difference ({kind}) for {which}?"):
            accepted.add(kind)
        else:
            declined.add(kind)
    if declined:
        options = " ".join(f"--accept {kind}" for kind in sorted(declined))
        note(f"Unconfirmed entries are left as they are. To {args.verb} them anyway, add {options}")
    return accepted


def is_confirmed(args: argparse.Namespace, number: int) -> bool:
    """Ask whether to move that many entries, unless `--yes` was given."""
    action = f"{args.verb} {count_objects(args, number)}"
    if args.yes or (can_ask() and ask(f"{action.capitalize()}?")):
        return True
    note(f"Nothing was changed. To {action} without confirmation, add --yes.")
    return False
