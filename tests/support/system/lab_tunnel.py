"""A loopback port that leads to a real host, for a browser outside the hosts' network."""

import socket
import subprocess
import sys
from contextlib import contextmanager

from tests.support.system.ssh_hosts import HTTP_PORT

RELAY = """
import asyncio, contextlib, socket, sys

async def copy(reader, writer):
    with contextlib.closing(writer), contextlib.suppress(ConnectionError):
        while data := await reader.read(65536):
            writer.write(data)
            await writer.drain()

async def relay(reader, writer):
    far_reader, far_writer = await asyncio.open_connection(*sys.argv[1:])
    await asyncio.gather(copy(reader, far_writer), copy(far_reader, writer))

async def serve():
    await asyncio.start_server(relay, sock=socket.socket(fileno=1))
    await asyncio.to_thread(sys.stdin.read)

asyncio.run(serve())
"""


@contextmanager
def tunnel(lab, host):
    """Yield the URL of a host's web UI. A listening socket stays in the network of its creator."""
    relay = [lab.program, "exec", sys.executable, "-c", RELAY, host.address, str(HTTP_PORT)]
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        subprocess.Popen(relay, stdin=subprocess.PIPE, stdout=listener),
    ):
        yield f"https://127.0.0.1:{listener.getsockname()[1]}"
