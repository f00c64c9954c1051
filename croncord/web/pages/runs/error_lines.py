"""Finds an attempt's stored error in its log."""

from collections.abc import AsyncIterator
from contextlib import aclosing
from typing import Final

from croncord.clock.pacing import checkpoint
from croncord.errors import NotFound, StoreError, Unreachable
from croncord.text.error_line import is_source_of
from croncord.web.log_reader import Output
from croncord.web.pages.runs.log_lines import Line, OutputLines

_BATCH_LINES: Final = 1000


async def error_line_number(output: Output) -> int:
    """Return the number of the last line with the error, or else of the last line; 0 for none."""
    run = output.run
    error = next((it for it in run.attempts if it.number == output.key.attempt), run).error
    found = last = 0
    try:
        async for line in _lines(output):
            last = line.number
            if is_source_of(line.text, error):
                found = last
    except (NotFound, Unreachable, StoreError):
        return 0  # `read_window` gets the same error and reports it
    return found or last


async def _lines(output: Output) -> AsyncIterator[Line]:
    reader = OutputLines("0")
    async with aclosing(output.chunks(0, system=True)) as chunks:
        async for chunk in chunks:
            reader.feed(chunk)
            while taken := reader.take(_BATCH_LINES):
                for line in taken:
                    yield line
                await checkpoint()
    for line in reader.unfinished():
        yield line._replace(number=(reader.count or 0) + 1)
