"""A worker holds back the start of a log, so that a small one takes one request."""

import pytest
from msgspec.structs import replace

from croncord.domain.runs.lifecycle import Trigger
from croncord.errors import StoreError
from croncord.node.worker import remote_logs
from croncord.node.worker.member_link import MemberLink
from croncord.node.worker.remote_logs import HOLD_BYTES, RemoteLogs
from croncord.protocol.log_frames import END, STDOUT, encode_frame
from croncord.protocol.ports import LogKey
from tests.support.backend.member_and_worker import Site
from tests.support.backend.scripted_runner import Play
from tests.support.waiting import eventually

LINE, LAST = encode_frame(STDOUT, b"a\n", 0), encode_frame(END, b"{}", 1)


def set_trigger(state, key, trigger):
    state.put_run(replace(state.open_runs[key.run_id], trigger=trigger))


@pytest.fixture
async def site(tmp_path, monkeypatch):
    it = Site(tmp_path)
    await it.open()
    it.log = LogKey(await it.run(Play()), 1)
    set_trigger(it.replica.state, it.log, Trigger.SCHEDULE)
    it.begin()
    it.tasks[0].cancel()  # the agent: these tests write the log themselves
    await eventually(lambda: it.attachment.link and it.attachment.state.nodes and not it.secret)
    it.outputs, it.asked, ask = RemoteLogs(it.attachment), [], MemberLink.ask

    async def noted(link, question, *args, **options):
        if hasattr(question, "key"):
            it.asked.append(type(question).__name__.removesuffix("Output"))
        return await ask(link, question, *args, **options)

    monkeypatch.setattr(MemberLink, "ask", noted)
    monkeypatch.setattr(remote_logs, "HOLD_SECONDS", 3600)
    yield it
    await it.outputs.stop()
    await it.close()


async def write(site, *frames):
    at = await site.outputs.open(site.log, started_at=site.clock.now())
    for frame in frames:
        at = await site.outputs.append(site.log, at, frame)
    return at


async def closed_text(site):
    info = await site.outputs.close(site.log)
    assert info.complete
    assert info == site.logs.status(site.log).info
    return b"".join([chunk.data async for chunk in site.logs.read(site.log)])


async def test_a_small_log_takes_one_request(site):
    await write(site, LINE, LAST)
    assert await closed_text(site) == b"a\n"
    assert site.asked == ["Store"]


async def test_the_log_of_a_manual_run_is_not_held(site):
    set_trigger(site.attachment.state, site.log, Trigger.MANUAL)
    await write(site, LINE)
    assert site.asked == ["Open", "Append"]


async def test_a_small_log_goes_to_the_connected_replica_after_a_failover(site):
    state = site.attachment.state
    state.put_run(replace(state.open_runs[site.log.run_id], replicas=("n0", "n1")))
    site.attachment.members["n0"] = "http://127.0.0.1:1"
    await write(site, LINE, LAST)
    assert await closed_text(site) == b"a\n"
    assert site.asked == ["Store"]


async def test_a_large_log_is_not_held(site):
    await write(site, LINE, encode_frame(STDOUT, b"b" * HOLD_BYTES, 0), LAST)
    assert site.asked == ["Open", "Append", "Append", "Append"]
    assert await closed_text(site) == b"a\n" + b"b" * HOLD_BYTES


async def test_held_bytes_arrive_while_the_script_is_silent(site, monkeypatch):
    monkeypatch.setattr(remote_logs, "HOLD_SECONDS", 0.001)
    at = await write(site, LINE)
    await eventually(lambda: site.asked == ["Open", "Append"])
    await site.outputs.append(site.log, at, LINE + LAST)
    assert await closed_text(site) == b"a\na\n"


async def test_an_earlier_attempt_continues_after_what_the_member_has(site):
    await site.logs.open(site.log, started_at=site.clock.now())
    await site.logs.append(site.log, 0, LINE)
    site.attachment.earlier_attempts = frozenset({site.log})
    assert await write(site) == len(LINE)


@pytest.mark.parametrize("step", ["open", "append", "close"])
async def test_a_request_that_fails_partway_loses_and_repeats_nothing(site, monkeypatch, step):
    real = getattr(site.logs, step)

    async def failing(*args, **options):
        monkeypatch.setattr(site.logs, step, real)
        await real(*args, **options)
        raise StoreError("the disk is full")

    monkeypatch.setattr(site.logs, step, failing)
    await write(site, LINE, LAST)
    assert await closed_text(site) == b"a\n"
    assert site.asked == ["Store", "Open", "Append", "Close"]
