"""Small read buffers for HTTP connections.

With the defaults of asyncio and aiohttp, a connection buffers up to 0.75 MiB of a body that no
handler has asked for, and twice as much with TLS.
"""

import asyncio
from asyncio import sslproto
from typing import Final, cast

READ_BYTES: Final = 32 * 1024


def shrink_tls_buffers() -> None:
    """Lower the buffer size of all TLS connections in the process: asyncio has no option for one."""
    sslproto.SSLProtocol.max_size = READ_BYTES


class SmallReads(asyncio.BufferedProtocol):
    """Passes a connection's data to another protocol, at most `READ_BYTES` at a time."""

    def __init__(self, protocol: asyncio.Protocol, buffer: memoryview) -> None:
        """`buffer` can be shared by the connections of one event loop."""
        self._protocol = protocol
        self._buffer = buffer

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        if limit_encrypted_data := getattr(transport, "set_read_buffer_limits", None):
            limit_encrypted_data(READ_BYTES)
            cast("asyncio.Transport", transport).set_write_buffer_limits(READ_BYTES)
        self._protocol.connection_made(transport)

    def get_buffer(self, _sizehint: int) -> memoryview:
        return self._buffer

    def buffer_updated(self, nbytes: int) -> None:
        self._protocol.data_received(bytes(self._buffer[:nbytes]))

    def eof_received(self) -> bool | None:
        return self._protocol.eof_received()

    def connection_lost(self, exc: Exception | None) -> None:
        self._protocol.connection_lost(exc)

    def pause_writing(self) -> None:
        self._protocol.pause_writing()

    def resume_writing(self) -> None:
        self._protocol.resume_writing()
