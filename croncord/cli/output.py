"""CLI output: lines, tables that fit the terminal, and JSON.

Data goes to standard output, and everything else to standard error. Colour is used only on a
terminal, and never if NO_COLOR is set (no-color.org).
"""

import itertools
import json
import os
import shutil
import signal
import sys
import textwrap
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any, Generic, Literal, TextIO, TypeVar

import msgspec

from croncord.cli import format as fmt
from croncord.domain.runs.status_style import look

_COLOURS = {"red": "31", "green": "32", "yellow": "33", "blue": "34", "grey": "90", "bold": "1"}
_PRIORITIES = ("essential", "high", "normal", "low")
_GAP = 2
T = TypeVar("T")
_WRAPPED_WIDTH_MIN = 20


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
    return look(state).terminal


def _colourful(stream: TextIO) -> bool:
    return stream.isatty() and not os.environ.get("NO_COLOR") and os.environ.get("TERM") != "dumb"


@dataclass(frozen=True, eq=False)
class Column(Generic[T]):
    """A table column: its heading and the function that formats a row's cell."""

    heading: str
    text: Callable[[T], str]
    align: Literal["left", "right"] = "left"
    colour: Callable[[str], str] | None = None
    priority: Literal["essential", "high", "normal", "low"] = "normal"
    """Which columns a narrow terminal keeps. The first and the coloured ones are essential."""
    wraps: bool = False
    """Whether the cells are prose, which may continue on further lines."""


def print_table(columns: Sequence[Column[T]], rows: Sequence[T], empty: str) -> None:
    """Print an aligned table, or `empty` to standard error if there are no rows.

    Values are never truncated. On a terminal, the columns that do not fit are hidden and named.
    """
    if not rows:
        note(empty)
        return
    cells = {column: [column.text(row) for row in rows] for column in columns}
    widths = {it: max(map(fmt.width, [it.heading, *cells[it]])) for it in columns}
    if sys.stdout.isatty():
        widths = _fit(cells, widths, shutil.get_terminal_size().columns)
    echo(paint(_line(widths, [column.heading for column in widths]), "bold"))
    for number in range(len(rows)):
        wrapped = [_wrap(cells[column][number], width) for column, width in widths.items()]
        for texts in itertools.zip_longest(*wrapped, fillvalue=""):
            echo(_line(widths, texts, coloured=True))
    if hidden := [it.heading for it in columns if it not in widths and not _is_blank(cells[it])]:
        message = f"Hidden: {', '.join(hidden)}.\nTo see all columns, add `| less -S`."
        note(paint(message, "grey", sys.stderr))


def _fit(
    cells: dict[Column[T], list[str]], widths: dict[Column[T], int], available: int
) -> dict[Column[T], int]:
    """Return the columns to show, with their widths. Essential columns may exceed the terminal."""

    def rank(column: Column[T]) -> int:
        if column.colour or column is next(iter(cells)):
            return 0
        return len(_PRIORITIES) if _is_blank(cells[column]) else _PRIORITIES.index(column.priority)

    fitted: dict[Column[T], int] = {}
    room = available + _GAP
    for column in sorted(cells, key=rank):
        width = widths[column]
        if column.wraps:
            words = [column.heading, *" ".join(cells[column]).split()]
            width = min(width, max(_WRAPPED_WIDTH_MIN, *map(fmt.width, words)))
        if rank(column) == 0 or width + _GAP <= room:
            fitted[column] = width
            room -= width + _GAP
    for column, width in fitted.items():
        fitted[column] = min(widths[column], width + max(room, 0))
        room -= fitted[column] - width
    return {column: fitted[column] for column in cells if column in fitted}


def _is_blank(texts: Sequence[str]) -> bool:
    return all(text in ("", "-") for text in texts)


def _wrap(text: str, width: int) -> list[str]:
    if fmt.width(text) <= width:
        return [text]
    return textwrap.wrap(text, width, break_long_words=False, break_on_hyphens=False)


def _line(widths: dict[Column[T], int], texts: Sequence[str], *, coloured: bool = False) -> str:
    cells = []
    for (column, width), text in zip(widths.items(), texts, strict=True):
        fill = " " * (width - fmt.width(text))
        shown = paint(text, column.colour(text)) if coloured and column.colour else text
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


@contextmanager
def interruptible() -> Iterator[None]:
    """Let Ctrl-C end a blocking read. `asyncio.run` would cancel its task only after the read."""
    handler = signal.getsignal(signal.SIGINT)
    if not callable(handler) or threading.current_thread() is not threading.main_thread():
        yield
        return
    signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, handler)


def ask(question: str) -> bool:
    """Ask a yes-or-no question. The default is no."""
    with interruptible():
        sys.stderr.write(f"{question} [y/N] ")
        sys.stderr.flush()
        return sys.stdin.readline().strip().lower() in {"y", "yes"}
