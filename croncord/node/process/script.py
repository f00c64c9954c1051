"""Interpreter selection for a script.

The interpreter is started with the script's path, as the kernel does for `#!`. The file therefore
needs no execute permission and can be on a `noexec` file system.
"""

import hashlib
from typing import Final, NamedTuple

from croncord.text.script_text import normalize_script

DEFAULT_INTERPRETER: Final = "/bin/bash"

_BLANKS = b" \t"


class PreparedScript(NamedTuple):
    """A script ready to be written to disk."""

    content: bytes
    """The exact bytes that run."""
    sha256: str
    """Digest of `content`, in lowercase hexadecimal."""
    command: tuple[str, ...]
    """The interpreter and its argument, if any; the script's path comes after them."""


def prepare_script(script: bytes, default_interpreter: str = DEFAULT_INTERPRETER) -> PreparedScript:
    """Normalize the script and determine its interpreter."""
    text = normalize_script(script.decode(errors="surrogateescape"))
    content = text.encode(errors="surrogateescape")
    command = _command(content.partition(b"\n")[0]) or (default_interpreter,)
    return PreparedScript(content, hashlib.sha256(content).hexdigest(), command)


def _command(first_line: bytes) -> tuple[str, ...]:
    """Parse a `#!` line as Linux does: a program, then the rest as a single argument."""
    if not first_line.startswith(b"#!"):
        return ()
    line = first_line[2:].strip(_BLANKS)
    ends = [at for at in (line.find(blank) for blank in (b" ", b"\t")) if at >= 0]
    end = min(ends, default=len(line))
    words = (line[:end], line[end:].strip(_BLANKS))
    return tuple(word.decode(errors="surrogateescape") for word in words if word)
