"""Pages of a run's logs, by byte offset."""

from contextlib import aclosing
from typing import Final

from croncord.clock.pacing import checkpoint
from croncord.features.mcp.results import Page
from croncord.operations import Json
from croncord.text.ansi import plain_text
from croncord.text.cuts import SEQUENCE_BYTES_MAX, cut_after, cut_before
from croncord.web.log_reader import Output

_CONTROLS: Final = {code: "\ufffd" for code in range(32) if chr(code) not in "\t\n"}
"""JSON needs six bytes for each, so a page of binary output would exceed the result limit."""
_MARGIN: Final = SEQUENCE_BYTES_MAX
"""Bytes that are read before and after a page, to find where it can be cut."""


async def read_page(output: Output, offset: int | None, limit: int) -> Json:
    """Return `limit` bytes from `offset`, or the last ones, as a terminal shows them.

    Pages never split a character or an escape sequence.
    """
    if offset is None:
        data, data_offset = await _read_end(output, _MARGIN + limit)
        offset = data_offset + max(0, len(data) - limit)
    else:
        data, data_offset = await _read(output, max(0, offset - _MARGIN), limit + 2 * _MARGIN)
        offset = min(offset, data_offset + len(data))
    start = offset - data_offset
    first = cut_after(data, start)
    last = max(first, cut_after(data, min(start + limit, len(data))))
    has_more = last < len(data) or output.is_open
    if last == len(data) and output.is_open:
        last = max(first, cut_before(data, last))
    text = "\n".join(map(plain_text, data[first:last].split(b"\n")))
    return {
        "offset": data_offset + first,
        "previous_offset": max(0, offset - limit) if offset else None,
        "next_offset": data_offset + last if has_more else None,
        "untrusted_output": Page(text.translate(_CONTROLS)),
    }


async def _read(output: Output, offset: int, size: int) -> tuple[bytes, int]:
    """Return more than `size` bytes from `offset` if there are that many, and their offset."""
    data = b""
    end = 0
    async with aclosing(output.chunks()) as chunks:
        async for chunk in chunks:
            data += chunk.data[max(0, offset - end) :]
            end += len(chunk.data)
            if len(data) > size:
                break
            await checkpoint()
    return data, end - len(data)


async def _read_end(output: Output, size: int) -> tuple[bytes, int]:
    """Return the last `size` bytes and their offset."""
    data = b""
    end = 0
    # The size of a complete log is known, so only its end is read. A line has at least one byte.
    position = await output.tail_offset(size) if output.is_sized else 0
    async with aclosing(output.chunks(position)) as chunks:
        async for chunk in chunks:
            data = (data + chunk.data)[-size:]
            end += len(chunk.data)
            await checkpoint()
    return data, (await output.size() if position else end) - len(data)
