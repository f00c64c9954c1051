"""Which lines Debian's cron and cronie load. Pure.

The importer's parser decides something else: which lines have an equivalent job. It forgives
mistakes that cron does not, and rejects lines that cron runs.
"""

import os
import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Final

_DEBIAN_COMMAND_MAX: Final = 998
_DEBIAN_SETTING_MAX: Final = 998
_DEBIAN_LINES_MAX: Final = 10_003
_CRONIE_COMMENTS_MAX: Final = 32_768
_CRONIE_ENTRIES_MAX: Final = 10_000
_CRONIE_SETTINGS_MAX: Final = 1000

_STATEMENT: Final = re.compile(rb"^[ \t]*+([^#\n].*)", re.MULTILINE)
_SETTING: Final = re.compile(
    rb"""(?:"[^"=]*+"|'[^'=]*+'|(?!["'])[^\s=]*+)\s*+=\s*+("[^"]*+"\s*+|'[^']*+'\s*+|[^"'].*+|)"""
)
_WORD: Final = re.compile(
    rb"@(?:reboot|yearly|annually|monthly|weekly|daily|midnight|hourly)(?:[ \t]++|$)"
)
_USER: Final = re.compile(rb"([^ \t]++)[ \t](.*)")
_CRONIE_COMMAND: Final = re.compile(rb"(?:-n[ \t]++)?[^-]")
_VALUES: Final = {
    "minute": r"0*[1-5]?\d",
    "hour": r"0*(?:2[0-3]|1?\d)",
    "day of the month": r"0*(?:3[01]|[12]\d|[1-9])",
    "month": r"0*(?:1[0-2]|[1-9])|jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec",
    "day of the week": r"0*[0-7]|sun|mon|tue|wed|thu|fri|sat",
}
_STEP: Final = r"/0*+[1-9]\d*+(?![a-z])"


def _fields(item: str, end: str) -> dict[str, re.Pattern[bytes]]:
    """Return the pattern of each time field. In `item`, N stands for one of its values."""
    # Before Python 3.11.5, `*+` after a group keeps what a failed repetition has consumed.
    field = rf"(?>(?:{item})(?:,(?>{item}))*){end}(?:[ \t]++|$)"
    return {
        name: re.compile(field.replace("N", rf"(?:(?:{it})(?![a-z\d]))").encode(), re.IGNORECASE)
        for name, it in _VALUES.items()
    }


# Debian's cron skips whatever follows a valid list. cronie checks only the values that a step hits.
_DEBIAN_FIELDS: Final = _fields(rf"(?:\*|N-N)(?:{_STEP}|(?!/))|N(?![-/])", r"(?!,)[^ \t]*+")
_CRONIE_FIELDS: Final = _fields(rf"N-\d++{_STEP}|(?:\*|N-N)(?:{_STEP})?|N?~N?|N", "")


@dataclass(frozen=True)
class Syntax:
    """The rules for one crontab. Lines have no newline."""

    is_debian: bool
    owner: str
    """Empty for a system crontab."""
    is_user: Callable[[str], bool]

    def is_setting(self, line: bytes) -> bool:
        text = line.lstrip(b" \t").partition(b"\0")[0]
        if not self.is_debian:
            return _SETTING.fullmatch(text) is not None
        found = _SETTING.fullmatch(text[:_DEBIAN_SETTING_MAX])
        return found is not None and bool(found[1])

    def line_fault(self, line: bytes, *, has_newline: bool) -> str:
        """Return what cron objects to in an entry or a setting. It quotes only a user name."""
        if not has_newline:
            return "no newline at its end"
        parts = line.split(b"\0")  # for cron, a NUL ends a line too
        last = parts[-1]
        if not self.is_debian:  # only Debian's cron parses what follows it
            parts = parts[:1]
        for part in parts:
            text = part.lstrip(b" \t")
            if text.startswith(b"#") or (part is last and not text):
                break
            if not self.is_setting(text) and (fault := self._entry_fault(text)):
                return fault
        return ""

    def file_fault(self, data: bytes) -> str:
        """Return why cron runs no entry of the file."""
        return self._debian_fault(data) if self.is_debian else self._cronie_fault(data)

    def has_too_many_comments(self, data: bytes) -> bool:
        """Whether cronie would reject the file, or take the rest of a comment for an entry."""
        if self.is_debian:
            return False
        end = 0
        for found in _STATEMENT.finditer(data):
            if found.start(1) - end >= _CRONIE_COMMENTS_MAX:
                return True
            end = found.end() + 1
        return len(data) - end >= _CRONIE_COMMENTS_MAX

    def _debian_fault(self, data: bytes) -> str:
        for number, found in _statements(data):
            if number > _DEBIAN_LINES_MAX:
                return "it has more than 10,000 lines"
            if fault := self.line_fault(found[1], has_newline=found.end() < len(data)):
                return f"line {number} has {fault}"
        return ""

    def _cronie_fault(self, data: bytes) -> str:
        if not self.owner:
            return ""
        settings = 0
        for count, found in enumerate(_STATEMENT.finditer(data), 1):
            settings += self.is_setting(found[1])
            if settings > _CRONIE_SETTINGS_MAX:
                return f"it sets more than {_CRONIE_SETTINGS_MAX:,} variables"
            if count - settings > _CRONIE_ENTRIES_MAX:
                return f"it has more than {_CRONIE_ENTRIES_MAX:,} entries"
        return "it has 32 KiB of consecutive comments" if self.has_too_many_comments(data) else ""

    def _entry_fault(self, text: bytes) -> str:
        if text == b"\r":
            return "only a carriage return"
        if not self.is_debian and self.owner in ("", "root"):
            text = text.removeprefix(b"-")
        if text.startswith(b"@"):
            word = _WORD.match(text)
            return self._command_fault(text[word.end() :]) if word else "an unknown @ schedule"
        start = 0
        time_fields = _DEBIAN_FIELDS if self.is_debian else _CRONIE_FIELDS
        for name, pattern in time_fields.items():
            found = pattern.match(text, start)
            if found is None:
                is_setting = not start and b"=" in text
                return "an empty or wrongly quoted value" if is_setting else f"an invalid {name}"
            start = found.end()
        return self._command_fault(text[start:])

    def _command_fault(self, command: bytes) -> str:
        if command.startswith(b"*"):
            return "more than five time fields"
        if not self.owner:
            found = _USER.fullmatch(command)
            if found is None:
                return "no user or no command"
            if not self.is_user(user := os.fsdecode(found[1])):
                return f"the unknown user {user}"
            command = found[2]
        if self.is_debian:
            is_long = len(command) > _DEBIAN_COMMAND_MAX
            return f"a command of more than {_DEBIAN_COMMAND_MAX} bytes" if is_long else ""
        is_valid = _CRONIE_COMMAND.match(command.lstrip(b" \t"))
        return "" if is_valid else "no command, or an unknown option before it"


def _statements(data: bytes) -> Iterator[tuple[int, re.Match[bytes]]]:
    """Yield the lines that are neither blank nor comments, with their numbers."""
    number = 1
    counted = 0
    for found in _STATEMENT.finditer(data):
        number += data.count(b"\n", counted, found.start())
        counted = found.start()
        yield number, found
