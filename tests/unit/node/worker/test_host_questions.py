"""A member asks a worker about its host: `AskHost` and `HostAnswered` over a real connection."""

import asyncio

import pytest

from croncord.errors import Unreachable
from croncord.protocol.host_requests import REPLY_BYTES_MAX
from croncord.protocol.worker import AskHost, HostAnswered, Report, SecretChecked
from croncord.service.cluster.worker_sessions import PROBLEM_CHARACTERS_MAX
from tests.support.backend.member_and_worker import ME, Site
from tests.support.waiting import HANG_SECONDS, eventually


@pytest.fixture
async def site(tmp_path):
    it = Site(tmp_path)
    await it.open()
    yield it
    await it.close()


def ask(site, data=b"scan", *, name=ME, is_change=False, seconds=HANG_SECONDS):
    worker = site.desk.connection_of(name)
    return asyncio.create_task(worker.ask_host(data, is_change=is_change, seconds=seconds))


async def start_worker(site, ask_host):
    await site.give_key()
    await eventually(lambda: ME not in site.desk.reporting)
    site.ask_host = ask_host
    site.begin()
    await eventually(lambda: ME in site.desk.reporting)


class BareWorker:
    """A connection whose replies the test writes itself."""

    def __init__(self):
        self._questions = asyncio.Queue()

    async def connect(self, site, name=ME, **greeting):
        self.link = await site.connect(on_message=self._take, name=name, **greeting)
        await self.link.ask(Report(vitals=site.vitals(name=name)), int)
        return self

    def _take(self, message):
        if isinstance(message, AskHost):
            self._questions.put_nowait(message.number)

    async def next_number(self):
        return await asyncio.wait_for(self._questions.get(), HANG_SECONDS)

    async def send(self, reply):
        await self.link.ask(reply, type(None))


async def test_a_slow_change_does_not_delay_a_read_and_each_gets_its_own_reply(site):
    may_finish = asyncio.Event()

    async def answer(data, is_change):
        if is_change:
            await may_finish.wait()
        return data.upper()

    await start_worker(site, answer)
    change = ask(site, b"move", is_change=True)
    assert await ask(site, b"scan") == b"SCAN"
    assert not change.done()
    may_finish.set()
    assert await change == b"MOVE"


async def test_the_hosts_error_reaches_the_member(site):
    async def fail(_data, _is_change):
        raise Unreachable("the host did not finish within 8 s")

    await start_worker(site, fail)
    with pytest.raises(Unreachable, match="did not finish within 8 s"):
        await ask(site)


async def test_a_reply_after_the_timeout_is_not_taken_for_the_next_one(site):
    worker = await BareWorker().connect(site)
    with pytest.raises(Unreachable, match="did not respond"):
        await ask(site, seconds=0.01)
    asking = ask(site)
    late, number = await worker.next_number(), await worker.next_number()
    await worker.send(HostAnswered(number=late, data=b"late"))
    await worker.send(HostAnswered(number=number, data=b"first"))
    await worker.send(HostAnswered(number=number, data=b"again"))
    assert await asking == b"first"


async def test_a_disconnect_ends_every_open_question(site):
    worker = await BareWorker().connect(site)
    questions = [ask(site), ask(site, is_change=True)]
    for _ in questions:
        await worker.next_number()
    await worker.link.close()
    for asking in questions:
        with pytest.raises(Unreachable, match="disconnected"):
            await asking
    with pytest.raises(Unreachable, match="not connected"):
        site.desk.connection_of(ME)


async def test_a_worker_abandons_a_request_when_its_connection_ends(site):
    started, canceled = asyncio.Event(), asyncio.Event()

    async def hang(_data, _is_change):
        started.set()
        try:
            await asyncio.Event().wait()
        finally:
            canceled.set()

    await start_worker(site, hang)
    asking = ask(site, is_change=True)
    await eventually(started.is_set)
    await site.attachment.link.close()
    await eventually(canceled.is_set)
    with pytest.raises(Unreachable, match="disconnected"):
        await asking


async def test_a_reply_of_another_kind_is_an_error(site):
    worker = await BareWorker().connect(site)
    asking = ask(site)
    await worker.send(SecretChecked(number=await worker.next_number(), problem=None))
    with pytest.raises(Unreachable):
        await asking


async def test_a_worker_cannot_reply_for_another(site):
    await site.put_node("w2", "worker", "", disk="d2")
    worker, other = (
        await BareWorker().connect(site),
        await BareWorker().connect(site, "w2", disk="d2"),
    )
    asking = ask(site)
    number = await worker.next_number()
    await other.send(HostAnswered(number=number, data=b"other"))
    await worker.send(HostAnswered(number=number, data=b"own"))
    assert await asking == b"own"


async def test_replies_and_errors_are_limited_in_size(site):
    worker = await BareWorker().connect(site)

    async def answered_with(**fields):
        asking = ask(site)
        await worker.send(HostAnswered(number=await worker.next_number(), **fields))
        return await asking

    with pytest.raises(Unreachable, match="too large"):
        await answered_with(data=bytes(REPLY_BYTES_MAX + 1))
    with pytest.raises(Unreachable) as raised:
        await answered_with(error="x" * 100_000)
    assert raised.value.message == "x" * PROBLEM_CHARACTERS_MAX
    assert len(await answered_with(data=bytes(REPLY_BYTES_MAX))) == REPLY_BYTES_MAX
