r"""Script normalization and interpreter selection.

Two problems are repaired, because they break the script and are never intended:

- A leading byte order mark is removed, since it hides `#!` from the kernel and the shell.
- `\r\n` becomes `\n` if the `#!` line ends with it (the kernel would look for `bash\r`), or if all
  lines of a shell script do. Other mixed line endings may be intentional and are kept.

The interpreter is started with the script's path, as the kernel does for `#!`. The file therefore
needs no execute permission and can be on a `noexec` file system.
"""

import codecs
import hashlib
import posixpath
from typing import Final, NamedTuple

DEFAULT_INTERPRETER: Final = "/bin/bash"

_SHELLS = frozenset({"sh", "bash", "dash", "ash", "ksh", "mksh", "zsh"})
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
    content = script.removeprefix(codecs.BOM_UTF8)
    first_line = content.partition(b"\n")[0]
    named = _command(first_line)
    command = named or (default_interpreter,)
    is_broken = bool(named) and first_line.endswith(b"\r")
    if is_broken or (_is_shell(command) and _all_lines_end_in_crlf(content)):
        content = content.replace(b"\r\n", b"\n")
    return PreparedScript(content, hashlib.sha256(content).hexdigest(), command)


def _command(first_line: bytes) -> tuple[str, ...]:
    """Parse a `#!` line as Linux does: a program, then the rest as a single argument."""
    if not first_line.startswith(b"#!"):
        return ()
    line = first_line[2:].rstrip(b"\r").strip(_BLANKS)
    ends = [at for at in (line.find(blank) for blank in (b" ", b"\t")) if at >= 0]
    end = min(ends, default=len(line))
    words = (line[:end], line[end:].strip(_BLANKS))
    return tuple(word.decode(errors="surrogateescape") for word in words if word)


def _is_shell(command: tuple[str, ...]) -> bool:
    names = {posixpath.basename(word) for part in command for word in part.split()}
    return bool(names & _SHELLS)


def _all_lines_end_in_crlf(content: bytes) -> bool:
    return b"\r\n" in content and content.count(b"\n") == content.count(b"\r\n")
