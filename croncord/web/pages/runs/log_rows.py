"""Reads a log's rows, and finds the row with a text, a byte offset or the run's error.

Making a row costs far more than counting it, so each reader says which lines it can skip.
"""

from collections import Counter
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from functools import partial
from typing import Final, NamedTuple

from croncord.clock.pacing import checkpoint
from croncord.protocol.log_frames import LogText
from croncord.protocol.ports import LogChunk
from croncord.text.ansi import plain_lines
from croncord.text.error_line import is_source_of, may_have_source
from croncord.web.log_reader import Output
from croncord.web.pages.runs.log_lines import Line, OutputLines

HITS_MAX: Final = 10_000
_BATCH_ROWS: Final = 1000

MaySkip = Callable[[LogChunk, bytes], bool]
"""Takes a chunk and some of its complete lines."""


class Find(NamedTuple):
    """The result of a search in one log."""

    hits: int
    is_more: bool
    at: int
    """Number of the match that is shown, from 1, or 0 if there is none."""
    line: int
    row: int
    is_cut: bool


async def read_rows(
    chunks: AsyncGenerator[LogChunk, None], reader: OutputLines, may_skip: MaySkip
) -> AsyncGenerator[Line, None]:
    """Yield at least the complete rows that are not skipped. Raises like `Output.chunks`."""
    async with aclosing(chunks):
        async for chunk in chunks:
            reader.feed(chunk)
            for line in reader.take(1):  # it may have begun in an earlier chunk
                yield line
            reader.skip(partial(may_skip, chunk))
            while taken := reader.take(_BATCH_ROWS):
                for line in taken:
                    yield line
                await checkpoint()
            await checkpoint()


async def _rows_to_examine(
    output: Output, reader: OutputLines, may_match: Callable[[str], bool]
) -> AsyncGenerator[Line, None]:
    """Yield at least the rows whose plain text may match, also the unterminated ones."""

    def may_skip(_chunk: LogChunk, lines: bytes) -> bool:
        text = plain_lines(lines)
        return text is not None and not may_match(text)

    async with aclosing(read_rows(output.chunks(system=True), reader, may_skip)) as rows:
        async for line in rows:
            yield line
    for line in reader.unfinished():
        yield line._replace(number=(reader.count or 0) + 1, row=reader.rows + 1)


async def find_text(output: Output, text: str, hit: int) -> Find:
    """Count the rows that contain the text, ignoring case, and find the one to show."""
    needle = text.casefold()
    found: list[tuple[int, int]] = []
    reader = OutputLines()
    rows = _rows_to_examine(output, reader, lambda it: needle in it.casefold())
    async with aclosing(rows):
        async for line in rows:
            if needle in line.text.casefold():
                found.append((line.number, line.row))
            if len(found) == HITS_MAX:
                break
    at = min(hit, len(found))
    number, row = found[at - 1] if at else (0, 0)
    return Find(len(found), len(found) == HITS_MAX, at, number, row, reader.is_cut)


async def error_row(output: Output) -> int:
    """Return the last row with the attempt's error, or else the last row; 0 for none."""
    run = output.run
    error = next((it for it in run.attempts if it.number == output.key.attempt), run).error
    reader = OutputLines()
    found = 0
    async for line in _rows_to_examine(output, reader, lambda it: may_have_source(it, error)):
        if is_source_of(line.text, error):
            found = line.row
    return found or reader.rows + bool(reader.unfinished())


async def row_at(output: Output, offset: int, stream: str) -> int:
    """Return the row with the byte that the log search has found at `offset`, or 0.

    The search counts bytes in arrival order, but rows of two streams are in the order in which they
    end. So this first finds the byte's offset in its own stream.
    """
    streams = (stream,) if stream else ("stdout", "stderr")
    target: list[tuple[str, int]] = []

    async def counted() -> AsyncGenerator[LogChunk, None]:
        text = LogText()
        passed = 0
        fed = Counter[str]()
        async with aclosing(output.chunks(system=True)) as chunks:
            async for chunk in chunks:
                data = chunk.data.lstrip(b"\n") if chunk.is_gap else chunk.data
                if not target and (chunk.is_gap or chunk.stream in streams):
                    passed += len(text.add(data, is_marker=chunk.is_gap))
                    if passed > offset:
                        target.append(
                            (chunk.stream, fed[chunk.stream] + len(data) - passed + offset)
                        )
                if not chunk.is_preview:
                    fed[chunk.stream] += len(data)
                yield chunk

    async with aclosing(read_rows(counted(), OutputLines(), lambda *_: not target)) as rows:
        async for line in rows:
            if any(line.stream == name and line.end > at for name, at in target):
                return line.row
    return 0
