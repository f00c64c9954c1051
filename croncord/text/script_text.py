"""Normalization of a script's text, when a job is saved and when a stored script starts.

A byte order mark hides `#!`, and a shell takes the CR of a Windows line ending for part of the
command. Both are removed. A CR that is data stays: inside a line, or in a string or here-document
of a script that otherwise has LF line endings.
"""

import posixpath
import re
from collections.abc import Iterator
from typing import Final

from croncord.text.parsing import BOM
from croncord.text.shell_lines import SHELLS

_SHELL_LINE: Final = re.compile(
    r"""
    (?P<commands>
        (?: (?<![^\s;]) \#[^\n]*
          | <<-? \ * ["'\\]? (?P<delimiter> [A-Za-z_]\w* ) ["']?
          | <<< | \\[^\n] | '[^']*'? | "(?:\\.|[^"\\])*"? | [^\n\\'"<\#]+ | [^\n]
        )* \n?
    )
    (?P<document> (?(delimiter) .*? (?: ^\t* (?P=delimiter) \r*\n | \Z ) ) )
    """,
    re.DOTALL | re.MULTILINE | re.VERBOSE,
)
"""A line of commands, which a string can continue, and its here-documents."""


def normalize_script(text: str) -> str:
    """Return the script as it is stored and run. Normalizing it again changes nothing."""
    text = text.lstrip(BOM)
    if _is_classic_mac(text):
        return text.replace("\r\n", "\n").replace("\r", "\n")
    if "\r\n" not in text and not text.endswith("\r"):
        return text
    if _is_windows(text):
        return _with_lf(text)
    if not _is_for_shell(text):
        # Python and Perl accept mixed line endings, and only their parsers can tell code from data.
        return text
    return _SHELL_LINE.sub(_converted_line, text)


def normalization_notes(text: str) -> Iterator[str]:
    """Describe what `normalize_script` changes."""
    if text.startswith(BOM):
        yield "the byte order mark (BOM) is removed"
    if normalize_script(text) != text.lstrip(BOM):
        yield "the line endings are converted to LF"


def _is_classic_mac(text: str) -> bool:
    """Whether CR alone ends the lines. In a one-line command, a CR can be an argument."""
    body = text.rstrip("\r\n")
    is_file = body.lstrip().startswith("#") or text.endswith("\r")
    return is_file and "\r" in body and "\n" not in body


def _is_windows(text: str) -> bool:
    """Whether the shebang or every line ends with CRLF."""
    if text.startswith("#!") and text.partition("\n")[0].endswith("\r"):
        return True
    return text.count("\n") == text.count("\r\n")


def _is_for_shell(text: str) -> bool:
    if not text.startswith("#!"):
        return True
    words = text.partition("\n")[0].removeprefix("#!").split()
    return any(posixpath.basename(word) in SHELLS for word in words)


def _converted_line(line: re.Match[str]) -> str:
    """Convert the parts that end with a CR. In the others, a CR is in a string or a here-document."""
    if "\r" not in line[0]:
        return line[0]
    parts = line.group("commands", "document")
    return "".join(_with_lf(it) if it.endswith(("\r\n", "\r")) else it for it in parts)


def _with_lf(text: str) -> str:
    return "\n".join(line.rstrip("\r") for line in text.split("\n"))
