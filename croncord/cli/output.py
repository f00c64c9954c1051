"""CLI output: lines, tables that fit the terminal, and JSON.

Data goes to standard output, and everything else to standard error. Colour is used only on a
terminal, and never if NO_COLOR is set (no-color.org).
"""

import json
import os
import shutil
import sys
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Generic, Literal, TextIO, TypeVar

import msgspec

from croncord.cli import format as fmt

_COLOURS = {"red": "31", "green": "32", "yellow": "33", "blue": "34", "grey": "90", "bold": "1"}
_STATE_COLOURS = {
    "succeeded": "green",
    "up": "green",
    "running": "blue",
    "failed": "red",
    "timed_out": "red",
    "lost": "red",
    "missed": "red",
    "down": "red",
    "killed": "yellow",
    "skipped": "yellow",
    "draining": "yellow",
    "paused": "yellow",
}
_GAP = 2
T = TypeVar("T")
_NARROWEST = 8


def echo(line: str = "") -> None:
    """Print a line to standard output."""
    sys.stdout.write(line + "\n")


def print_bytes(data: bytes) -> None:
    """Write raw bytes to standard output and flush."""
    sys.stdout.flush()
    sys.stdout.buffer.write(data)
    sys.stdout.buffer.flush()


def note(line: str) -> None:
    """Print a line to standard error."""
    sys.stderr.write(line + "\n")


def print_json(value: Any) -> None:
    """Print indented JSON, escaped to ASCII if a character is unencodable or unprintable."""
    text = msgspec.json.format(msgspec.json.encode(value), indent=2).decode()
    echo(text if _is_safe_to_print(text) else json.dumps(json.loads(text), indent=2))


def _is_safe_to_print(text: str) -> bool:
    try:
        text.encode(sys.stdout.encoding or "utf-8")
    except UnicodeEncodeError:
        return False
    return text.replace("\n", "").isprintable()


def paint(text: str, colour: str, stream: TextIO | None = None) -> str:
    """Return the text in that colour, or unchanged if the stream does not use colour."""
    if not colour or not _colourful(stream or sys.stdout):
        return text
    return f"\x1b[{_COLOURS[colour]}m{text}\x1b[0m"


def state_colour(state: str) -> str:
    """Return the colour of a run, job or node state; empty for none."""
    return _STATE_COLOURS.get(state, "")


def _colourful(stream: TextIO) -> bool:
    return stream.isatty() and not os.environ.get("NO_COLOR") and os.environ.get("TERM") != "dumb"


@dataclass(frozen=True)
class Column(Generic[T]):
    """A table column: its heading and the function that formats a row's cell."""

    heading: str
    text: Callable[[T], str]
    align: Literal["left", "right"] = "left"
    colour: Callable[[str], str] | None = None


def print_table(columns: Sequence[Column[T]], rows: Sequence[T], empty: str) -> None:
    """Print an aligned table, or `empty` to standard error if there are no rows.

    On a terminal, the widest columns are truncated until a row fits on one line.
    """
    if not rows:
        note(empty)
        return
    table = [[c.text(row) for c in columns] for row in rows]
    widths = [
        max(fmt.width(line[i]) for line in [[c.heading for c in columns], *table])
        for i in range(len(columns))
    ]
    if sys.stdout.isatty():
        widths = _fit(widths, shutil.get_terminal_size().columns)
    echo(paint(_line(columns, [c.heading for c in columns], widths), "bold"))
    for texts in table:
        echo(_line(columns, texts, widths, coloured=True))


def _fit(widths: list[int], available: int) -> list[int]:
    widths = list(widths)
    excess = sum(widths) + _GAP * (len(widths) - 1) - available
    while excess > 0 and max(widths) > _NARROWEST:
        widest = widths.index(max(widths))
        second = max([w for w in widths if w < widths[widest]], default=_NARROWEST)
        cut = min(excess, max(1, widths[widest] - max(second, _NARROWEST)))
        widths[widest] -= cut
        excess -= cut
    return widths


def _line(
    columns: Sequence[Column[T]],
    texts: Sequence[str],
    widths: Sequence[int],
    *,
    coloured: bool = False,
) -> str:
    cells = []
    for column, text, column_width in zip(columns, texts, widths, strict=True):
        shown = fmt.clip(text, column_width)
        fill = " " * (column_width - fmt.width(shown))
        if coloured and column.colour:
            shown = paint(shown, column.colour(text))
        cells.append(fill + shown if column.align == "right" else shown + fill)
    return (" " * _GAP).join(cells).rstrip()


def print_fields(facts: Sequence[tuple[str, str]]) -> None:
    """Print aligned name-value pairs, omitting those whose value is `-`."""
    shown = [(name, value) for name, value in facts if value != "-"]
    column_width = max((len(name) for name, _ in shown), default=0)
    for name, value in shown:
        first, *more = value.splitlines() or [""]
        echo(f"{name:<{column_width}}  {first}")
        for line in more:
            echo(f"{'':<{column_width}}  {line}")


def can_ask() -> bool:
    """Whether the session is interactive."""
    return sys.stdin.isatty() and sys.stderr.isatty()


def ask(question: str) -> bool:
    """Ask a yes-or-no question. The default is no."""
    sys.stderr.write(f"{question} [y/N] ")
    sys.stderr.flush()
    return sys.stdin.readline().strip().lower() in {"y", "yes"}
