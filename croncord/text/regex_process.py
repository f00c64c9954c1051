"""Runs `regex_worker`, the subprocess that compiles and matches users' regular expressions."""

import asyncio
import json
import sys
from asyncio.subprocess import DEVNULL, PIPE
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

_TIMEOUT_SECONDS: Final = 30.0
_WORKER: Final = str(Path(__file__).with_name("regex_worker.py"))


async def run_tasks(tasks: Sequence[Sequence[str]]) -> list[Any]:
    """Return the results of the tasks that finished within the limits. Raises OSError."""
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-I", "-S", "-W", "ignore", _WORKER),
        stdin=PIPE,
        stdout=PIPE,
        stderr=DEVNULL,
        cwd="/",
    )
    try:
        async with asyncio.timeout(_TIMEOUT_SECONDS):
            output, _ = await process.communicate(json.dumps(tasks).encode())
    except TimeoutError:
        output = b""
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
    return [json.loads(line) for line in output.split(b"\n")[:-1]]
