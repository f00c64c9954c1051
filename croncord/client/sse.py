"""An incremental parser for server-sent events (WHATWG HTML, section 9.2)."""

from collections.abc import AsyncGenerator, AsyncIterable
from typing import NamedTuple


class Event(NamedTuple):
    """A server-sent event. `id` is empty if it has none."""

    kind: str
    data: str
    id: str


async def read_events(pieces: AsyncIterable[bytes]) -> AsyncGenerator[Event, None]:
    """Yield complete events. An incomplete event at the end is dropped."""
    buffer = bytearray()
    async for piece in pieces:
        searched = max(0, len(buffer) - 1)
        buffer += piece
        while (end := buffer.find(b"\n\n", searched)) >= 0:
            event = _event(bytes(buffer[:end]))
            del buffer[: end + 2]
            searched = 0
            if event is not None:
                yield event


def _event(block: bytes) -> Event | None:
    """Parse an event; None for a keep-alive comment."""
    kind = "message"
    event_id = ""
    data: list[str] = []
    for line in block.decode("utf-8", errors="replace").split("\n"):
        name, _, value = line.partition(":")
        value = value.removeprefix(" ")
        if name == "data":
            data.append(value)
        elif name == "event":
            kind = value
        elif name == "id":
            event_id = value
    return Event(kind, "\n".join(data), event_id) if data else None
