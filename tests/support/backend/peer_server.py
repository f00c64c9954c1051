"""A node as other nodes see it: an output store behind the routes for peers, on loopback."""

import socket
from contextlib import AsyncExitStack, asynccontextmanager

from aiohttp import web

from croncord.clock import SystemClock
from croncord.clock.cluster import ClusterClock
from croncord.errors import CronCordError, NoLeader
from croncord.logs.log_store import LogStore
from croncord.logs.replication.replicator import Replicator
from croncord.net.peer_auth import PeerVerifier
from croncord.node.peers.client import HttpPeers
from croncord.protocol.node_table import MemberReport, TableChanges, pack, unpack
from croncord.protocol.peer_status import PeerStatus
from croncord.web.bodies.middleware import budget_bodies
from croncord.web.peer_routes import peer_routes
from croncord.web.tls_listener import TlsListener

SECRET = b"a secret of the whole cluster"


def free_port():
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return probe.getsockname()[1]


@web.middleware
async def _errors(request, handler):
    try:
        return await handler(request)
    except CronCordError as error:
        return web.json_response({"detail": error.message}, status=error.status)


def _nobody_leads(_report):
    raise NoLeader("n does not lead")


NO_CHANGES = TableChanges(reports=[], ages_ms={}, cursor=(1, 0), has_more=False, unknown=[])


async def send_report(peers, url, vitals):
    """Send a member's status report, and return the changes of the node table."""
    report = MemberReport(vitals=vitals, unchanged={}, cursor=(0, 0))
    return unpack(await peers.sync_table(url, pack(report)), TableChanges)


async def _nobody_takes_over():
    raise NoLeader("this node does not lead")


class PeerServer:
    """Serves an output store to other nodes."""

    def __init__(
        self,
        logs,
        *,
        port=0,
        secret=SECRET,
        sync_table=_nobody_leads,
        handler_cancellation=True,
        tls=None,
        status=PeerStatus,
        workers=None,
    ):
        self.port = port or free_port()
        self._tls = tls
        self.url = f"http{'s' if tls else ''}://127.0.0.1:{self.port}"
        self.asked = []
        self.busy = 0
        verifier = PeerVerifier(secret, self.url) if secret else None
        routes = peer_routes(
            verifier=verifier,
            clock=ClusterClock(SystemClock()),
            logs=logs,
            sync_table=sync_table,
            hand_over=_nobody_takes_over,
            wants_certificate=tls is not None and tls.required,
            status=status,
            workers=workers,
        )
        app = web.Application(middlewares=[budget_bodies(), _errors, self._note])
        app.add_routes(routes)
        # Handlers that stream are cancelled at once when it is stopped.
        self._runner = web.AppRunner(
            app, shutdown_timeout=0.01, handler_cancellation=handler_cancellation
        )

    @web.middleware
    async def _note(self, request, handler):
        self.asked.append((request.method, request.raw_path))
        self.busy += 1
        try:
            return await handler(request)
        finally:
            self.busy -= 1

    async def start(self):
        await self._runner.setup()
        if self._tls is None:
            await web.TCPSite(self._runner, "127.0.0.1", self.port).start()
        else:
            self._api = TlsListener(self._runner.server, self._tls)
            await self._api.open("127.0.0.1", self.port)
        return self

    async def stop(self):
        if self._tls is not None:
            await self._api.close()
        await self._runner.cleanup()


class Member:
    """A node of a little cluster: store, server, and what copies from the others."""

    def __init__(self, name, root, addresses):
        self.name = name
        self._root = root / name
        self._addresses = addresses
        addresses[name] = f"http://127.0.0.1:{free_port()}"

    async def start(self):
        address_of = self._addresses.get
        self.peers = HttpPeers(SECRET, clock=SystemClock())
        self.store = await LogStore.start(
            self._root, node=self.name, peers=self.peers, address_of=address_of
        )
        port = int(self._addresses[self.name].rsplit(":", 1)[1])
        self.server = await PeerServer(self.store, port=port).start()
        self.replicator = Replicator(
            self.store.local,
            self.peers,
            node=self.name,
            address_of=address_of,
            pause_seconds=0.01,
        )
        return self

    async def stop(self):
        await self.server.stop()
        await self.replicator.stop()
        await self.store.stop()
        await self.peers.stop()

    async def restart(self):
        await self.stop()
        return await self.start()


@asynccontextmanager
async def members(root, count=2):
    """Give so many nodes, n1 the first, that know each other's addresses."""
    addresses = {}
    async with AsyncExitStack() as stack:
        found = [Member(f"n{n}", root, addresses) for n in range(1, count + 1)]
        for member in found:
            await member.start()
            stack.push_async_callback(member.stop)
        yield found
