"""Input of secret values."""

import getpass
import sys

from croncord.text.files import STANDARD_INPUT, decode_text, name_of, read_bytes


def read_value(source: str | None, prompt: str = "Value: ") -> str:
    """Read a value from a file, from standard input for `-`, or from a hidden prompt.

    It is never taken from the command line, which other users can read. Raises Invalid.
    """
    if source is None and sys.stdin.isatty():
        return getpass.getpass(prompt)
    file = source or STANDARD_INPUT
    text = decode_text(read_bytes(file), name_of(file))
    return text.removesuffix("\n").removesuffix("\r")
