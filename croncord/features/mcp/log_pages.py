"""Pages of a run's logs, by byte offset."""

from contextlib import aclosing
from typing import Final

from croncord.clock.pacing import checkpoint
from croncord.features.mcp.results import Page
from croncord.operations import Json
from croncord.web.log_reader import Output

_CONTINUATION: Final = bytes(range(0x80, 0xC0))
_CONTINUATION_MAX: Final = 3
_CONTROLS: Final = {code: "\ufffd" for code in range(32) if chr(code) not in "\t\n\r"}
"""JSON needs six bytes for each, so a page of binary output would exceed the result limit."""


async def read_page(output: Output, offset: int | None, limit: int) -> Json:
    """Return `limit` bytes from `offset`, or the last ones. Pages never split a UTF-8 character."""
    data, end = b"", 0
    # The size of a complete log is known, so only its end is read. A line has at least one byte.
    is_sized = output.is_complete and output.stream is None and not output.truncated_bytes
    position = await output.tail_offset(limit) if offset is None and is_sized else 0
    async with aclosing(output.chunks(position)) as chunks:
        async for chunk in chunks:
            if offset is None:
                data = (data + chunk.data)[-limit:]
            else:
                data += chunk.data[max(0, offset - end) :]
            end += len(chunk.data)
            if len(data) > limit + _CONTINUATION_MAX:
                break
            await checkpoint()
    start = (await output.size() if position else end) - len(data)
    first = _character_start(data, 0) if start else 0
    last = _character_start(data, min(limit, len(data)))
    return {
        "offset": start + first,
        "previous_offset": max(0, start - limit) if start else None,
        "next_offset": start + last if last < len(data) or output.is_open else None,
        "untrusted_output": Page(data[first:last].decode(errors="replace").translate(_CONTROLS)),
    }


def _character_start(data: bytes, index: int) -> int:
    following = data[index : index + _CONTINUATION_MAX]
    return index + len(following) - len(following.lstrip(_CONTINUATION))
