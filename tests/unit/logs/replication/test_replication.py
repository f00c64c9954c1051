"""Outputs reach other nodes while they are written, over real HTTP, and nodes come and go."""

import asyncio
import random

import msgspec
import pytest

from croncord.domain.runs.record import LogInfo
from croncord.errors import NotFound, StoreError, Unreachable
from croncord.logs.output.keys import day_of, pack
from croncord.logs.replication import copying
from tests.support.backend.peer_server import members
from tests.support.log_samples import NOMINAL, a_key, end, framed, numbered, out, sizes, text, write
from tests.support.waiting import eventually

pytestmark = pytest.mark.heavy

KEY = a_key()


def held(member):
    status = member.store.status(KEY)
    return 0 if status is None else status.size


async def test_a_copy_grows_with_the_output_and_is_closed_with_it(tmp_path):
    async with members(tmp_path) as (n1, n2):
        at = await n1.store.open(KEY, started_at=NOMINAL)
        n2.replicator.want(KEY, ["n1", "n2"], None)
        for n in range(5):
            at = await n1.store.append(KEY, at, out(f"line {n}\n", n))
            await eventually(lambda: held(n2) == at)  # noqa: B023 - called in this round only
        await n1.store.append(KEY, at, end())
        info = await n1.store.close(KEY)
        await eventually(lambda: KEY not in n2.replicator.wanted)
        assert n2.store.status(KEY).info == info
        assert n2.store.status(KEY).complete
        assert await framed(n2.store, KEY) == await framed(n1.store, KEY)


async def test_a_copy_can_be_followed_like_the_original(tmp_path):
    async with members(tmp_path) as (n1, n2):
        at = await n1.store.open(KEY, started_at=NOMINAL)
        n2.replicator.want(KEY, ["n1", "n2"], None)
        at = await n1.store.append(KEY, at, out("first\n"))
        await eventually(lambda: held(n2) == at)
        reader = n2.store.read(KEY, holders=["n1", "n2"], follow=True)
        assert (await anext(reader)).data == b"first\n"
        at = await n1.store.append(KEY, at, out("second\n"))
        assert (await anext(reader)).data == b"second\n"
        await n1.store.close(KEY)
        assert [chunk async for chunk in reader] == []


@pytest.mark.full
async def test_both_nodes_restart_at_random_and_the_copy_is_equal_in_the_end(tmp_path):
    chance = random.Random(7)
    data = numbered(15000) + end()
    async with members(tmp_path) as (n1, n2):
        await n1.store.open(KEY, started_at=NOMINAL)
        n2.replicator.want(KEY, ["n1", "n2"], None)
        for start, stop in sizes(len(data), len(data) // 12):
            await n1.store.append(KEY, start, data[start:stop])
            if chance.random() < 0.5:  # otherwise the copy is still behind
                await eventually(lambda: held(n2) == held(n1))
            restarted = chance.choice([None, n1, n2])
            if restarted is n2:
                await eventually(lambda: held(n2) > 0)  # a busy machine may not have begun
            if restarted is not None:
                await restarted.restart()
            if restarted is n1:
                at = await n1.store.open(KEY, started_at=NOMINAL)
                await n1.store.append(KEY, at, data[at:stop])
            if restarted is n2:
                assert data.startswith(await framed(n2.store, KEY))
                n2.replicator.want(KEY, ["n1", "n2"], None)
        info = await n1.store.close(KEY)
        await eventually(lambda: KEY not in n2.replicator.wanted)
        assert await framed(n2.store, KEY) == data
        assert n2.store.status(KEY).info == info


async def test_when_the_writer_dies_the_prefix_stays_readable_and_its_followers_get_an_error(
    tmp_path,
):
    async with members(tmp_path, 3) as (n1, n2, n3):
        at = await n1.store.open(KEY, started_at=NOMINAL)
        n2.replicator.want(KEY, ["n1", "n2"], None)
        at = await n1.store.append(KEY, at, out("before\n"))
        await eventually(lambda: held(n2) == at)
        await n1.server.stop()
        assert await text(n2.store, KEY, holders=["n1", "n2"]) == b"before\n"
        assert await text(n3.store, KEY, holders=["n1", "n2"]) == b"before\n"
        follower = asyncio.create_task(text(n2.store, KEY, holders=["n1", "n2"], follow=True))
        remote = asyncio.create_task(text(n3.store, KEY, holders=["n1", "n2"], follow=True))
        await asyncio.sleep(0)
        # The run is lost: nothing was agreed about its output.
        n2.replicator.want(KEY, ["n1", "n2"], LogInfo())
        assert await follower == b"before\n"
        with pytest.raises(Unreachable):
            await remote
        status = n2.store.status(KEY)
        assert (status.size, status.complete) == (at, False)
        assert n2.replicator.wanted == frozenset()


async def test_a_lost_run_that_turns_out_to_have_finished_is_completed(tmp_path):
    async with members(tmp_path) as (n1, n2):
        at = await n1.store.open(KEY, started_at=NOMINAL)
        n2.replicator.want(KEY, ["n1", "n2"], None)
        at = await n1.store.append(KEY, at, out("before\n"))
        await eventually(lambda: held(n2) == at)
        await n1.server.stop()
        n2.replicator.want(KEY, ["n1", "n2"], LogInfo())
        await eventually(lambda: n2.replicator.wanted == frozenset())
        await n1.restart()
        await n1.store.open(KEY, started_at=NOMINAL)
        await n1.store.append(KEY, at, out("after\n") + end())
        info = await n1.store.close(KEY)
        n2.replicator.want(KEY, ["n1", "n2"], info)
        await eventually(lambda: n2.replicator.wanted == frozenset())
        assert n2.store.status(KEY).info == info


async def test_a_finished_output_is_taken_from_any_node_that_has_it(tmp_path):
    async with members(tmp_path, 3) as (n1, n2, n3):
        info = await write(n1.store, KEY, numbered(8000), end())
        n2.replicator.want(KEY, ["n1", "n2", "n3"], info)
        await eventually(lambda: KEY not in n2.replicator.wanted)
        await n1.server.stop()
        n3.replicator.want(KEY, ["n1", "n2", "n3"], info)
        await eventually(lambda: KEY not in n3.replicator.wanted)
        assert n3.store.status(KEY).info == info
        assert await framed(n3.store, KEY) == numbered(8000) + end()


async def test_an_existing_copy_is_not_requested_again(tmp_path):
    async with members(tmp_path) as (n1, n2):
        info = await write(n1.store, KEY, numbered(10), end())
        n2.replicator.want(KEY, ["n1", "n2"], info)
        await eventually(lambda: KEY not in n2.replicator.wanted)
        asked = len(n1.server.asked)
        n2.replicator.want(KEY, ["n1", "n2"], info)
        n1.replicator.want(KEY, ["n1", "n2"], info)
        await eventually(lambda: not (n1.replicator.wanted | n2.replicator.wanted))
        assert len(n1.server.asked) == asked


async def test_a_copy_that_went_another_way_is_replaced_once_the_right_one_is_found(tmp_path):
    async with members(tmp_path) as (n1, n2):
        info = await write(n1.store, KEY, out("right\n"), end())
        await write(n2.store, KEY, out("wrong\n"), out("and longer\n"), end())
        elsewhere = msgspec.structs.replace(info, sha256="0" * 64)
        n2.replicator.want(KEY, ["n1", "n2"], elsewhere)
        await eventually(lambda: n1.server.asked)
        assert (await text(n2.store, KEY)).startswith(b"wrong")
        n2.replicator.want(KEY, ["n1", "n2"], info)
        await eventually(lambda: KEY not in n2.replicator.wanted)
        assert await text(n2.store, KEY) == b"right\n"


async def test_what_is_dropped_stays_and_can_be_wanted_again(tmp_path):
    async with members(tmp_path) as (n1, n2):
        at = await n1.store.open(KEY, started_at=NOMINAL)
        n2.replicator.want(KEY, ["n1", "n2"], None)
        at = await n1.store.append(KEY, at, out("one\n"))
        await eventually(lambda: held(n2) == at)
        n2.replicator.drop(KEY)
        n2.replicator.want(KEY, ["n1", "n2"], None)
        at = await n1.store.append(KEY, at, out("two\n"))
        await eventually(lambda: held(n2) == at)
        n2.replicator.drop(KEY)
        at = await n1.store.append(KEY, at, out("three\n"))
        await n2.replicator.stop()
        assert await framed(n2.store, KEY) == out("one\n") + out("two\n")


async def test_the_node_that_writes_does_not_copy_from_others(tmp_path):
    async with members(tmp_path) as (n1, n2):
        await write(n1.store, KEY, out("mine\n"), close=False)
        n1.replicator.want(KEY, ["n1", "n2"], None)
        assert n1.replicator.wanted == frozenset()
        assert n2.server.asked == []


@pytest.mark.full
async def test_many_outputs_at_once_all_arrive(tmp_path):
    keys = [a_key(f"job {n}") for n in range(60)]
    async with members(tmp_path) as (n1, n2):
        infos = []
        for key in keys:
            await n1.store.open(key, started_at=NOMINAL)
            n2.replicator.want(key, ["n1", "n2"], None)
        for key in keys:
            await n1.store.append(key, 0, numbered(50) + end())
        for key in keys:
            infos.append(await n1.store.close(key))
            n2.replicator.want(key, ["n1", "n2"], infos[-1])
        await eventually(lambda: not n2.replicator.wanted)
        assert [n2.store.status(key).info for key in keys] == infos


@pytest.mark.full
async def test_any_node_reads_what_another_holds(tmp_path):
    async with members(tmp_path, 3) as (n1, _, n3):
        await write(n1.store, KEY, numbered(6000), end())
        whole = await text(n1.store, KEY)
        assert await text(n3.store, KEY, holders=["n2", "n1"]) == whole
        offset = await n3.store.tail_offset(KEY, 5, holders=["n2", "n1"])
        assert await text(n3.store, KEY, holders=["n1"], offset=offset) == whole[-5 * 46 :]
        assert await text(n3.store, KEY, holders=["n1"], offset=offset, stream="stderr") == b""
        with pytest.raises(NotFound):
            await text(n3.store, KEY, holders=["n2", "n3", "unknown"])
        with pytest.raises(NotFound):
            await n3.store.tail_offset(KEY, 5, holders=["n2"])
        await n1.server.stop()
        with pytest.raises(Unreachable):
            await text(n3.store, KEY, holders=["n1", "n2"])


async def test_a_reader_elsewhere_follows_and_continues_with_another_node_when_one_dies(tmp_path):
    async with members(tmp_path, 3) as (n1, n2, n3):
        at = await n1.store.open(KEY, started_at=NOMINAL)
        n2.replicator.want(KEY, ["n1", "n2"], None)
        at = await n1.store.append(KEY, at, out("one\n"))
        await eventually(lambda: held(n2) == at)
        reader = n3.store.read(KEY, holders=["n1", "n2"], follow=True)
        assert (await anext(reader)).data == b"one\n"
        await n1.server.stop()
        # The writer goes on; the copy is fed by hand because its source cannot be reached.
        await n2.store.append(KEY, at, out("two\n"))
        assert (await anext(reader)).data == b"two\n"
        n2.replicator.drop(KEY)
        await n2.store.close(KEY)
        assert [chunk async for chunk in reader] == []


async def test_a_damaged_copy_is_not_shown_while_another_node_has_a_sound_one(tmp_path):
    async with members(tmp_path) as (n1, n2):
        for member in (n1, n2):
            await write(member.store, KEY, numbered(9000), end())
        whole = await text(n1.store, KEY)
        with n2.store.local._disk.days.created(day_of(pack(KEY))) as day, day.write() as writing:
            key, value = list(writing.from_key("blocks", b""))[1]
            writing.put("blocks", key, value[:-9] + bytes([value[-9] ^ 1]) + value[-8:])
        with pytest.raises(StoreError):
            await text(n2.store, KEY)
        assert await text(n2.store, KEY, holders=["n1", "n2"]) == whole


async def test_damage_that_is_reported_again_during_a_repair_is_repaired_too(tmp_path, monkeypatch):
    async with members(tmp_path) as (n1, n2):
        for member in (n1, n2):
            info = await write(member.store, KEY, numbered(9000), end())
        local, late_reports = n2.store.local, [KEY]
        close_log = local.close_log

        async def close_then_report(key):
            await close_log(key)
            if late_reports:
                local.note_damage(late_reports.pop())

        monkeypatch.setattr(local, "close_log", close_then_report)
        local.note_damage(KEY)
        n2.replicator.want(KEY, ["n1", "n2"], info)
        await eventually(lambda: KEY not in n2.replicator.wanted)
        assert (late_reports, local.damaged) == ([], [])
        assert await framed(n2.store, KEY) == await framed(n1.store, KEY)


async def test_an_output_is_missing_while_no_source_has_it(tmp_path, monkeypatch):
    monkeypatch.setattr(copying, "ROUNDS_UNTIL_MISSING", 1)
    async with members(tmp_path) as (n1, n2):
        info = await write(n1.store, KEY, numbered(9000), end())
        await n1.store.local.delete([KEY])
        n2.replicator.want(KEY, ["n1", "n2"], info)
        assert await eventually(lambda: n2.replicator.missing) == {KEY}
        await write(n1.store, KEY, numbered(9000), end())
        await eventually(lambda: KEY not in n2.replicator.wanted)
        assert n2.replicator.missing == set()
        assert n2.store.status(KEY).info == info


async def test_a_copy_that_lacks_only_the_end_frame_is_not_taken_for_whole(tmp_path):
    async with members(tmp_path, 3) as (n1, n2, n3):
        info = await write(n1.store, KEY, out("all of it\n"), end())
        await write(n2.store, KEY, out("all of it\n"), close=False)
        n3.replicator.want(KEY, ["n2", "n1", "n3"], info)
        await eventually(lambda: KEY not in n3.replicator.wanted)
        assert n3.store.status(KEY).info == info
        assert await framed(n3.store, KEY) == await framed(n1.store, KEY)


async def test_while_a_finished_output_is_being_copied_readers_get_the_whole_from_elsewhere(
    tmp_path,
):
    async with members(tmp_path, 3) as (n1, n2, n3):
        info = await write(n1.store, KEY, numbered(100), end())
        whole = await text(n1.store, KEY)
        await write(n2.store, KEY, numbered(10), close=False)
        nowhere = msgspec.structs.replace(info, sha256="1" * 64)
        n2.replicator.want(KEY, ["n3", "n2"], nowhere)
        await eventually(lambda: n3.server.asked)
        assert await text(n2.store, KEY, holders=["n1", "n2"]) == whole
        assert await text(n2.store, KEY, holders=["n3"]) == whole[: 10 * 46]
        assert await text(n2.store, KEY, holders=["n3"], follow=True) == whole[: 10 * 46]


@pytest.mark.parametrize("reader", ["n2", "n3"], ids=["local copy", "remote copy"])
@pytest.mark.parametrize(("lines", "close"), [(0, False), (10, False), (10, True)])
async def test_the_beginning_of_a_finished_log_never_passes_for_all_of_it(
    tmp_path, reader, lines, close
):
    async def read(*holders):
        got.clear()
        async for chunk in store.read(KEY, holders=holders, expected_bytes=info.bytes):
            got.extend(chunk.data)

    async with members(tmp_path, 3) as (n1, n2, n3):
        info = await write(n1.store, KEY, numbered(100), end())
        await write(n2.store, KEY, numbered(lines), close=close)
        whole, got = await text(n1.store, KEY), bytearray()
        store = {"n2": n2, "n3": n3}[reader].store
        await read("n2", "n1")
        assert got == whole
        with pytest.raises(NotFound, match="no node has the " + "end of " * bool(lines)):
            await read("n2")
        assert got == whole[: lines * 46]
        await n1.server.stop()
        with pytest.raises(Unreachable):
            await read("n1", "n2")
        assert got == whole[: lines * 46]


async def test_a_copy_with_all_bytes_of_a_finished_log_needs_no_other_node(tmp_path):
    async with members(tmp_path) as (n1, n2):
        info = await write(n1.store, KEY, out("all\n"), end())
        await write(n2.store, KEY, out("all\n"), close=False)
        await n2.restart()
        await n1.server.stop()
        assert await text(n2.store, KEY, holders=["n1"], expected_bytes=info.bytes) == b"all\n"


async def test_a_changed_request_reaches_a_copy_that_follows_an_idle_writer(tmp_path):
    async with members(tmp_path, 3) as (n1, n2, n3):
        await write(n1.store, KEY, out("never closed\n"), close=False)
        info = await write(n3.store, KEY, out("never closed\n"), out("more\n"), end())
        n2.replicator.want(KEY, ["n1", "n2", "n3"], None)
        await eventually(lambda: held(n2))
        n2.replicator.want(KEY, ["n1", "n2", "n3"], info)
        await eventually(lambda: KEY not in n2.replicator.wanted)
        assert n2.store.status(KEY).info == info


async def test_a_copy_that_got_nothing_yet_is_not_served_as_an_empty_output(tmp_path):
    async with members(tmp_path, 3) as (n1, n2, n3):
        await write(n3.store, KEY, numbered(100), end())
        n2.replicator.want(KEY, ["n1", "n2"], None)
        await eventually(lambda: n1.server.asked)
        assert await text(n2.store, KEY, holders=["n1", "n3"]) == await text(n3.store, KEY)


async def test_of_a_finished_output_that_was_deleted_everywhere_no_empty_copy_is_made(tmp_path):
    async with members(tmp_path) as (n1, n2):
        info = await write(n1.store, KEY, numbered(8000), end())
        await n1.store.local.delete([KEY])
        n2.replicator.want(KEY, ["n1", "n2"], info)
        await eventually(lambda: len(n1.server.asked) > 2)
        with pytest.raises(NotFound):
            await text(n2.store, KEY, holders=["n1", "n2"])
