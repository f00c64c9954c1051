"""Syntax check for scripts that does not execute them.

It runs `bash -n`, `sh -n` or Python's parser in a subprocess. Perl and Ruby are not checked,
because their syntax checks execute parts of the script. Findings are advisory, and a script that
cannot be checked has none.
"""

import asyncio
import re
import shutil
import sys
from collections.abc import Sequence
from typing import Final

from croncord.clock.bounded_process import LimitReached, run_bounded

CHECK_SECONDS: Final = 2.0
FINDINGS_MAX: Final = 20
_CONCURRENCY_MAX: Final = 2
_STDERR_BYTES_MAX: Final = 4 * 2**20
_SHELL_ERROR = re.compile(rb"^[^\n]*?(?:line )?(\d{1,9}): (.*)$", re.MULTILINE)
_PYTHON_CHECK = """
import ast, sys, warnings
warnings.simplefilter("ignore")
try:
    ast.parse(sys.stdin.buffer.read(), "script")
except SyntaxError as error:
    print(f"line {error.lineno or 1}: {error.msg}", file=sys.stderr)
except (ValueError, RecursionError, MemoryError) as error:
    print(f"line 1: {error}", file=sys.stderr)
"""


class SyntaxChecker:
    """Checks scripts, at most two at once."""

    def __init__(self) -> None:
        self._slots = asyncio.Semaphore(_CONCURRENCY_MAX)

    async def check(self, script: str, language: str) -> Sequence[tuple[int, str]]:
        """Return (1-based line number, message) pairs, or nothing if the check is unavailable.

        `language` is `bash`, `sh` or `python`. The subprocess times out after `CHECK_SECONDS`.
        """
        command = _command(language)
        if command is None:
            return []
        try:
            async with self._slots:
                _, _, stderr = await run_bounded(
                    command,
                    seconds=CHECK_SECONDS,
                    stdin=script.encode(errors="replace"),
                    stderr_bytes_max=_STDERR_BYTES_MAX,
                    env={"LC_ALL": "C.UTF-8"},
                )
        except LimitReached:
            return []
        return [
            (int(line), message.decode(errors="replace").strip())
            for line, message in _SHELL_ERROR.findall(stderr)[:FINDINGS_MAX]
        ]


def _command(language: str) -> list[str] | None:
    if language == "python":
        return [sys.executable, "-I", "-S", "-c", _PYTHON_CHECK]
    shell = shutil.which(language, path="/bin:/usr/bin") if language in {"bash", "sh"} else None
    return None if shell is None else [shell, "-n"]
