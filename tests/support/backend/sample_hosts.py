"""Sample crontabs for both nodes of the fixture `node`, with the loop that moves their entries."""

import asyncio
from datetime import UTC, datetime

import msgspec

from croncord.errors import Unreachable
from croncord.features.discovery import cli_moves
from croncord.features.discovery.host.machine import Machine
from croncord.features.discovery.host.requests import move, scan
from croncord.features.discovery.hosts import Hosts
from croncord.features.discovery.messages import Move, Scan
from croncord.features.discovery.tasks import NodeHandover
from croncord.state.adoptions.table import ADOPTIONS
from tests.support.backend.autonomous_node import confirm_delegations

FILE = "/etc/cron.d/app"


class SampleHosts:
    """The hosts take one step whenever the CLI asks for the progress."""

    def __init__(self, node, root, monkeypatch):
        self._node, self._root = node, root
        self.unreachable = set()
        self.before_poll = lambda: None
        hosts = node.backend.services.get(Hosts)
        monkeypatch.setattr(hosts, "nearby", lambda: {"n1", "n2"})
        monkeypatch.setattr(hosts, "_ask_nearby", self._answer)
        progress = cli_moves._progress

        async def poll(client, request):
            self.before_poll()
            await asyncio.wrap_future(node.start(self._step()))
            return await progress(client, request)

        monkeypatch.setattr(cli_moves, "_progress", poll)
        monkeypatch.setattr(cli_moves, "_POLL_SECONDS", 0)

    def root(self, name):
        return self._root / name

    def path(self, name, file=FILE):
        return self.root(name) / file.lstrip("/")

    def write(self, name, text, file=FILE):
        self.path(name, file).parent.mkdir(parents=True, exist_ok=True)
        self.path(name, file).write_text(text)

    def read(self, name):
        return self.path(name).read_text()

    async def _answer(self, name, data, *, is_change):
        if name in self.unreachable:
            raise Unreachable("the connection was lost")
        request = msgspec.msgpack.decode(data, type=Scan | Move)
        now = datetime.now(UTC).replace(second=20)
        machine = Machine(name, root=self.root(name), now=lambda: now)
        return msgspec.msgpack.encode((move if is_change else scan)(machine, request))

    async def _step(self):
        moving = [it for it in ADOPTIONS.of(self._node.state).values() if it.is_moving]
        for name in {it.node for it in moving}:
            await confirm_delegations(self._node.backend, name)
            await NodeHandover(self._node.backend.services, name).step([it.key for it in moving])
