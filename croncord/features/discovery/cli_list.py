"""`croncord discover list`."""

import argparse
import sys
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Sequence
from contextlib import redirect_stdout
from dataclasses import dataclass
from datetime import datetime

from croncord.cli import format as fmt
from croncord.cli.output import Column, note, print_json, print_table
from croncord.client.http import Transport
from croncord.clock import SystemClock
from croncord.features.discovery import operations as ops
from croncord.features.discovery.cli_output import print_remarks
from croncord.features.discovery.last_runs import last_runs
from croncord.text.format import count

_COLOURS = {"adopted": "green", "adopting": "blue", "releasing": "blue", "conflict": "red"}


@dataclass
class _Row:
    """One entry, or the same entry on several nodes."""

    id: str
    entries: list[ops.DiscoveredEntry]

    @property
    def first(self) -> ops.DiscoveredEntry:
        return self.entries[0]

    @property
    def nodes(self) -> str:
        return _one_or_count({it.node for it in self.entries}, "node")

    @property
    def jobs(self) -> str:
        return _one_or_count({it.job for it in self.entries if it.job}, "job")

    @property
    def states(self) -> str:
        states = Counter(it.state for it in self.entries)
        if len(states) == 1:
            return self.first.state
        return ", ".join(f"{number} {state}" for state, number in states.most_common())

    @property
    def next_run(self) -> str | None:
        return min((it.next_run for it in self.entries if it.next_run), default=None)

    def last_run(self, now: datetime) -> str:
        texts = []
        for run in last_runs(self.entries):
            number = f"{len(run.entries)} " if len(run.entries) < len(self.entries) else ""
            when = f" ({fmt.relative(run.at, now)})" if run.at else ""
            texts.append(f"{number}{run.words}{when}")
        return fmt.cell(", ".join(texts))


async def list_entries(client: Transport, args: argparse.Namespace) -> None:
    query = ops.DiscoveryQuery(
        q=" ".join(args.trailing),
        node=args.node or "",
        user=args.user or "",
        state=args.state or "",
        system=args.system,
        refresh=args.refresh,
    )
    reply = await client.call(ops.LIST_DISCOVERED, query)
    if args.json:
        print_json(reply.json)
    else:
        _print_entries(reply.value, expand=args.expand)
    warn_of_gaps(reply.value.nodes)


def warn_of_gaps(nodes: Iterable[ops.DiscoveredNode]) -> None:
    """Name every node whose entries are not all known, by cause."""
    by_cause = defaultdict(list)
    for node in nodes:
        extent = "incomplete" if node.status == "partial" else "missing"
        for problem in node.problems:
            by_cause[extent, problem].append(node.node)
    for (extent, problem), names in by_cause.items():
        note(fmt.printable(f"warning: the list of {', '.join(names)} is {extent}: {problem}"))


def _print_entries(found: ops.DiscoveredEntries, *, expand: bool) -> None:
    rows = [_Row(it.id, [it]) for it in found.items] if expand else _grouped(found.items)
    now = SystemClock().now()
    columns: list[Column[_Row]] = [
        Column("ID", lambda it: fmt.cell(it.id)),
        Column("NODE", lambda it: it.nodes, priority="high"),
        Column("STATE", lambda it: it.states, colour=lambda it: _COLOURS.get(it, "")),
        Column("USER", lambda it: fmt.cell(it.first.user)),
        Column("SCHEDULE", lambda it: fmt.cell(it.first.schedule), priority="high", wraps=True),
        Column("LAST RUN", lambda it: it.last_run(now), priority="high", wraps=True),
        Column("NEXT RUN", lambda it: fmt.relative(it.next_run, now)),
        Column("JOB", lambda it: it.jobs),
        Column("FILE", lambda it: fmt.cell(it.first.file), priority="low"),
        Column("PACKAGE", lambda it: fmt.cell(it.first.package), priority="low"),
        Column("COMMAND", lambda it: fmt.cell(it.first.command), priority="essential", wraps=True),
    ]
    if not any(it.package for it in found.items):
        columns = [it for it in columns if it.heading != "PACKAGE"]
    is_complete = all(it.status == "ok" for it in found.nodes)
    where = "" if is_complete else " in what could be read"
    print_table(columns, rows, f"No entries were found{where}.")
    print_remarks(remark for row in rows for remark in _remarks(row, _reasons))
    with redirect_stdout(sys.stderr):
        print_remarks(it for row in rows for it in _remarks(row, _doubts))
    if any(len(it.entries) > 1 for it in rows):
        note(
            "An ID without a node's name selects the entry on all nodes that have it. "
            "To see each node's own ID, add --expand."
        )
    if found.hidden:
        hidden = count(found.hidden, "entry of a package is", "entries of packages are")
        note(f"{hidden} hidden. To list all entries, add --system.")
    if found.hidden_failed:
        note(f"warning: the last run of {count(found.hidden_failed, 'hidden timer')} failed")


def _grouped(entries: Sequence[ops.DiscoveredEntry]) -> list[_Row]:
    groups = defaultdict(list)
    for entry in entries:
        groups[entry.group].append(entry)
    rows = []
    for group, members in groups.items():
        if len({it.node for it in members}) > 1:
            rows.append(_Row(group, members))
        else:
            rows += (_Row(it.id, [it]) for it in members)
    return rows


def _remarks(
    row: _Row, texts_of: Callable[[ops.DiscoveredEntry], Iterable[str]]
) -> list[tuple[str, str]]:
    """Return each text with the row's ID if it applies to the whole row, or else the entry's."""
    ids = defaultdict(list)
    for entry in row.entries:
        for text in texts_of(entry):
            ids[text].append(entry.id)
    remarks = []
    for text, own in ids.items():
        if len(own) == len(row.entries):
            remarks.append((row.id, text))
        else:
            remarks += ((entry_id, text) for entry_id in own)
    return remarks


def _reasons(entry: ops.DiscoveredEntry) -> Iterable[str]:
    if entry.reason:
        yield f"{entry.state}: {entry.reason}"
    if entry.idle not in ("", entry.reason):
        yield entry.idle
    if entry.last_result == "failed":
        yield "last run: failed"


def _doubts(entry: ops.DiscoveredEntry) -> Iterable[str]:
    if entry.last_note:
        yield f"last run: {entry.last_note}"


def _one_or_count(names: set[str], noun: str) -> str:
    return count(len(names), noun) if len(names) > 1 else fmt.cell([*names])
