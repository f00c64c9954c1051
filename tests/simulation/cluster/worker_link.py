"""The real session between a worker and a member, over the simulated network."""

import asyncio
import itertools
from contextlib import suppress

import msgspec

from croncord.errors import CronCordError, Unreachable
from croncord.node.worker.connection import Attachment
from croncord.node.worker.member_link import MemberLink
from croncord.protocol.worker import CODE_BYTES, Answer, MessageSigner, NumberedRequest, failure_of
from croncord.service.cluster.worker_access import Peer
from croncord.service.cluster.worker_sessions import AccessEnded, ConnectedWorker

SECRET = b"the cluster secret"
RETRANSMIT_SECONDS = 20.0
_decode_request = msgspec.msgpack.Decoder(NumberedRequest).decode


class Pipe:
    """One direction of a TCP connection. Data waits for the end of a short partition."""

    def __init__(self, world, sender, to):
        self._network, self._ends = world.network, (sender, to)
        self._world = world
        self._sent = asyncio.Queue()
        self._buffer = b""

    def write(self, data):
        self._sent.put_nowait((self._world.time + self._network.delay(), data))

    async def drain(self):
        """The buffer has no limit."""

    def close(self):
        self.write(b"")

    async def receive(self):
        async with asyncio.timeout(RETRANSMIT_SECONDS):
            arrival, data = await self._sent.get()
            await asyncio.sleep(arrival - self._world.time)
            while not self._network.passes(*self._ends):
                await asyncio.sleep(0.5)
        if not data:
            raise EOFError
        return data

    async def read(self, count):
        data = self._buffer or await self.receive()
        self._buffer = data[count:]
        return data[:count]


def _signer(side):
    return MessageSigner(SECRET, worker_nonce="w", member_nonce="m", of=side)


class SimulatedAttachment(Attachment):
    """Claims the worker's key, or the cluster secret until it has one. No request is signed."""

    def __init__(self, world, address, **options):
        super().__init__(**options)
        self._world, self._address = world, address

    async def _connect(self, url, greeting, on_message):
        world, member = self._world, self._world.nodes[url.removeprefix("http://")]
        directions = list(itertools.permutations((self._address, member.name)))
        await asyncio.sleep(world.network.delay())
        if not (member.is_up and all(world.network.passes(*it) for it in directions)):
            raise Unreachable(f"{url} is not responding")
        credentials = self._credentials
        claim = credentials.claim(greeting)
        if claim is not None:
            await member.sessions.keys.authenticate(claim, lambda _: None, self._address)
        peer = Peer(credentials.secret, claim.key if claim else "", self._address)
        up, down = (Pipe(world, *it) for it in directions)
        member._spawn(member.life, "session", _Session(up, down).serve(member.sessions, peer))
        signers = {"incoming": _signer("member"), "outgoing": _signer("worker")}
        link = MemberLink(url, down, up, on_message=on_message, **signers)
        try:
            await link.ask(credentials.add_to(greeting), type(None))
        except CronCordError:
            await link.close()
            raise
        return link


class _Session:
    """The member's end, without HTTP."""

    def __init__(self, up, down):
        self._up, self._down = up, down
        self._signer = _signer("member")

    async def _send(self, message):
        self._down.write(self._signer.wrap(msgspec.msgpack.encode(message)))

    async def _receive(self):
        chunk = (await self._up.receive()).partition(b"\r\n")[2]
        return _decode_request(chunk[4 + CODE_BYTES : -2])

    async def serve(self, sessions, peer):
        try:
            asked = await self._receive()
            worker = ConnectedWorker(sessions, asked.question, self._send, peer)
            await worker.admit()
        except CronCordError as error:
            await self._send(Answer(number=asked.number, failure=failure_of(error)))
        except (EOFError, TimeoutError):
            pass
        else:
            await self._send(Answer(number=asked.number))
            await self._answer_all(worker)
            worker.leave()
        self._down.close()

    async def _answer_all(self, worker):
        async with asyncio.TaskGroup() as tasks:
            orders = tasks.create_task(worker.run())
            with suppress(EOFError, TimeoutError):
                while not orders.done():
                    asked = await self._receive()
                    tasks.create_task(self._answer(worker, asked))
            orders.cancel()

    async def _answer(self, worker, asked):
        with suppress(AccessEnded):
            await self._send(await worker.answer(asked))
