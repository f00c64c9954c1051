"""Parsing of the `::` commands that a script prints on separate lines.

- `::progress 40`: a number from 0 to 100; the last value wins
- `::metric rows=1200`: a named number; the last value of each name wins
- `::notice text`: an annotation for the run's page
- `::warning text`: an annotation that makes a success a warning
- `::output key=value`: a value for downstream runs, see `croncord.text.script_outputs`
- `::item value`: an entry of the list for downstream jobs with `for_each.from`

An invalid output or item is recorded as rejected. An overlong warning is cut. Other lines that are
invalid or exceed a limit are ignored, so a script cannot make its run record large. All lines remain
in the log.
"""

import math
import re
from typing import Final

import msgspec

from croncord.domain.runs.record import Messages
from croncord.text.script_outputs import (
    LINE_BYTES_MAX,
    CommandLines,
    Items,
    Outputs,
    warning_in,
    with_annotation,
)

NAMES_MAX: Final = 50
"""The maximum number of metrics per run."""

_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_.-]{0,63}")


class MessageReader:
    """Collects the messages of one run from its log, in pieces of any size."""

    def __init__(self) -> None:
        self.messages = Messages()
        """Progress, metrics and annotations so far."""
        self._lines = CommandLines()
        self._outputs = Outputs()
        self._items = Items()

    def feed(self, stream: int, data: bytes) -> None:
        for line in self._lines.feed(stream, data):
            self._read(line)

    def drop_open_lines(self) -> None:
        self._lines.drop_open_lines()

    def end(self) -> Messages:
        """Read the lines that lack a final newline, and return all messages."""
        for line in self._lines.end():
            self._read(line)
        return msgspec.structs.replace(
            self.messages,
            outputs=self._outputs.values,
            rejected_outputs=self._outputs.rejected,
            items=tuple(self._items.values),
            items_error=self._items.error,
        )

    def _read(self, line: bytes) -> None:
        self._outputs.read(line)
        self._items.read(line)
        if len(line) <= LINE_BYTES_MAX or warning_in(line):
            self.messages = with_line(self.messages, line.decode(errors="replace")) or self.messages


def with_line(messages: Messages, line: str) -> Messages | None:
    """Return the messages updated with one line; None if it is not a valid command."""
    word, _, rest = line.removeprefix("::").replace("\t", " ", 1).partition(" ")
    rest = rest.strip()
    if word == "progress":
        return _with_progress(messages, rest)
    if word == "metric":
        return _with_metric(messages, rest)
    if word == "notice" and rest:
        return msgspec.structs.replace(messages, notices=with_annotation(messages.notices, rest))
    if word == "warning" and rest:
        return msgspec.structs.replace(messages, warnings=with_annotation(messages.warnings, rest))
    return None


def _with_progress(messages: Messages, text: str) -> Messages | None:
    value = _number(text.removesuffix("%"))
    if value is None or not 0 <= value <= 100:
        return None
    return msgspec.structs.replace(messages, progress=value)


def _with_metric(messages: Messages, text: str) -> Messages | None:
    name, _, number = text.partition("=")
    value = _number(number)
    is_full = name not in messages.metrics and len(messages.metrics) >= NAMES_MAX
    if value is None or not _NAME.fullmatch(name) or is_full:
        return None
    return msgspec.structs.replace(messages, metrics={**messages.metrics, name: value})


def _number(text: str) -> float | None:
    try:
        value = float(text)
    except ValueError:
        return None
    return value if math.isfinite(value) else None
