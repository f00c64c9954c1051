"""Runs `regex_worker`, the subprocess that compiles and matches users' regular expressions."""

import json
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

from croncord.clock.bounded_process import LimitReached, run_bounded

_TIMEOUT_SECONDS: Final = 30.0
_OUTPUT_BYTES_MAX: Final = 64 * 2**20
_WORKER: Final = str(Path(__file__).with_name("regex_worker.py"))


async def run_tasks(tasks: Sequence[Sequence[str]]) -> list[Any]:
    """Return the results of the tasks that finished within the limits. Raises OSError."""
    command = (sys.executable, "-I", "-S", "-W", "ignore", _WORKER)
    try:
        _, output, _ = await run_bounded(
            command,
            seconds=_TIMEOUT_SECONDS,
            stdin=json.dumps(tasks).encode(),
            stdout_bytes_max=_OUTPUT_BYTES_MAX,
        )
    except LimitReached as limit:
        output = limit.stdout
    return [json.loads(line) for line in output.split(b"\n")[:-1]]
