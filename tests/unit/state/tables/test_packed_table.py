"""A packed table differs from a plain one only in the memory that it uses."""

import random
import struct
from itertools import islice

import msgspec
import pytest

from croncord.domain.model import Job, JobSpec, Retries
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import LogInfo, Messages, Run
from croncord.state import image
from croncord.state.image import decode_image, decode_nodes, encode_image
from croncord.state.snapshot import copy_state
from croncord.state.tables.digest import SORTED
from croncord.state.tables.packed_table import PackedTable
from croncord.state.tables.recent_table import RecentTable
from croncord.state.tables.table import Table
from tests.support.builders import NOON, Cluster, at


def random_job(dice: random.Random) -> Job:
    spec = JobSpec(
        name="job",
        script=dice.randbytes(20).hex(),
        environment=dict.fromkeys(dice.sample("ABCD", dice.randrange(4)), "x"),
        retries=Retries(count=dice.randrange(2)),  # sometimes a copy of the default
    )
    times = dict.fromkeys(("created_at", "updated_at", "anchor"), NOON)
    return Job(
        id="id", version=dice.randrange(1, 99), spec=spec, updated_by="", next_due=None, **times
    )


@pytest.mark.parametrize("seed", range(3))
def test_values_order_digest_and_bytes_equal_those_of_a_plain_table(seed):
    dice, plain, packed = random.Random(seed), Table(tuple[Job, ...]), PackedTable(tuple[Job, ...])
    for _ in range(600):
        key = str(dice.randrange(80))
        assert packed.get(key) == plain.get(key)
        if dice.random() < 0.15:
            assert packed.pop(key, None) == plain.pop(key, None)
        else:
            job, dropped = random_job(dice), dice.random() < 0.3
            for table in (plain, packed):
                table[key] = (*table.get(key, ())[dropped:], job)
        assert packed.digest == plain.digest
    assert list(packed.items()) == list(plain.items())
    encoded = [(key, msgspec.msgpack.encode(value)) for key, value in plain.items()]
    assert list(packed.copy_entries().encoded_items()) == encoded


def test_adding_a_recent_run_equals_rewriting_all_and_keeps_the_order_of_outputs():
    cluster = Cluster()
    sample = cluster.trigger(cluster.add_job())
    dice, plain, recent = random.Random(0), Table(tuple[Run, ...]), RecentTable()
    for step in range(150):
        run = msgspec.structs.replace(
            sample,
            id=f"{step + dice.randrange(20):03}",
            job_id=dice.choice("ab"),
            log=LogInfo(lines=dice.randrange(2)),
            messages=Messages(outputs=dict.fromkeys(dice.sample("ABCD", dice.randrange(4)), "x")),
        )
        rows = {it.id: it for it in (*plain.get(run.job_id, ()), run)}
        plain[run.job_id] = tuple(rows[it] for it in sorted(rows)[-5:])
        if step % 10:
            recent.add(run, 5)
        else:
            recent[run.job_id] = plain[run.job_id]
        assert recent.digest == plain.digest
        assert msgspec.json.encode(dict(recent)) == msgspec.json.encode(dict(plain))


def test_a_plain_result_decodes_no_earlier_run(monkeypatch):
    cluster = edited_cluster()
    cluster.run_until(at(180))
    first, second, *_ = cluster.claim_all()
    monkeypatch.setattr(cluster.state, "check", lambda: None)
    monkeypatch.setattr(cluster.state.recent, "_decode", None)
    monkeypatch.setattr("croncord.state.tables.recent_table._decode_run", None)
    assert cluster.finish(first) == (first.id,)
    assert cluster.finish(second, RunState.FAILED) == (second.id,)


def test_a_copy_does_not_follow_later_changes():
    dice, table = random.Random(0), PackedTable(tuple[Job, ...])
    table["a"] = table["b"] = before = (random_job(dice), random_job(dice))
    copy = table.copy_entries()
    table["a"] = (random_job(dice), random_job(dice))
    del table["b"]
    assert dict(copy) == {"a": before, "b": before}


def edited_cluster() -> Cluster:
    cluster = Cluster()
    for version in range(3):
        for number in range(4):
            cluster.add_job(f"job-{number}", description=str(version) * 500)
    for minute in (1, 2):
        cluster.run_until(at(60 * minute))
        for run in cluster.claim_all():
            cluster.finish(run)
    return cluster


def test_a_snapshot_has_the_bytes_of_the_decoded_tables():
    state = edited_cluster().state
    frames = list(encode_image(copy_state(state), []))
    tables = {name: dict(it) for name, it in state.tables().items() if it}
    tables["recent"] = {key: msgspec.Raw(SORTED.encode(it)) for key, it in state.recent.items()}
    bodies = map(msgspec.msgpack.encode, tables.items())
    assert frames[1:] == [struct.pack(">I", len(body)) + body for body in bodies]


def test_the_nodes_of_a_snapshot_can_be_read_alone():
    state = edited_cluster().state
    assert decode_nodes(encode_image(copy_state(state), [])) == list(state.nodes.values())


def test_large_entries_end_a_slice_early(monkeypatch):
    monkeypatch.setattr(image, "BYTES_PER_SLICE", 3000)
    state = edited_cluster().state
    frames = list(encode_image(copy_state(state), []))
    slices = [msgspec.msgpack.decode(frame[4:]) for frame in islice(frames, 1, None)]
    assert [len(entries) for table, entries in slices if table == "versions"] == [2, 2]
    restored = decode_image(frames)[0]
    restored.check()
    assert restored.digest() == state.digest()
    assert list(restored.versions.items()) == list(state.versions.items())
