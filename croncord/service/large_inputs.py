"""Limits on the memory that users' input takes on a node.

Parsed data can be hundreds of times larger than its text, so a size limit is not enough. A node
handles one large input at a time, and parses it first in a subprocess with limits.
"""

import asyncio
import os
import sys
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from typing import Final

from croncord.clock import parser_worker
from croncord.clock.bounded_process import LimitReached, run_bounded
from croncord.errors import NotReady, TooLarge
from croncord.service.concurrency_limit import Slots
from croncord.storage.heap import return_free_memory
from croncord.text.os_errors import os_error_text

SUBPROCESS_BYTES: Final = 256 * 2**20
DAEMON_BYTES: Final = 128 * 2**20
"""The memory that one parsed input may take in the daemon."""
UNCHECKED_JSON_BYTES: Final = 2 * 2**20
"""JSON of this size always fits into `DAEMON_BYTES`."""
_TIMEOUT_SECONDS: Final = 5 * parser_worker.CPU_SECONDS

Parser = Callable[[bytes], bytes | None]
"""A module-level function. The subprocess imports its module."""


class ParserLimit(TooLarge):
    """Parsing needs too much memory or time. `place` is the parser's last progress report."""

    def __init__(self, what: str, memory_bytes: int, place: str) -> None:
        super().__init__(
            f"parsing {what} needs more than {memory_bytes // 2**20} MiB of memory or "
            f"{parser_worker.CPU_SECONDS} seconds of CPU time",
            hint="Remove data that is not needed, or split the input into smaller parts.",
        )
        self.place = place


class LargeInputs:
    def __init__(self) -> None:
        self._slots = Slots("large inputs", 1)
        self._holder: object = None

    @asynccontextmanager
    async def hold(self, caller: str) -> AsyncIterator[None]:
        """Hold the node's only slot while a large input is in memory. A task may nest calls.

        Raises NotReady if the queue is full or too slow.
        """
        if self._holder is asyncio.current_task():
            yield
            return
        async with self._slots.hold(caller):
            self._holder = asyncio.current_task()
            try:
                yield
            finally:
                self._holder = None


async def parse_limited(
    parser: Parser,
    data: bytes,
    what: str,
    *,
    memory_bytes: int = SUBPROCESS_BYTES,
    pass_fds: Sequence[int] = (),
) -> bytes:
    """Call a parser in a subprocess, inside `LargeInputs.hold`. Raises ParserLimit, NotReady."""
    await asyncio.to_thread(return_free_memory)  # make room for the subprocess
    python = (sys.executable, "-P", "-W", "ignore", "-X", "utf8")
    try:
        _, output, errors = await run_bounded(
            (
                *python,
                parser_worker.__file__,
                parser.__module__,
                parser.__name__,
                str(memory_bytes),
            ),
            seconds=_TIMEOUT_SECONDS,
            stdin=data,
            stdout_bytes_max=len(data) + memory_bytes,
            stderr_bytes_max=memory_bytes,
            env={"PYTHONPATH": os.pathsep.join(filter(None, sys.path))},
            pass_fds=pass_fds,
        )
    except LimitReached as limit:
        output = b""
        errors = limit.stderr
    except OSError as error:
        raise NotReady(
            f"this node cannot start a process to parse {what}: {os_error_text(error)}",
            hint="Check the node's free memory and process limit, then try again.",
        ) from None
    if output.endswith(parser_worker.COMPLETE):
        return output.removesuffix(parser_worker.COMPLETE)
    last_report = errors.rpartition(parser_worker.PROGRESS)[2].decode(errors="replace")
    place, _, printed = last_report.rpartition("\0")
    if "Traceback" in printed and "MemoryError" not in printed:
        raise RuntimeError(f"the parser of {what} failed:\n{printed[-4000:]}")
    raise ParserLimit(what, memory_bytes, place)


async def require_fits(parser: Parser, data: bytes, what: str) -> None:
    """Raise ParserLimit unless the daemon can afford the work that `parser` does with `data`."""
    await parse_limited(parser, data, what, memory_bytes=DAEMON_BYTES)
