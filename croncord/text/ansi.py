"""Conversion of terminal output with ANSI escape sequences to HTML and plain text.

The HTML is escaped and uses only `<span class>`, because the Content Security Policy forbids style
attributes. 256-colour and true-colour codes are mapped to the nearest of the 16 named colours,
which the style sheet defines for the light and dark themes. The codes are those of ECMA-48 (SGR)
and xterm's extensions 38 and 48.

A line is drawn as a terminal draws it: carriage returns, backspaces and the sequences that move the
cursor within the line or erase it let a progress bar overwrite itself. Every character takes one
column. Movements to other lines are ignored.
"""

import re
from functools import lru_cache
from itertools import groupby
from types import MappingProxyType
from typing import Final, NamedTuple

from croncord.text.cuts import without_sequences

_SEQUENCE = re.compile(
    r"\x1b\[([0-9;:]*)m"  # SGR
    r"|\x1b\[([0-9]*)([CDGJK])"  # cursor forward, back, to a column; erase
    r"|\x1b\[[0-?]*[ -/]*(?:[@-~]|$)"  # any other CSI
    r"|\x1b[\]PX^_].*?(?:\x07|\x1b\\|$)"  # OSC, DCS, SOS, PM, APC with their text
    r"|\x1b[ -/]*[0-~]?",  # two-character escapes, or a lone ESC
    re.DOTALL,
)
_COMMAND = re.compile(rf"[\r\x08]|{_SEQUENCE.pattern}", re.DOTALL)
_REDRAW = re.compile(r"[\r\x08]|\x1b\[(?:[0-9]*[CDG]|[12]K)")
_BLANKS_MAX: Final = 256
"""The most blank columns that one escape sequence creates, which keeps the cost linear."""
_CONTROL = MappingProxyType(
    {code: chr(0x2400 + code) for code in range(32) if chr(code) not in "\t\x1b"}
    | {0x7F: "\u2421"}
    | dict.fromkeys(range(128, 160), "�")
    # Bidirectional control characters could be used to disguise the text of a line.
    | dict.fromkeys((*range(8234, 8239), *range(8294, 8298)), "�")
)
_HTML = MappingProxyType(_CONTROL | {ord("&"): "&amp;", ord("<"): "&lt;", ord(">"): "&gt;"})
"""In place of `html.escape`, whose module would cost every worker a table of all entities."""
_FLAGS = MappingProxyType({1: "b", 2: "d", 3: "i", 4: "u", 7: "r", 9: "s"})
_OFF = MappingProxyType({22: "bd", 23: "i", 24: "u", 27: "r", 29: "s"})
_FOREGROUNDS: MappingProxyType[int, int | None] = MappingProxyType(
    {30 + n: n for n in range(8)} | {90 + n: 8 + n for n in range(8)} | {39: None}
)
"""Foreground colours by SGR code. Background codes are 10 higher."""
_PALETTE = (
    (0, 0, 0), (205, 0, 0), (0, 205, 0), (205, 205, 0),
    (0, 0, 238), (205, 0, 205), (0, 205, 205), (229, 229, 229),
    (127, 127, 127), (255, 0, 0), (0, 255, 0), (255, 255, 0),
    (92, 92, 255), (255, 0, 255), (0, 255, 255), (255, 255, 255),
)  # fmt: skip
_LEVELS = (0, 95, 135, 175, 215, 255)


class _Style(NamedTuple):
    """The current text style: flags from `_FLAGS`, and colours 0–15 or None."""

    flags: str = ""
    foreground: int | None = None
    background: int | None = None

    def classes(self) -> str:
        """Return the CSS class names; empty for the default style."""
        names = [f"a-{flag}" for flag in self.flags]
        if self.foreground is not None:
            names.append(f"f{self.foreground}")
        if self.background is not None:
            names.append(f"g{self.background}")
        return " ".join(names)

    def sequence(self) -> str:
        """Return the escape sequence that selects this style."""
        codes = ["0", *(str(code) for code, flag in _FLAGS.items() if flag in self.flags)]
        if self.foreground is not None:
            codes.append(f"38;5;{self.foreground}")
        if self.background is not None:
            codes.append(f"48;5;{self.background}")
        return f"\x1b[{';'.join(codes)}m"


_PLAIN: Final = _Style()


class _Row:
    """A terminal row of unlimited width, after `text` was written to it."""

    def __init__(self, text: str) -> None:
        self.characters: list[str] = []
        self._styles: list[_Style] = []
        self.column = 0
        self.style = _PLAIN
        if "\x1b" in text or "\b" in text:
            self._interpret(text)
        else:
            self._overlay(text.split("\r"))

    def spans(self) -> list[tuple[str, _Style]]:
        """Return the text, in parts of equal style."""
        spans = []
        start = 0
        for style, equal in groupby(self._styles):
            end = start + len(list(equal))
            spans.append(("".join(self.characters[start:end]), style))
            start = end
        return spans

    def _overlay(self, updates: list[str]) -> None:
        """Draw a plain progress bar, many times faster than `_interpret`."""
        for update in reversed(updates):
            if len(update) > self.column:
                self._write(update[self.column :])
        self.column = len(updates[-1])

    def _interpret(self, text: str) -> None:
        done = 0
        for match in _COMMAND.finditer(text):
            if match.start() > done:
                self._write(text[done : match.start()])
            done = match.end()
            if match[0] == "\r":
                self.column = 0
            elif match[0] == "\b":
                self._move_to(self.column - 1)
            elif match[1] is not None:
                self.style = _apply(self.style, match[1])
            elif match[3] is not None:
                self._edit(match[3], int(match[2][:6] or 0))
        if done < len(text):
            self._write(text[done:])

    def _write(self, text: str) -> None:
        if (blanks := self.column - len(self.characters)) > 0:
            self._put(len(self.characters), " " * blanks, _PLAIN)
        self._put(self.column, text, self.style)
        self.column += len(text)

    def _put(self, start: int, text: str, style: _Style) -> None:
        self.characters[start : start + len(text)] = text
        self._styles[start : start + len(text)] = [style] * len(text)

    def _move_to(self, column: int) -> None:
        self.column = max(0, min(column, max(len(self.characters), _BLANKS_MAX)))

    def _edit(self, command: str, number: int) -> None:
        if command == "C":
            self._move_to(self.column + (number or 1))
        elif command == "D":
            self._move_to(self.column - (number or 1))
        elif command == "G":
            self._move_to(number - 1)
        elif number == 0:
            self._erase_from(self.column)
        elif (command, number) == ("K", 1):
            end = min(self.column + 1, len(self.characters))
            start = max(0, end - _BLANKS_MAX)
            self._put(start, " " * (end - start), _PLAIN)
        elif (command, number) == ("K", 2):
            self._erase_from(0)
            self._move_to(self.column)  # applies the limit to the empty row

    def _erase_from(self, column: int) -> None:
        del self.characters[column:], self._styles[column:]


def line_html(line: bytes) -> str:
    """Convert one log line, without its line ending, to HTML.

    Each line starts in the default style, so any part of a log can be shown on its own. Invalid
    UTF-8 becomes U+FFFD.
    """
    text = line.decode("utf-8", "replace")
    if "\x1b" not in text:
        return _span(_visible(text), _PLAIN)
    return "".join(_span(part, style) for part, style in _Row(text).spans())


def plain_text(line: bytes) -> str:
    """Return the text that a terminal shows for one log line."""
    return _visible(line.decode("utf-8", "replace"))


def plain_lines(lines: bytes) -> str | None:
    """Return the text of many lines in one quick step; None if one of them is redrawn."""
    lines = lines.replace(b"\r\n", b"\n")
    if is_redrawn(lines):
        return None
    return without_sequences(lines).decode("utf-8", "replace")


def readable(text: str) -> str:
    """Return the text that a terminal shows, with visible symbols for other control characters."""
    return "\n".join(_visible(line).translate(_CONTROL) for line in text.split("\n"))


def is_redrawn(line: bytes) -> bool:
    """Check whether a line moves the cursor or erases text, as a progress bar does."""
    return _REDRAW.search(line.rstrip(b"\r").decode("latin-1")) is not None


def condensed(start: bytes) -> bytes:
    """Return the start of a line without its overwritten parts.

    The result draws the same row, and leaves the same cursor and style for the rest of the line.
    """
    row = _Row(start.decode("utf-8", "replace"))
    if b"\x1b" not in start:  # stay without escape sequences, which take longer to draw
        return "".join([*row.characters, "\r", *row.characters[: row.column]]).encode()
    drawn = "".join(style.sequence() + part for part, style in row.spans())
    return f"{drawn}{row.style.sequence()}\x1b[{row.column + 1}G".encode()


def _visible(line: str) -> str:
    line = line.rstrip("\r")
    if not ("\x1b" in line or "\r" in line or "\b" in line):
        return line
    if _REDRAW.search(line):
        return "".join(_Row(line).characters)
    return _SEQUENCE.sub("", line)


def _span(text: str, style: _Style) -> str:
    html = text.translate(_HTML)
    classes = style.classes()
    return f'<span class="{classes}">{html}</span>' if classes else html


@lru_cache(maxsize=256)
def _apply(style: _Style, parameters: str) -> _Style:
    # Colons separate the parts of one colour, but few programs distinguish them from semicolons.
    codes = [int(p[:6]) if p else 0 for p in parameters.replace(":", ";").split(";")]
    at = 0
    while at < len(codes):
        code = codes[at]
        at += 1
        if code in (38, 48):
            colour, used = _extended(codes[at : at + 4])
            at = at + used if used else len(codes)  # nothing is known after a malformed colour
            if code == 38:
                style = style._replace(foreground=colour)
            else:
                style = style._replace(background=colour)
        else:
            style = _simple(style, code)
    return style


def _simple(style: _Style, code: int) -> _Style:
    if code == 0:
        return _PLAIN
    if code in _FLAGS:
        return style._replace(flags="".join(sorted({*style.flags, _FLAGS[code]})))
    if code in _OFF:
        return style._replace(flags="".join(f for f in style.flags if f not in _OFF[code]))
    if code in _FOREGROUNDS:
        return style._replace(foreground=_FOREGROUNDS[code])
    return (
        style._replace(background=_FOREGROUNDS[code - 10]) if code - 10 in _FOREGROUNDS else style
    )


def _extended(codes: list[int]) -> tuple[int | None, int]:
    """Return the colour after code 38 or 48, and the number of parameters consumed."""
    if codes[:1] == [5] and len(codes) >= 2:
        return _from_256(codes[1]), 2
    if codes[:1] == [2] and len(codes) >= 4:
        return _nearest((codes[1], codes[2], codes[3])), 4
    return None, 0


def _from_256(number: int) -> int | None:
    if number < 16:
        return number
    if number < 232:
        cube = number - 16
        return _nearest((_LEVELS[cube // 36], _LEVELS[cube // 6 % 6], _LEVELS[cube % 6]))
    if number < 256:
        grey = 8 + 10 * (number - 232)
        return _nearest((grey, grey, grey))
    return None


def _nearest(colour: tuple[int, int, int]) -> int:
    def distance(index: int) -> int:
        return sum((a - b) ** 2 for a, b in zip(colour, _PALETTE[index], strict=True))

    return min(range(16), key=distance)
