"""Reading of text files that users supply.

UTF-8 and UTF-16 are distinguished by the byte order mark, which is removed. Other encodings would
have to be guessed, so such a file is rejected with the line number and a hint.
"""

import codecs
import re
import sys
from pathlib import Path
from typing import Final

from croncord.errors import FieldError, Invalid
from croncord.text.os_errors import os_error_text

STANDARD_INPUT: Final = "-"
TEXT_BYTES_MAX: Final = 64 * 2**20
NOT_UTF8: Final = "is not valid UTF-8 text"

_UTF16_MARKS = (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)
_PASTED: Final = {
    **dict.fromkeys("\u00a0\u2007\u202f", "a non-breaking space (it looks like a normal space)"),
    **dict.fromkeys("\u2018\u2019\u201c\u201d\u201e", "a curly quote"),
}
_LINE_END = re.compile(r"\r\n?|\n")


def read_text(source: str | Path, *, at_most: int = TEXT_BYTES_MAX) -> str:
    r"""Return the text of a file, or of standard input for `-`, with `\n` line endings.

    Raises Invalid with the file name, the line and a hint.
    """
    return normalize_newlines(decode_text(read_bytes(source, at_most=at_most), name_of(source)))


def read_bytes(source: str | Path, *, at_most: int = TEXT_BYTES_MAX) -> bytes:
    """Read a file, or standard input for `-`. Raises Invalid if unreadable or too large."""
    try:
        if source == STANDARD_INPUT:
            data = sys.stdin.buffer.read(at_most + 1)
        else:
            with Path(source).open("rb") as file:
                data = file.read(at_most + 1)
    except OSError as error:
        message = f"cannot be read: {os_error_text(error)}"
        raise Invalid([FieldError(name_of(source), message)]) from None
    if len(data) > at_most:
        message = f"is larger than the limit of {at_most:,} bytes"
        raise Invalid([FieldError(name_of(source), message)])
    return data


def name_of(source: str | Path) -> str:
    """Return the name of the source for error messages."""
    return "standard input" if source == STANDARD_INPUT else str(source)


def decode_text(data: bytes, name: str) -> str:
    """Decode text, removing the byte order mark and keeping the line endings.

    Raises Invalid for the field `name`, with the first invalid line and a hint.
    """
    encoding = "utf-16" if data.startswith(_UTF16_MARKS) else "utf-8-sig"
    try:
        text = data.decode(encoding)
        is_valid = "\0" not in text
    except UnicodeDecodeError as error:
        text = error.object[: error.start].decode(encoding, errors="ignore")
        is_valid = False
    if is_valid:
        return text
    line = len(_LINE_END.findall(text.partition("\0")[0])) + 1
    raise Invalid([FieldError(name, f"line {line} {NOT_UTF8}")], hint="Save the file as UTF-8.")


def normalize_newlines(text: str) -> str:
    r"""Convert Windows and classic Mac line endings to `\n`."""
    return text.replace("\r\n", "\n") if "\n" in text else text.replace("\r", "\n")


def pasted_text_hint(text: str, error: str) -> str:
    """Return a hint if the error's line, or the one before, has copy-and-paste debris."""
    found = re.search(r"\bline (\d+)", error)
    number = int(found[1]) if found else 0
    near = "\n".join(text.split("\n")[max(0, number - 2) : number])
    if "```" in near:
        return "Remove the Markdown code fences (the lines with ```) from the file."
    character = next((c for c in near if c in _PASTED), "")
    if not character:
        return ""
    return (
        f"That line or the line before it contains {_PASTED[character]}. Replace it with the plain ASCII "
        "character."
    )
