"""The log lines that most likely explain a failure: the end of stderr, or else of the log."""

from collections import deque
from contextlib import aclosing
from typing import Final, NamedTuple

from croncord.clock.pacing import checkpoint, paced
from croncord.errors import NotFound, StoreError, Unreachable
from croncord.text.ansi import plain_text
from croncord.web.format import without_script_path
from croncord.web.log_reader import Output
from croncord.web.pages.runs.log_lines import Line, OutputLines

SEARCHED_LINES: Final = 1000
SHOWN_LINES: Final = 5
_CHARACTERS_MAX: Final = 400


class ErrorLines(NamedTuple):
    lines: list[str]
    is_stderr: bool = False
    last: str = ""
    """The last line of stdout, if it follows the lines of stderr."""
    is_in_log: bool = False
    """False if the lines come from the run record."""
    error: str = ""
    """The reason that the log cannot be read."""


async def read_error_lines(output: Output) -> ErrorLines:
    """Read the end of the log. Without a log, use the excerpt in the run record."""
    excerpt = output.run.excerpt if output.key.attempt == output.run.attempt else ""
    try:
        tail = await _tail(output, await output.tail_offset(SEARCHED_LINES))
    except (NotFound, Unreachable, StoreError) as error:
        return ErrorLines(excerpt_lines(excerpt), error=error.message)
    if not tail:
        return ErrorLines(excerpt_lines(excerpt))
    chosen = _choose(tail)
    return ErrorLines(
        [_shorten(line.text) for line in chosen],
        is_stderr=chosen[-1].stream == "stderr",
        last="" if tail[-1] is chosen[-1] else _shorten(tail[-1].text),
        is_in_log=True,
    )


async def error_line_number(output: Output) -> int:
    """Return the number of the last error line, or 0. Reads the whole log to count its lines."""
    try:
        tail = await _tail(output, 0)
    except (NotFound, Unreachable, StoreError):
        return 0  # `read_window` gets the same error and reports it
    return _choose(tail)[-1].number if tail else 0


def excerpt_lines(excerpt: str) -> list[str]:
    lines = (plain_text(line.encode()) for line in excerpt.splitlines())
    return [_shorten(line) for line in lines if line.strip()][-SHOWN_LINES:]


async def _tail(output: Output, offset: int) -> list[Line]:
    """Return the lines with text among the last `SEARCHED_LINES`."""
    reader = OutputLines(str(offset))
    lines: deque[Line] = deque(maxlen=SEARCHED_LINES)
    async with aclosing(output.chunks(offset, system=True)) as chunks:
        async for chunk in chunks:
            reader.feed(chunk)
            while taken := reader.take(SEARCHED_LINES):
                lines += taken
                await checkpoint()
    lines += (line._replace(number=(reader.count or 0) + 1) for line in reader.unfinished())
    return [line async for line in paced(lines) if line.stream != "system" and line.text.strip()]


def _choose(tail: list[Line]) -> list[Line]:
    return ([line for line in tail if line.stream == "stderr"] or tail)[-SHOWN_LINES:]


def _shorten(text: str) -> str:
    text = without_script_path(text).rstrip()
    return text if len(text) <= _CHARACTERS_MAX else f"{text[:_CHARACTERS_MAX]}…"
