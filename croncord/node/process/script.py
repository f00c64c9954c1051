"""The code that runs for a job's script, and its interpreter.

The interpreter is started with the script's path, as the kernel does for `#!`. The file therefore
needs no execute permission and can be on a `noexec` file system.
"""

import hashlib
import os
import shlex
from functools import lru_cache
from typing import Final, NamedTuple

from croncord.protocol.ports import LaunchRequest
from croncord.text.crontab_line import CrontabLine
from croncord.text.exit_status.strict_script import strict_script
from croncord.text.exit_status.work_result import Host, line_arguments
from croncord.text.script_text import normalize_script

_BLANKS: Final = b" \t"
_SHORT_CHARACTERS: Final = 20_000
_rewrite_short: Final = lru_cache(maxsize=256)(strict_script)
_rewrite_long: Final = lru_cache(maxsize=4)(strict_script)


class PreparedScript(NamedTuple):
    """A script ready to be written to disk."""

    content: bytes
    command: tuple[str, ...]
    """The interpreter and its argument, if any."""
    is_inline: bool = False
    """Whether `command` has the code too, as for cron's `sh -c`."""

    @property
    def sha256(self) -> str:
        return hashlib.sha256(self.content).hexdigest()

    def arguments(self, path: str) -> tuple[str, ...]:
        return self.command if self.is_inline else (*self.command, path)


def prepare_script(request: LaunchRequest) -> PreparedScript:
    """Normalize the script, and give it the result of its work unless a shebang chooses otherwise."""
    in_container = bool(request.container.image)
    is_started = not request.container.command  # otherwise it is only a file for that command
    if request.line and is_started:
        return _prepare_line(request.line, in_container=in_container)
    text = normalize_script(request.script.decode(errors="surrogateescape"))
    if named := _command(_encoded(text.partition("\n")[0])):
        return PreparedScript(_encoded(text), named)
    if request.stops_at_failure and is_started:
        rewrite = _rewrite_short if len(text) <= _SHORT_CHARACTERS else _rewrite_long
        text = rewrite(text, is_bash=not in_container)
    return PreparedScript(_encoded(text), ("/bin/sh" if in_container else "/bin/bash",))


def _prepare_line(line: CrontabLine, *, in_container: bool) -> PreparedScript:
    if in_container:  # its programs are unknown
        host = Host(line.shell.rpartition("/")[2], has_flock=False)
    else:
        host = Host(_real_name(line.shell), has_flock=_real_name("/usr/bin/flock") == "flock")
    arguments = line_arguments(line.command, line.shell, host)
    if not line.stdin:
        return PreparedScript(_encoded(line.script), tuple(arguments), is_inline=True)
    # The input stays in the file, and so out of the process list.
    starter = CrontabLine(f"exec {shlex.join(arguments)}", line.stdin, "/bin/sh")
    return PreparedScript(_encoded(starter.script), (starter.shell,))


def _real_name(path: str) -> str:
    """Follow links, such as that from /bin/sh to dash, or from flock to BusyBox."""
    return os.path.realpath(path).rpartition("/")[2]


def _encoded(text: str) -> bytes:
    return text.encode(errors="surrogateescape")


def _command(first_line: bytes) -> tuple[str, ...]:
    """Parse a `#!` line as Linux does: a program, then the rest as a single argument."""
    if not first_line.startswith(b"#!"):
        return ()
    line = first_line[2:].strip(_BLANKS)
    ends = [at for at in (line.find(blank) for blank in (b" ", b"\t")) if at >= 0]
    end = min(ends, default=len(line))
    words = (line[:end], line[end:].strip(_BLANKS))
    return tuple(word.decode(errors="surrogateescape") for word in words if word)
