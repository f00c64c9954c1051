# Replicated state: CONTRIBUTING.md says how to change it.
"""Parsing of `::` command lines: `::output`, `::item` and `::warning`.

The shim imports this module, so it uses only the standard library.
"""

import re
from typing import Final

LINE_BYTES_MAX: Final = 4096
"""The longest valid command line."""
OUTPUTS_MAX: Final = 50
VALUE_CHARACTERS_MAX: Final = 1024
REJECTED_MAX: Final = 20
"""Further rejected outputs are reported together, under `UNNAMED`."""
UNNAMED: Final = "(unnamed)"
"""Stands for rejected outputs whose names are not known."""
ITEMS_MAX: Final = 1000
ITEM_CHARACTERS_MAX: Final = 256
TOO_MANY_ITEMS: Final = f"the list has more than {ITEMS_MAX} items"
NOTICES_MAX: Final = 20
"""Only the most recent annotations are kept."""
NOTICE_CHARACTERS_MAX: Final = 500
IN_ITEMS: Final = "::item"
"""Among a run's encrypted outputs, the entry with the credentials in its items. It has no value."""
PASSES_CREDENTIAL: Final = (
    "an output or item seems to contain a credential of the host, which the logs of later runs "
    "do not mask; use a secret instead"
)
"""A stored warning. Members recognize it by its text, so never reword it."""
_PASSES_CREDENTIAL_SHOWN: Final = (
    "an output or item seems to contain a credential of the host; use a secret instead"
)

_MARK: Final = b"::"
_BOM: Final = "\ufeff"
_INDENT: Final = b" \t\r" + _BOM.encode()
"""Stripped byte by byte, so that a piece can end inside the byte order mark."""
_OUTPUT: Final = re.compile(rb"::output[ \t]")
_WARNING: Final = re.compile(rb"::warning[ \t]")
_LIKE_ITEM: Final = re.compile(rb"::item\b", re.IGNORECASE)
_CONTROL: Final = re.compile(r"[\x00-\x1f\x7f]+")
_NAME: Final = re.compile(r"[A-Za-z_][A-Za-z0-9_]{0,63}")
_NAME_CHARACTERS_SHOWN: Final = 80


class CommandLines:
    """Finds the lines that start with `::` in streams that arrive in pieces of any size.

    Indentation, as from `psql -t`, is removed. An overlong line is cut to one byte more than `LINE_BYTES_MAX`.
    """

    def __init__(self) -> None:
        self._partial: dict[int, bytes | None] = {}
        """Each stream's unfinished line; None if it cannot be a command."""

    def feed(self, stream: int, data: bytes) -> list[bytes]:
        """Return the command lines that this piece completes."""
        partial = self._partial.get(stream, b"")
        if not partial and _MARK not in data:
            # The usual case: only the start of the last line matters.
            rest = data[data.rfind(b"\n") + 1 :].lstrip(_INDENT)
            if b"\n" in data or partial is not None:
                self._partial[stream] = rest if _MARK.startswith(rest) else None
            return []
        text = (b"\0" if partial is None else partial) + data
        *lines, rest = [line.lstrip(_INDENT) for line in text.split(b"\n")]
        may_be_command = rest.startswith(_MARK) or _MARK.startswith(rest)
        self._partial[stream] = rest[: LINE_BYTES_MAX + 1] if may_be_command else None
        return [line[: LINE_BYTES_MAX + 1] for line in lines if line.startswith(_MARK)]

    def drop_open_lines(self) -> None:
        """Forget the lines that a gap has cut."""
        self._partial.clear()

    def end(self) -> list[bytes]:
        """Return the command lines that lack a final newline."""
        lines = [line for line in self._partial.values() if line and line.startswith(_MARK)]
        self._partial.clear()
        return lines


class Outputs:
    """The outputs of one run. For each name, the last line counts, whether it is valid or not."""

    def __init__(self) -> None:
        self.values: dict[str, str] = {}
        self.rejected: dict[str, str] = {}
        """The cause, by name."""

    def read(self, line: bytes) -> None:
        """Record a command line if it sets an output."""
        if not (command := _OUTPUT.match(line)):
            return
        text = line[command.end() :].decode(errors="replace").strip()
        name, equals, value = (it.removeprefix(_BOM) for it in text.partition("="))
        cause = self._error(line, name, value) if equals else "the line has no '='"
        if cause:
            self.values.pop(name, None)
            self._reject(name, cause)
        else:
            self.rejected.pop(name, None)
            self.values[name] = value

    def _error(self, line: bytes, name: str, value: str) -> str:
        if not _NAME.fullmatch(name):
            return "a name has up to 64 letters, digits and underscores, and no leading digit"
        if len(value) > VALUE_CHARACTERS_MAX:
            return f"the value is longer than {VALUE_CHARACTERS_MAX} characters"
        if len(line) > LINE_BYTES_MAX:
            return f"the line is longer than {LINE_BYTES_MAX} bytes"
        if "\0" in value or value.encode() not in line:
            return "the value contains a zero byte or invalid UTF-8"
        if name not in self.values and len(self.values) >= OUTPUTS_MAX:
            return f"the run has more than {OUTPUTS_MAX} outputs"
        return ""

    def _reject(self, name: str, cause: str) -> None:
        shown = "".join(it if it.isprintable() else " " for it in name[:_NAME_CHARACTERS_SHOWN])
        is_full = shown not in self.rejected and len(self.rejected) >= REJECTED_MAX
        self.rejected[UNNAMED if is_full or not shown else shown] = cause


class Items:
    """The distinct values of one run's `::item` lines. One invalid line voids the whole list."""

    def __init__(self) -> None:
        self.values: dict[str, None] = {}
        self._error = ""
        self._ends_blank = False

    @property
    def error(self) -> str:
        """Blank items can end a list, like a file's last line, but cannot be all of it."""
        if self._ends_blank and not self.values and not self._error:
            return "item 1 is empty"
        return self._error

    def read(self, line: bytes) -> None:
        if self._error or not _LIKE_ITEM.match(line):
            return
        name = f"item {len(self.values) + 1}"
        if line.split(maxsplit=1)[0] != b"::item":
            self.reject(f"{name} must be written as `::item VALUE`")
            return
        data = line.removeprefix(b"::item").lstrip().removeprefix(_BOM.encode()).strip()
        value = data.decode(errors="replace")
        if len(value) > ITEM_CHARACTERS_MAX or len(line) > LINE_BYTES_MAX:
            self.reject(f"{name} is longer than {ITEM_CHARACTERS_MAX} characters")
        elif not value:
            self._ends_blank = True
        elif self._ends_blank:  # probably an unset variable or a NULL, so work is missing
            self.reject(f"{name} is empty")
        elif min(value) < " " or "\x7f" in value or value.encode() != data:
            self.reject(f"{name} contains a control character or invalid UTF-8")
        elif value not in self.values and len(self.values) >= ITEMS_MAX:
            self.reject(TOO_MANY_ITEMS)
        else:
            self.values[value] = None

    def reject(self, error: str) -> None:
        self.values = {}
        self._error = error


def warning_in(line: bytes) -> str:
    """Return the text of a `::warning` line, even an overlong one; empty for any other line."""
    command = _WARNING.match(line)
    return line[command.end() :].decode(errors="replace").strip() if command else ""


def with_annotation(texts: tuple[str, ...], text: str) -> tuple[str, ...]:
    """Add the text of a notice or warning, within the limits."""
    return (*texts, _CONTROL.sub(" ", text)[:NOTICE_CHARACTERS_MAX])[-NOTICES_MAX:]


def shown_warning(stored: str) -> str:
    return _PASSES_CREDENTIAL_SHOWN if stored == PASSES_CREDENTIAL else stored
