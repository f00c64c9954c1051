"""TCP between simulated processes, so that the product's own HTTP server and clients can run."""

import asyncio
from collections import deque

from tests.simulation.cluster.loop import LIFE, Life, LifeState

_RETRANSMIT_SECONDS = 0.5
_CONNECT_SECONDS = 5.0
_END = b""


def _host_of(life: Life | None) -> str:
    """Users have no `Life`, and no partition separates them from a member."""
    return life.name.partition("/")[0] if life else "user"


class Tcp:
    def __init__(self, network) -> None:
        self.network = network
        self._servers = {}
        self.sockets: dict[Socket, None] = {}
        self.on_data = lambda _host, _data: None
        """Called with all that a host receives."""
        asyncio.get_running_loop().tcp = self

    def listen(self, life: Life, protocol_factory) -> None:
        self._servers[_host_of(life)] = life, protocol_factory

    async def connect(self, protocol_factory, host: str):
        own = LIFE.get()
        ends = _host_of(own), host
        await asyncio.sleep(self.network.delay())
        if not (self.network.passes(*ends) and self.network.passes(*reversed(ends))):
            await asyncio.sleep(_CONNECT_SECONDS)
            raise TimeoutError
        life, accept = self._servers.get(host, (None, None))
        if life is None or life.state is LifeState.OVER:
            raise ConnectionRefusedError
        client, server = Socket(self, own), Socket(self, life)
        client.peer, server.peer = server, client
        client.accept(protocol_factory)
        server.call(0, server.accept, accept)
        return client, client.protocol

    def close_all(self, life: Life) -> None:
        """Do what the kernel does when a process ends. After a power cut, nothing does."""
        for socket in [it for it in self.sockets if it.life is life]:
            socket.close()


class Socket(asyncio.Transport):
    """One end of a connection. Data waits for the end of a partition."""

    def __init__(self, tcp: Tcp, life: Life | None) -> None:
        super().__init__({"peername": ("127.0.0.1", 1), "sockname": ("127.0.0.1", 2)})
        self._tcp, self.life, self.host = tcp, life, _host_of(life)
        self._loop = asyncio.get_running_loop()
        self._unsent: deque[bytes] = deque()
        self._is_closed = False
        tcp.sockets[self] = None

    def accept(self, protocol_factory) -> None:
        self.protocol = protocol_factory()
        self.protocol.connection_made(self)

    def call(self, seconds: float, deed, *arguments) -> None:
        (self.life or self._loop).call_later(seconds, deed, *arguments)

    def write(self, data) -> None:
        if data and not self._is_closed:
            self._send(bytes(data))

    def close(self) -> None:
        if not self._is_closed:
            self._is_closed = True
            del self._tcp.sockets[self]
            self._send(_END)
            self.call(0, lambda: self.protocol.connection_lost(None))

    abort = close

    def is_closing(self) -> bool:
        return self._is_closed

    def pause_reading(self) -> None:
        """The buffers have no limit."""

    resume_reading = pause_reading

    def _send(self, data: bytes) -> None:
        self._unsent.append(data)
        if len(self._unsent) == 1:
            self.peer.call(self._tcp.network.delay(), self._arrive)

    def _arrive(self) -> None:
        peer = self.peer
        if not self._tcp.network.passes(self.host, peer.host):
            if not (self._is_closed or peer.is_closing()):
                peer.call(_RETRANSMIT_SECONDS, self._arrive)
            return
        while self._unsent and not peer.is_closing():
            data = self._unsent.popleft()
            if data == _END:
                peer.close()
            else:
                self._tcp.on_data(peer.host, data)
                peer.protocol.data_received(data)
