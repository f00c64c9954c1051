"""Syntax check for scripts that does not execute them; implements `SyntaxCheck`.

It runs `bash -n`, `sh -n` or Python's compiler in a subprocess. Perl and Ruby are not checked,
because their syntax checks execute parts of the script. If the node is root, they run as `nobody`.
"""

import re
import shutil
import sys
from collections.abc import Sequence
from functools import cache
from itertools import islice
from typing import Final

import msgspec

from croncord.clock.bounded_process import Finished, LimitReached, run_bounded
from croncord.clock.identity import NOBODY
from croncord.node.host.user_probe import may_switch_users
from croncord.protocol.script_syntax import Finding, Language, SyntaxResult
from croncord.text.shell_lines import LAST_COMMAND, has_only_plain_commands

CHECK_SECONDS: Final = 5.0
_OUTPUT_BYTES_MAX: Final = 4 * 2**20
_MESSAGE_MAX: Final = 200
_ENDS_TRIED: Final = 3
_FAILED: Final = SyntaxResult("failed")
_SHELL_ERROR: Final = re.compile(r"^[^\n]*?(?:line )?(\d{1,9}): (.*)$", re.MULTILINE)
_MAY_SET_EXTGLOB: Final = re.compile(
    r"extglob|(?:^|[ \t;&])(?:source|\.) +[\"'$/.~\w]", re.MULTILINE
)
_NEWER_PYTHON: Final = re.compile(
    r"""
    ^\s* (?: type\ +\w+\ *[=\[] | (?:async\ +)? (?:def|class)\ +\w+\[ | except\b[^(]*, | lazy\ +\w )
    | \b (?: r?t | tr ) ["']  # a template string
    | \b (?: r?f | fr ) (?: " [^"]* \{ [^"{}]* (?: ["\\] | $ ) | ' [^']* \{ [^'{}]* (?: ['\\] | $ ) )
    """,
    re.VERBOSE,
)
"""Matches a line with syntax of Python 3.12 or later, which the job's node may have."""
_PYTHON_CHECK: Final = """
import json, os, sys, unicodedata, warnings
if sys.argv[1:]:  # after the imports, because the user may be unable to read this Python
    uid, gid = map(int, sys.argv[1:])
    os.setgroups([])
    os.setgid(gid)
    os.setuid(uid)
warnings.simplefilter("ignore")
results = []
for script in json.load(sys.stdin.buffer):
    try:
        compile(script.encode(), "script", "exec", dont_inherit=True)
        results.append(["checked", []])
    except SyntaxError as error:
        results.append(["checked", [[error.lineno or 1, "syntax error: " + error.msg]]])
    except (ValueError, RecursionError, MemoryError):
        results.append(["unsupported", []])
json.dump(results, sys.stdout)
"""


async def check_syntax(scripts: Sequence[str], language: Language) -> list[SyntaxResult]:
    """Return the first error of each script. All Python scripts share one process."""
    if language == "python":
        return await _check_python(scripts)
    return [await _check_shell(it, language) for it in scripts]


@cache
def _checker_ids() -> tuple[int, ...]:
    return (NOBODY, NOBODY) if may_switch_users() else ()


async def _check_python(scripts: Sequence[str]) -> list[SyntaxResult]:
    command = [sys.executable, "-I", "-S", "-c", _PYTHON_CHECK, *map(str, _checker_ids())]
    texts = [it.encode(errors="replace").decode() for it in scripts]
    finished = await _run(command, msgspec.json.encode(texts))
    if finished is None or finished.status:
        return [_FAILED] * len(scripts)
    results = msgspec.json.decode(finished.stdout, type=list[SyntaxResult])
    return [*map(_unless_newer_python, scripts, results)]


def _unless_newer_python(script: str, result: SyntaxResult) -> SyntaxResult:
    if not result.errors:
        return result
    line, message = result.errors[0]
    text = "".join(script.split("\n", line)[line - 1 : line])[:_MESSAGE_MAX]
    # Python 3.12 removed most restrictions on f-strings.
    if "f-string" in message or _NEWER_PYTHON.search(text):
        return SyntaxResult("unsupported")
    if "unknown encoding" in message:  # `nobody` may be unable to import its codec
        return SyntaxResult("unsupported")
    return SyntaxResult("checked", ((line, message[:_MESSAGE_MAX]),))


async def _check_shell(script: str, language: Language) -> SyntaxResult:
    if has_only_plain_commands(script):  # most jobs, which then need no process
        return SyntaxResult("checked")
    shell = shutil.which(language, path="/bin:/usr/bin")
    if shell is None:
        return _FAILED
    command = [shell, "-n"]
    if language == "bash" and _MAY_SET_EXTGLOB.search(script):  # -n does not run `shopt`
        command += ["-O", "extglob"]
    whole = await _parse(command, script)
    if not whole.errors:
        return whole
    # A shell reads no further than its last command. Data or another language may follow.
    for end in islice(LAST_COMMAND.finditer(script), _ENDS_TRIED):
        part = await _parse(command, script[: end.end()])
        if not part.errors:
            return part
    return whole


async def _parse(command: Sequence[str], script: str) -> SyntaxResult:
    finished = await _run(command, script.encode(errors="replace"), _checker_ids())
    if finished is None:
        return _FAILED
    if found := _SHELL_ERROR.search(finished.stderr[:4096].decode(errors="replace")):
        error: Finding = int(found[1]), found[2].strip()[:_MESSAGE_MAX]
        return SyntaxResult("checked", (error,))
    return _FAILED if finished.status else SyntaxResult("checked")


async def _run(command: Sequence[str], stdin: bytes, ids: Sequence[int] = ()) -> Finished | None:
    try:
        return await run_bounded(
            command,
            seconds=CHECK_SECONDS,
            stdin=stdin,
            stdout_bytes_max=_OUTPUT_BYTES_MAX,
            stderr_bytes_max=_OUTPUT_BYTES_MAX,
            env={"LC_ALL": "C.UTF-8"},
            ids=ids,
        )
    except (LimitReached, OSError):
        return None
