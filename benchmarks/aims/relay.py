"""Passes connections on to the same port of 127.0.0.1, and counts their bytes."""

import asyncio

LOOPBACK = "127.0.0.1"


class Relay:
    """Counts what it passes on."""

    def __init__(self) -> None:
        self.there = self.back = 0

    async def take(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Pass one connection on until either side ends it."""
        _, port = writer.get_extra_info("sockname")
        own, _ = writer.get_extra_info("peername")
        try:
            member, to_member = await asyncio.open_connection(LOOPBACK, port, local_addr=(own, 0))
        except OSError:
            writer.close()
            return

        async def pass_on(
            source: asyncio.StreamReader, sink: asyncio.StreamWriter, *, is_there: bool
        ) -> None:
            while data := await source.read(65536):
                self.there += len(data) * is_there
                self.back += len(data) * (not is_there)
                sink.write(data)
                await sink.drain()

        ways = [
            asyncio.create_task(pass_on(reader, to_member, is_there=True)),
            asyncio.create_task(pass_on(member, writer, is_there=False)),
        ]
        await asyncio.wait(ways, return_when=asyncio.FIRST_COMPLETED)
        for way in ways:
            way.cancel()
        await asyncio.gather(*ways, return_exceptions=True)
        writer.close()
        to_member.close()
