"""Input of secret values."""

import getpass
import sys

from croncord.cli.output import interruptible
from croncord.errors import ConfigError
from croncord.text.files import STANDARD_INPUT, decode_text, name_of, read_bytes
from croncord.text.parsing import trim_single_line


def read_line(prompt: str) -> str:
    """Read from a hidden prompt, or else one line of standard input. Raises ConfigError."""
    with interruptible():
        if not sys.stdin.isatty():
            if line := sys.stdin.readline():
                return line.rstrip("\r\n")
            raise ConfigError(
                f"standard input has no {prompt.rstrip(': ').lower()}",
                hint="Run the command in a terminal to get a prompt, or pipe the value into it.",
            )
        try:
            return getpass.getpass(prompt)
        except EOFError:
            sys.stderr.write("\n")
            raise ConfigError(
                "no value was entered", hint="Repeat the command, type the value and press Enter."
            ) from None


def read_value(source: str | None, prompt: str = "Value: ") -> str:
    """Read a value from a file, from standard input for `-`, or from a hidden prompt.

    It is never taken from the command line, which other users can read. Raises Invalid.
    """
    if source is None and sys.stdin.isatty():
        return read_line(prompt)
    file = source or STANDARD_INPUT
    with interruptible():
        text = decode_text(read_bytes(file), name_of(file))
    return trim_single_line(text).removesuffix("\n").removesuffix("\r")
