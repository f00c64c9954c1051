"""The ProxyCommand of ssh: connects standard input and output to a host through an HTTP proxy.

It runs as a script, so it imports only the standard library. Its argument is a JSON file with the
arguments of `relay`. Its errors use the words of curl, which `git_errors` recognizes.
"""

import asyncio
import json
import sys
from pathlib import Path


async def relay(*, host: str, port: int, uses_tls: bool, request: str) -> str:
    """Relay until the server closes the connection. Return an error message, or an empty string."""
    try:
        reader, writer = await asyncio.open_connection(host, port, ssl=uses_tls)
        writer.write(request.encode())
        response = await reader.readuntil(b"\r\n\r\n")
    except (OSError, EOFError, asyncio.LimitOverrunError) as error:
        return f"Failed to connect to the proxy: {error}"
    status = response.partition(b" ")[2][:3].decode(errors="replace")
    if not status.startswith("2"):
        return f"CONNECT tunnel failed, response {status}"

    class Upload(asyncio.Protocol):
        def data_received(self, data: bytes) -> None:
            writer.write(data)

        def eof_received(self) -> None:
            writer.close()

    await asyncio.get_running_loop().connect_read_pipe(Upload, sys.stdin)
    while data := await reader.read(2**16):
        sys.stdout.buffer.write(data)
        sys.stdout.buffer.flush()
    return ""


if __name__ == "__main__":
    sys.exit(asyncio.run(relay(**json.loads(Path(sys.argv[1]).read_bytes()))) or 0)
