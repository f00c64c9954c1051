"""Conversion of terminal output with ANSI escape sequences to HTML and plain text.

The HTML is escaped and uses only `<span class>`, because the Content Security Policy forbids style
attributes. 256-colour and true-colour codes are mapped to the nearest of the 16 named colours,
which the style sheet defines for the light and dark themes. The codes are those of ECMA-48 (SGR)
and xterm's extensions 38 and 48.
"""

import re
from html import escape
from types import MappingProxyType
from typing import NamedTuple

_SEQUENCE = re.compile(
    r"\x1b\[([0-9;:]*)m"  # SGR, the only one that is interpreted
    r"|\x1b\[[0-?]*[ -/]*[@-~]"  # any other CSI
    r"|\x1b[\]PX^_].*?(?:\x07|\x1b\\|$)"  # OSC, DCS, SOS, PM, APC with their text
    r"|\x1b[ -/]*[0-~]?",  # two-character escapes, or a lone ESC
    re.DOTALL,
)
_CONTROL = MappingProxyType(
    {code: chr(0x2400 + code) for code in range(32) if chr(code) not in "\t\x1b"}
    | {0x7F: "\u2421"}
    | dict.fromkeys(range(128, 160), "�")
    # Bidirectional control characters could be used to disguise the text of a line.
    | dict.fromkeys((*range(8234, 8239), *range(8294, 8298)), "�")
)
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


def line_html(line: bytes) -> str:
    """Convert one log line, without its line ending, to HTML.

    Each line starts in the default style, so any part of a log can be shown on its own. Invalid
    UTF-8 becomes U+FFFD. A carriage return discards the text before it, as progress bars expect.
    """
    text = line.decode("utf-8", "replace").rstrip("\r")
    text = text[text.rfind("\r") + 1 :]
    if "\x1b" not in text:
        return escape(text.translate(_CONTROL), quote=False)
    parts: list[str] = []
    style, done = _Style(), 0
    for match in _SEQUENCE.finditer(text):
        parts.append(_span(text[done : match.start()], style))
        done = match.end()
        if match[1] is not None:
            style = _apply(style, match[1])
    parts.append(_span(text[done:], style))
    return "".join(parts)


def plain_text(line: bytes) -> str:
    """Return one log line without escape sequences, for searching."""
    return _strip_escapes(line.decode("utf-8", "replace"))


def readable(text: str) -> str:
    """Strip escape sequences and replace control characters with visible symbols."""
    return "\n".join(_strip_escapes(line).translate(_CONTROL) for line in text.split("\n"))


def _strip_escapes(line: str) -> str:
    line = line.rstrip("\r")
    line = line[line.rfind("\r") + 1 :]
    return _SEQUENCE.sub("", line) if "\x1b" in line else line


def _span(text: str, style: _Style) -> str:
    if not text:
        return ""
    html = escape(text.translate(_CONTROL), quote=False)
    classes = style.classes()
    return f'<span class="{classes}">{html}</span>' if classes else html


def _apply(style: _Style, parameters: str) -> _Style:
    # Colons separate the parts of one colour, but few programs distinguish them from semicolons.
    codes = [int(p[:6]) if p else 0 for p in parameters.replace(":", ";").split(";")]
    at = 0
    while at < len(codes):
        code = codes[at]
        at += 1
        if code in (38, 48):
            colour, used = _extended(codes[at:])
            at += used
            style = (
                style._replace(foreground=colour)
                if code == 38
                else style._replace(background=colour)
            )
        else:
            style = _simple(style, code)
    return style


def _simple(style: _Style, code: int) -> _Style:
    if code == 0:
        return _Style()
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
    return None, len(codes)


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
