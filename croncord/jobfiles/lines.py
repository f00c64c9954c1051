"""Line numbers of the keys and list items in a job file.

The TOML and JSON parsers of the standard library do not report them, so one scanner reads the
structure of both formats. It takes linear time, and leaves syntax errors to the parsers.
"""

import re
import sys
from collections.abc import Iterator
from typing import Final

import msgspec

from croncord.domain.spellings import SECONDS_SUFFIX
from croncord.text.parsing import exact_number

_DEPTH_MAX: Final = 50
"""Far more than a job needs. `tomllib` takes quadratic time and memory for a long dotted key."""
_DIGITS_MAX: Final = 1000

_WITH_EXPONENT: Final = re.compile(r"[-+]?[0-9]++(?:\.[0-9]++)?[eE][-+]?[0-9]++")
_TOKEN: Final = re.compile(
    r'"""(?:[^"\\]++|\\.|"(?!"")|(?!))*+"{0,5}'
    r"|'''(?:[^']++|'(?!'')|(?!))*+'{0,5}"
    r'|"(?:[^"\\\n]++|\\.|(?!))*+"?'
    r"|'[^'\n]*+'?"
    r"|#[^\n]*+|[\w+-]++|[\[\]{},=:\n]",
    re.DOTALL,
)


_NO_KEYS: Final[dict[str, "Lines"]] = {}
_NO_ITEMS: Final[list["Lines"]] = []


class Lines(msgspec.Struct, array_like=True, gc=False):
    """The first line of a value, and the lines of its keys or items.

    Most values have neither and share the empty containers, so only the methods may add any.
    """

    line: int
    keys: dict[str, "Lines"] = msgspec.field(default_factory=lambda: _NO_KEYS)
    items: list["Lines"] = msgspec.field(default_factory=lambda: _NO_ITEMS)

    def add_key(self, name: str, lines: "Lines") -> "Lines":
        """Add a key unless it exists, and return its lines."""
        self.keys = self.keys or {}
        return self.keys.setdefault(sys.intern(name), lines)

    def add_item(self, lines: "Lines") -> "Lines":
        self.items = self.items or []
        self.items.append(lines)
        return lines

    def of(self, path: str) -> int:
        """Return the line of a field such as `retries.count`, or else of what contains it."""
        first, _, rest = path.partition(".")
        if path in self.keys:
            return self.keys[path].line
        if inner := self.keys.get(first) or self.keys.get(first.removesuffix(SECONDS_SUFFIX)):
            return inner.of(rest)
        having = [item for item in self.items if first in item.keys]
        return having[0].of(path) if len(having) == 1 else self.line


def toml_lines(text: str) -> Lines:
    """Scan TOML. Raises ValueError for the errors that `tomllib` reports without a line."""
    scanner = _Scanner(text, is_json=False)
    root = table = Lines(1)
    while scanner.ahead:
        if scanner.take("["):
            is_list = scanner.take("[")
            table = scanner.key(root)
            if is_list:
                table = table.add_item(Lines(scanner.line))
        elif scanner.is_word():
            scanner.pair(table, 0)
        scanner.advance()
    return root


def json_lines(text: str) -> Lines:
    """Scan JSON. Raises ValueError for the errors that `json` reports without a line."""
    scanner = _Scanner(text, is_json=True)
    root = Lines(scanner.line)
    scanner.value(root, 0)
    return root


def exact_number_at(text: str, line: int) -> object:
    """Like `exact_number`, but its error names the line."""
    try:
        return exact_number(text)
    except ValueError as error:
        raise ValueError(f"line {line}: {error}") from None


class _Scanner:
    def __init__(self, text: str, *, is_json: bool) -> None:
        self._is_json = is_json
        self._tokens = self._split(text)
        self.ahead = ""
        self.line = 1
        self.advance()

    def _split(self, text: str) -> Iterator[tuple[str, int]]:
        line = 1
        for found in _TOKEN.finditer(text):
            token = found[0]
            if token[0] != "#" and not (self._is_json and token.isspace()):
                yield token, line
            line += token.count("\n")

    def advance(self) -> None:
        self.ahead, self.line = next(self._tokens, ("", self.line))

    def take(self, token: str) -> bool:
        if is_next := self.ahead == token:
            self.advance()
        return is_next

    def is_word(self) -> bool:
        return self.ahead not in "[]{},=:\n"

    def key(self, table: Lines) -> Lines:
        depth = 0
        while self.is_word():
            depth += 1
            self._check(depth)
            table = table.items[-1] if table.items else table
            name = self.ahead[1:-1] if self.ahead[0] in "\"'" else self.ahead
            is_repeated = name in table.keys
            table = table.add_key(name, Lines(self.line))
            self.advance()
            if self._is_json and is_repeated and self.ahead == ":":
                raise ValueError(f"line {self.line}: duplicate key {name[:64]!r}")
        return table

    def pair(self, table: Lines, depth: int) -> None:
        inner = self.key(table)
        if self.take("=") or self.take(":"):
            self.value(inner, depth + 1)

    def value(self, lines: Lines, depth: int) -> None:
        self._check(depth)
        if self.take("{"):
            while self.ahead and not self.take("}"):
                if self.is_word():
                    self.pair(lines, depth)
                else:
                    self.advance()
        elif self.take("["):
            while self.ahead and not self.take("]"):
                if self.is_word() or self.ahead in "[{":
                    self.value(lines.add_item(Lines(self.line)), depth + 1)
                else:
                    self.advance()
        elif self._is_json and self.ahead in {"NaN", "Infinity", "-Infinity"}:
            raise ValueError(f"line {self.line}: {self.ahead} is not a valid JSON number")
        else:
            self._scalar()

    def _scalar(self) -> None:
        line = self.line
        words = []
        while self.is_word() or self.ahead == ":":
            words.append(self.ahead)
            self.advance()
        if not words or words[0][0] not in "+-0123456789":
            return
        if len(words[0]) > _DIGITS_MAX:
            raise ValueError(f"line {line}: a number has more than {_DIGITS_MAX:,} digits")
        if _WITH_EXPONENT.fullmatch(number := ".".join(words)):
            exact_number_at(number, line)

    def _check(self, depth: int) -> None:
        if depth > _DEPTH_MAX:
            raise ValueError(f"line {self.line}: the data is nested too deeply")
