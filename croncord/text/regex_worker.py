"""Subprocess that compiles and matches users' regular expressions within CPU and memory limits.

It is started by path without site packages, so it uses only the standard library. It reads a JSON list
of tasks and prints one line of JSON per task, so the first missing line identifies the slow task.

    ["compile", pattern]        -> the syntax error, or ""
    ["compile_bytes", pattern]  -> the same for the pattern as UTF-8 bytes
    ["match", pattern, text]    -> whether the whole text matches
"""

import json
import os
import re
import resource
import sys
from contextlib import suppress
from typing import Final

SECONDS: Final = 1
MEMORY_BYTES: Final = 256 * 2**20
_NICENESS: Final = 5


def answer(task: str, pattern: str, text: str = "") -> str | bool:
    if task == "match":
        return re.fullmatch(pattern, text) is not None
    try:
        re.compile(pattern.encode() if task == "compile_bytes" else pattern)
    except (re.error, ValueError, OverflowError, RecursionError) as error:
        return str(error)
    return ""


def main() -> None:
    os.nice(_NICENESS)
    resource.setrlimit(resource.RLIMIT_CPU, (SECONDS, SECONDS))
    resource.setrlimit(resource.RLIMIT_AS, (MEMORY_BYTES, MEMORY_BYTES))
    with suppress(MemoryError):  # reported by the missing line, like the CPU limit
        for task in json.load(sys.stdin):
            sys.stdout.write(json.dumps(answer(*task)) + "\n")
            sys.stdout.flush()


if __name__ == "__main__":
    main()
