"""A TCP relay on loopback that behaves like a long network path with packet loss.

A relay cannot drop packets. It delays a lost segment, and everything after it, by the time that TCP
needs to send the segment again.
"""

import asyncio
import contextlib
import math
import random
import threading
from collections.abc import Iterator, Mapping
from functools import partial

LOOPBACK = "127.0.0.1"
DELAY_SECONDS = 0.1
LOSS = 0.01
RETRANSMIT_SECONDS = 2 * DELAY_SECONDS + 0.2
"""Linux waits for a round trip and at least 200 ms more."""
SEGMENT_BYTES = 1448


@contextlib.contextmanager
def slow_links(ports: Mapping[int, int]) -> Iterator[None]:
    """Relay connections from each port to the port that it maps to, in a thread."""
    rng, stopping = random.Random(1), threading.Event()

    async def serve() -> None:
        servers = [
            await asyncio.start_server(partial(_relay, rng, target), LOOPBACK, port)
            for port, target in ports.items()
        ]
        await asyncio.to_thread(stopping.wait)
        for server in servers:
            server.close()

    thread = threading.Thread(target=lambda: asyncio.run(serve()))
    thread.start()
    try:
        yield
    finally:
        stopping.set()
        thread.join()


async def _relay(
    rng: random.Random, port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
) -> None:
    with contextlib.closing(writer), contextlib.suppress(OSError, asyncio.CancelledError):
        await asyncio.sleep(2 * DELAY_SECONDS)  # the TCP handshake
        far_reader, far_writer = await asyncio.open_connection(LOOPBACK, port)
        with contextlib.closing(far_writer):
            await asyncio.gather(_delay(rng, reader, far_writer), _delay(rng, far_reader, writer))


async def _delay(
    rng: random.Random, source: asyncio.StreamReader, sink: asyncio.StreamWriter
) -> None:
    loop, arrives_at = asyncio.get_running_loop(), 0.0

    def deliver(data: bytes) -> None:
        if not sink.is_closing():
            sink.write(data)

    with contextlib.suppress(OSError):
        while data := await source.read(65536):
            is_lost = rng.random() > (1 - LOSS) ** math.ceil(len(data) / SEGMENT_BYTES)
            delay = DELAY_SECONDS + is_lost * RETRANSMIT_SECONDS
            arrives_at = max(arrives_at + 1e-6, loop.time() + delay)  # equal times have no order
            loop.call_at(arrives_at, deliver, data)
    await asyncio.sleep(max(arrives_at - loop.time(), DELAY_SECONDS) + 1e-3)
    sink.close()
