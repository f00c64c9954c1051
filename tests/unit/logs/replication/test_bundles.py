"""Many small outputs are copied in one call, and what cannot be is copied by itself."""

import pytest

from croncord.errors import Unreachable
from croncord.logs.replication import bundles
from tests.support.backend.peer_server import members
from tests.support.log_samples import NOMINAL, a_key, end, framed, numbered, out, write
from tests.support.waiting import eventually

pytestmark = pytest.mark.heavy

KEYS = [a_key(f"job-{n}") for n in range(30)]
WHOLE, HELD = ("POST", "/internal/v1/logs/whole"), ("POST", "/internal/v1/logs/held")


async def small_outputs(node, keys=KEYS):
    return {key: await write(node.store, key, out(f"{key.run_id}\n"), end()) for key in keys}


async def test_runs_that_end_together_are_copied_in_one_call(tmp_path):
    async with members(tmp_path) as (n1, n2):
        infos = await small_outputs(n1)
        for key, info in infos.items():
            n2.replicator.want(key, ["n1", "n2"], info)
        assert n2.replicator.wanted == set(KEYS)
        await eventually(lambda: not n2.replicator.wanted)
        assert n1.server.asked == [WHOLE]
        await n2.restart()
        for key, info in infos.items():
            assert n2.store.status(key).info == info, "it was durable when it stopped being wanted"
            assert await framed(n2.store, key) == await framed(n1.store, key)


async def test_a_long_output_among_them_is_copied_by_itself(tmp_path):
    long = a_key("long")
    async with members(tmp_path) as (n1, n2):
        infos = await small_outputs(n1)
        infos[long] = await write(n1.store, long, numbered(5000), end())
        for key, info in infos.items():
            n2.replicator.want(key, ["n1", "n2"], info)
        await eventually(lambda: not n2.replicator.wanted)
        assert await framed(n2.store, long) == numbered(5000) + end()
        assert len(n1.server.asked) == 2


async def test_the_logs_of_a_failed_batch_are_fetched_one_by_one(tmp_path):
    async def failing(_address, _keys):
        raise Unreachable("the request timed out")

    async with members(tmp_path) as (n1, n2):
        n2.peers.logs_whole = n2.peers.logs_held = failing
        infos = await small_outputs(n1)
        n2.replicator.want(KEYS[0], ["n1", "n2"], None)
        for key, info in infos.items():
            n2.replicator.want(key, ["n1", "n2"], info)
        await eventually(lambda: not n2.replicator.wanted)
        assert all(n2.store.status(key).info == infos[key] for key in KEYS)


async def test_what_does_not_have_the_committed_digest_is_not_kept(tmp_path):
    key = KEYS[0]
    async with members(tmp_path) as (n1, n2):
        info = await write(n1.store, key, out("a\n"), out("b\n"), end())
        for other in (out("b\n") + end(), out("a\n") + end(), out("a\n") + out("b\n"), b""):
            assert await n2.store.local.take_whole({key: (other, info)}) == set()
            assert n2.store.status(key) is None


async def test_a_copy_that_has_begun_is_not_replaced(tmp_path):
    key = KEYS[0]
    async with members(tmp_path) as (n1, n2):
        info = await write(n1.store, key, out("a\n"), end())
        await write(n2.store, key, out("a\n"), close=False)
        assert await n2.store.local.take_whole({key: (out("a\n") + end(), info)}) == set()
        n2.replicator.want(key, ["n1", "n2"], info)
        await eventually(lambda: not n2.replicator.wanted)
        assert n2.store.status(key).info == info


async def test_what_another_node_does_not_hold_comes_once_it_does(tmp_path):
    late = a_key("late")
    async with members(tmp_path) as (n1, n2):
        info = await write(n2.store, late, out("a\n"), end())
        await n2.store.delete([late])
        n2.replicator.want(late, ["n1", "n2"], info)
        await eventually(lambda: WHOLE in n1.server.asked)
        await write(n1.store, late, out("a\n"), end())
        await eventually(lambda: not n2.replicator.wanted)
        assert n2.store.status(late).info == info


async def test_runs_that_have_not_started_are_queried_in_one_call(tmp_path):
    async with members(tmp_path) as (n1, n2):
        for key in KEYS:
            n2.replicator.want(key, ["n1", "n2"], None)
        await eventually(lambda: n1.server.asked)
        assert set(n1.server.asked) == {HELD}
        at = await n1.store.open(KEYS[0], started_at=NOMINAL)
        await n1.store.append(KEYS[0], at, out("a\n"))
        await eventually(lambda: n2.store.status(KEYS[0]) is not None)
        assert all(KEYS[0].run_id in path for _, path in n1.server.asked if path != HELD[1])
        infos = await small_outputs(n1, KEYS[1:])
        for key, info in infos.items():
            n2.replicator.want(key, ["n1", "n2"], info)
        await eventually(lambda: n2.replicator.wanted == {KEYS[0]})


async def test_a_run_is_not_queried_before_its_time_unless_it_ended(tmp_path):
    async with members(tmp_path) as (n1, n2):
        n2.replicator.want(KEYS[0], ["n1", "n2"], None, starts_in_seconds=3600)
        infos = await small_outputs(n1, KEYS[:1])
        n2.replicator.want(KEYS[0], ["n1", "n2"], infos[KEYS[0]])
        await eventually(lambda: not n2.replicator.wanted)
        assert n1.server.asked == [WHOLE]


async def test_a_dropped_log_is_not_requested(tmp_path):
    async with members(tmp_path) as (n1, n2):
        infos = await small_outputs(n1, KEYS[:2])
        n2.replicator.want(KEYS[0], ["n1", "n2"], infos[KEYS[0]])
        n2.replicator.want(KEYS[1], ["n1", "n2"], None)
        n2.replicator.drop(KEYS[0])
        n2.replicator.drop(KEYS[1])
        assert n2.replicator.wanted == set()
        assert n2.store.status(KEYS[0]) is None


async def test_in_a_burst_only_active_runs_with_output_are_followed(tmp_path):
    silent, loud, *ended = KEYS
    async with members(tmp_path) as (n1, n2):
        await n1.store.open(silent, started_at=NOMINAL)
        at = await n1.store.open(loud, started_at=NOMINAL)
        await n1.store.append(loud, at, out("working\n"))
        for key in KEYS:
            n2.replicator.want(key, ["n1", "n2"], None)
        # It is opened here a moment before it is asked for there.
        await eventually(
            lambda: n2.store.status(loud) is not None and set(n1.server.asked) > {HELD}
        )
        followed = {path for _, path in n1.server.asked if path != HELD[1]}
        assert followed == {f"/internal/v1/logs/{loud.run_id}/1?offset=0&follow=1"}
        infos = await small_outputs(n1, ended)
        for key, info in infos.items():
            n2.replicator.want(key, ["n1", "n2"], info)
        await eventually(lambda: n2.replicator.wanted == {silent, loud})
        assert WHOLE in n1.server.asked
        # The burst is over: what is left is followed, though it is silent.
        await eventually(lambda: n2.store.status(silent) is not None)


async def test_what_is_held_of_many_is_what_is_held_of_each(tmp_path):
    active, deleted, damaged, unknown = (a_key(f"other-{number}") for number in range(4))
    async with members(tmp_path) as (n1, _):
        await small_outputs(n1)
        for key in (deleted, damaged):
            await write(n1.store, key, out("a\n"), end())
        await n1.store.delete([deleted])
        n1.store.local.note_damage(damaged)
        await n1.store.open(active, started_at=NOMINAL)
        keys = [active, deleted, damaged, unknown, *KEYS]
        found = n1.store.statuses(keys)
        assert found == [n1.store.status(key) for key in keys]
        assert [it and it.complete for it in found[:5]] == [False, None, None, None, True]


@pytest.mark.full
async def test_logs_of_several_kilobytes_are_bundled_within_the_response_limit(tmp_path):
    keys, frames = [a_key(f"job-{n}") for n in range(40)], out("x" * 30_000) + end()
    async with members(tmp_path) as (n1, n2):
        infos = {key: await write(n1.store, key, frames) for key in keys}
        assert set(await n2.peers.logs_whole(n1.server.url, keys)) == {frames, None}
        for key, info in infos.items():
            n2.replicator.want(key, ["n1", "n2"], info)
        await eventually(lambda: not n2.replicator.wanted)
        assert n1.server.asked == [WHOLE] * 6
        await n2.restart()
        assert {await framed(n2.store, key) for key in keys} == {frames}


async def test_closed_logs_are_bundled_before_their_results_are_committed(tmp_path):
    async with members(tmp_path) as (n1, n2):
        infos = await small_outputs(n1)
        for key in KEYS:
            n2.replicator.want(key, ["n1", "n2"], None)
        await eventually(lambda: not n2.replicator.wanted)
        assert n1.server.asked == [HELD, WHOLE]
        assert {key: n2.store.status(key).info for key in KEYS} == infos


async def test_copies_are_readable_while_they_wait_for_the_commit_of_a_close(tmp_path, monkeypatch):
    monkeypatch.setattr(bundles, "COMMIT_SPACING_SECONDS", 3600)
    monkeypatch.setattr(bundles, "SPACING_SECONDS", 0)
    async with members(tmp_path) as (n1, n2):
        await small_outputs(n2, KEYS[:1])
        infos = await small_outputs(n1, KEYS[2:4])
        for key, info in infos.items():
            n2.replicator.want(key, ["n1", "n2"], info)
            await eventually(lambda key=key: n2.store.status(key))
            assert await framed(n2.store, key) == await framed(n1.store, key)
            assert n2.store.status(key).durable_bytes == 0
            n2.replicator.want(key, ["n1", "n2"], info)
        assert (n2.replicator.wanted, n2.replicator.overdue) == (set(infos), set())
        await small_outputs(n2, KEYS[1:2])
        assert all(n2.store.status(key).complete for key in infos)
        await eventually(lambda: not n2.replicator.wanted)
        assert n1.server.asked == [WHOLE, WHOLE]


@pytest.mark.parametrize("planned", ["n1", "gone"])
async def test_logs_uploaded_to_another_member_than_planned_are_bundled(tmp_path, planned):
    async with members(tmp_path, 3) as (_, n2, n3):
        for key, info in (await small_outputs(n3, KEYS[:3])).items():
            n2.replicator.want(key, [planned, "n2", "n3"], info)
        await eventually(lambda: not n2.replicator.wanted)
        assert n3.server.asked == [WHOLE]
        assert n2.store.local.count_whole() == 3
