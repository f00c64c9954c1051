"""The ledger against the dumbest possible model: a list that is filtered and sorted."""

import asyncio
import random
from contextlib import asynccontextmanager
from datetime import UTC, datetime, timedelta

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from croncord.domain.runs.lifecycle import Reason, RunState, Trigger
from croncord.domain.runs.record import Run, run_id
from croncord.domain.runs.summary import summary_of
from croncord.logs.history import day_store
from croncord.logs.history.keys import PAIR, pack_run, unpack_run
from croncord.logs.history.run_history import RunHistoryStore
from croncord.logs.store import Reading
from croncord.protocol.ports import RunFilter
from tests.support.waiting import eventually

pytestmark = pytest.mark.heavy

START = datetime(2026, 5, 1, 12, tzinfo=UTC)


@asynccontextmanager
async def run_history_at(path):
    run_history = await RunHistoryStore.start(path)
    try:
        yield run_history
    finally:
        await run_history.stop()


def row(minute=0, *, job="j1", state="succeeded", reason=None, node="n1", trigger="schedule"):
    nominal = START + timedelta(minutes=minute)
    return Run(
        id=run_id(job, nominal),
        job_id=job,
        job=f"name of {job}",
        job_version=1,
        script_sha256="",
        nominal_time=nominal,
        due_at=nominal,
        trigger=Trigger(trigger),
        state=RunState(state),
        reason=None if reason is None else Reason(reason),
        node=node,
        decided_at=nominal,
    )


async def test_a_record_is_visible_at_once_and_after_a_restart(tmp_path):
    async with run_history_at(tmp_path) as run_history:
        run_history.put([row()])
        assert run_history.get(row().id) == row()
        assert run_history.page(RunFilter(job_id="j1"), limit=10) == [row()]
        await run_history.flush()
        assert run_history.get(row().id) == row()
    async with run_history_at(tmp_path) as run_history:
        assert run_history.get(row().id) == row()
        assert run_history.page(RunFilter(), limit=10) == [row()]
        assert run_history.get("") is None
        assert run_history.get("0" * 24) is None


async def test_a_page_is_newest_first_and_the_next_one_continues_below_it(tmp_path):
    async with run_history_at(tmp_path) as run_history:
        run_history.put([row(minute) for minute in range(25)])
        await run_history.flush()
        run_history.put([row(minute) for minute in range(25, 30)])
        minutes = []
        before = ""
        while page := run_history.page(RunFilter(job_id="j1"), limit=7, before=before):
            minutes += [(run.nominal_time - START) // timedelta(minutes=1) for run in page]
            before = page[-1].id
        assert minutes == list(range(29, -1, -1))


async def test_a_run_found_to_be_lost_and_then_to_have_failed_is_listed_once(tmp_path):
    async with run_history_at(tmp_path) as run_history:
        run_history.put([row(state="lost", reason="node_down")])
        await run_history.flush()
        run_history.put([row(state="failed")])
        for _ in range(2):
            assert run_history.page(RunFilter(state="lost"), limit=9) == []
            assert run_history.page(RunFilter(reason="node_down"), limit=9) == []
            assert run_history.page(RunFilter(state="failed"), limit=9) == [row(state="failed")]
            await run_history.flush()


async def test_a_period_includes_its_start_and_excludes_its_end(tmp_path):
    async with run_history_at(tmp_path) as run_history:
        run_history.put([row(minute) for minute in range(5)])
        for _ in range(2):
            where = RunFilter(
                since=START + timedelta(minutes=1), until=START + timedelta(minutes=3)
            )
            assert run_history.page(where, limit=9) == [row(2), row(1)]
            await run_history.flush()
        just_after = RunFilter(since=START + timedelta(minutes=4, microseconds=1))
        assert run_history.page(just_after, limit=9) == []
        last = RunFilter(until=datetime.max.replace(tzinfo=UTC))
        assert len(run_history.page(last, limit=9)) == 5


async def test_a_value_too_long_for_a_key_is_found_all_the_same(tmp_path):
    long = row(node="ä" * 128 + "x" * 400)
    async with run_history_at(tmp_path) as run_history:
        run_history.put([long, row(1)])
        await run_history.flush()
        assert run_history.page(RunFilter(node=long.node), limit=9) == [long]


async def test_two_filters_that_never_agree_end_in_bounded_cost(tmp_path, monkeypatch):
    monkeypatch.setattr("croncord.logs.history.query.STEPS_MAX", 20)
    async with run_history_at(tmp_path) as run_history:
        run_history.put([row(m, node=f"n{m % 2}", job=f"j{m % 2}") for m in range(100)])
        await run_history.flush()
        assert run_history.page(RunFilter(node="n0", job_id="j1"), limit=9) == []


async def test_skipped_runs_without_skipped_runs_are_none_before_and_after_the_disk(tmp_path):
    async with run_history_at(tmp_path) as run_history:
        run_history.put([row(state="skipped", reason="overlap")])
        for _ in range(2):
            assert run_history.page(RunFilter(state="skipped", skipped=False), limit=9) == []
            await run_history.flush()


rows = st.builds(
    row,
    st.integers(0, 12),
    job=st.sampled_from(["j1", "j2", "j"]),
    state=st.sampled_from(["succeeded", "failed", "skipped"]),
    reason=st.sampled_from([None, "overlap", "paused", "nothing_to_do"]),
    node=st.sampled_from([None, "n1", "n12"]),
    trigger=st.sampled_from(["schedule", "manual"]),
).filter(lambda run: run.state != "skipped" or run.reason)
minutes = st.none() | st.integers(-1, 13).map(lambda m: START + timedelta(minutes=m))
filters = st.builds(
    RunFilter,
    job_id=st.sampled_from(["", "", "j1", "j", "other"]),
    state=st.sampled_from(["", "", "succeeded", "failed", "skipped"]),
    reason=st.sampled_from(["", "", "overlap", "paused"]),
    node=st.sampled_from(["", "", "n1", "n12"]),
    trigger=st.sampled_from(["", "", "manual"]),
    since=minutes,
    until=minutes,
    skipped=st.booleans(),
    paused=st.booleans(),
    idle=st.booleans(),
)
steps = st.lists(st.lists(rows, max_size=6) | filters | st.just("flush"), max_size=25)


def expected(model, where, limit, before):
    def is_wanted(run):
        return (
            all(
                not getattr(where, field) or getattr(run, field) == getattr(where, field)
                for field in ("job_id", "state", "reason", "node", "trigger")
            )
            and (where.since is None or run.nominal_time >= where.since)
            and (where.until is None or run.nominal_time < where.until)
            and (not before or run.id < before)
            and (where.idle or run.reason != "nothing_to_do")
            and (where.skipped or run.state != "skipped")
            and (where.paused or where.reason or (run.state, run.reason) != ("skipped", "paused"))
        )

    return sorted(filter(is_wanted, model.values()), key=lambda r: r.id, reverse=True)[:limit]


@pytest.mark.full
@settings(max_examples=35)
@given(steps=steps, limit=st.integers(1, 6), data=st.data())
def test_whatever_is_put_pages_equal_a_filtered_sorted_list(tmp_path_factory, steps, limit, data):
    async def play():
        model = {}
        async with run_history_at(tmp_path_factory.mktemp("ledger")) as run_history:
            for step in steps:
                if step == "flush":
                    await run_history.flush()
                elif isinstance(step, RunFilter):
                    before = data.draw(st.sampled_from(["", *model]))
                    page = run_history.page(step, limit=limit, before=before)
                    assert page == expected(model, step, limit, before)
                else:
                    run_history.put(step)
                    model |= {run.id: run for run in step}
            await run_history.flush()
            assert run_history.page(RunFilter(), limit=100) == expected(model, RunFilter(), 100, "")

    asyncio.run(play())


def test_records_are_stored_with_every_field():
    run = msgspec.structs.replace(row(), exit_code=-9, environment={"A": "b"}, cpu_seconds=0.25)
    assert unpack_run(pack_run(run)) == run


async def test_the_failed_runs_of_a_job_that_rarely_fails_are_found_without_reading_all_its_records(
    tmp_path, monkeypatch
):
    rows = [row(n, state="failed" if n in (100, 101) else "succeeded") for n in range(300)]
    rows += [row(n, job="j2", state="failed") for n in range(300)]
    seeks = []
    below = Reading.below
    async with run_history_at(tmp_path) as run_history:
        run_history.put(rows)
        await run_history.flush()
        monkeypatch.setattr(Reading, "below", lambda *args: seeks.append(1) or below(*args))
        found = run_history.page(RunFilter(job_id="j1", state="failed"), limit=100)
    assert found == [rows[101], rows[100]]
    assert len(seeks) <= 4


async def test_a_run_history_of_an_older_version_gets_its_missing_index_when_it_is_opened(tmp_path):
    rows = [row(minute) for minute in range(30)]
    async with run_history_at(tmp_path) as run_history:
        run_history.put(rows)
        await run_history.flush()
        with run_history._store.write() as writing:
            writing.delete_prefix(PAIR, b"")
    async with run_history_at(tmp_path) as run_history:
        found = run_history.page(RunFilter(job_id="j1", state="succeeded"), limit=100)
    assert found == rows[::-1]


async def test_unchanged_days_are_counted_once_while_stored_counts_are_missing(tmp_path):
    counted = []
    async with run_history_at(tmp_path) as run_history:
        run_history._stored_digests = lambda _read: None
        run_history.put([row(minute) for minute in (0, 1, 3 * 1440)])
        await run_history.flush()
        first = await run_history.days()
        assert sorted(count for count, _ in first.values()) == [1, 2]
        count = run_history._count
        run_history._count = lambda day: counted.append(day) or count(day)
        assert await run_history.days() == first
        assert counted == []
        run_history.put([row(2)])
        await run_history.flush()
        second = await run_history.days()
        assert len(counted) == 1
        assert second[counted[0]][0] == 3
        await run_history.delete([row(2).id])
        assert await run_history.days() == first


@pytest.mark.full
async def test_the_records_of_a_job_are_the_same_while_its_revision_is(tmp_path):
    rng, seen = random.Random(1), {}
    async with run_history_at(tmp_path) as run_history:
        for _ in range(600):
            job, asked = rng.choices(["j1", "j2", "j3"], [5, 5, 1], k=2)
            changed = row(rng.randrange(12), job=job, state=rng.choice(["lost", "succeeded"]))
            if rng.random() < 0.25:
                others = [row(100 + it).id for it in range(rng.choice([0, 0, 0, 300]))]
                await run_history.delete([changed.id, *others])
            else:
                run_history.put([changed])
            for job_id in (asked, ""):
                page = run_history.page(RunFilter(job_id=job_id), limit=50)
                assert seen.setdefault((job_id, run_history.revision(job_id)), page) == page
            assert run_history.newest(asked, 3) == [
                summary_of(run) for run in run_history.page(RunFilter(job_id=asked), limit=3)
            ]
    assert sum(bool(job_id) for job_id, _ in seen) < 550, "other jobs' changes keep the revision"


async def test_records_share_a_commit_and_only_other_nodes_force_it(tmp_path, monkeypatch):
    monkeypatch.setattr(RunHistoryStore, "SPACING_SECONDS", 3600)
    rows = [row(minute) for minute in range(10)]
    async with run_history_at(tmp_path) as run_history:
        run_history.put(rows[:1])
        await run_history.flush()
        before = run_history.changes.end().transaction
        for run in rows[1:]:
            run_history.put([run])
            assert await run_history.paced_page(RunFilter(job_id="j1"), limit=1) == [run]
        assert run_history.get_many([run.id for run in (*rows, row(99))]) == [*rows, None]
        totals = await run_history.totals.by_job(START, START + timedelta(hours=1))
        assert sum(totals["j1"].states.values()) == 10
        assert run_history.changes.end().transaction == before
        assert (await run_history.days())["20260501"][0] == 10
        assert await run_history.rows_from("0", "~") == rows
        assert run_history.changes.end().transaction == before + 1


async def test_a_full_batch_does_not_wait_in_memory(tmp_path, monkeypatch):
    monkeypatch.setattr(RunHistoryStore, "SPACING_SECONDS", 3600)
    monkeypatch.setattr(day_store, "BATCH_RECORDS", 3)
    async with run_history_at(tmp_path) as run_history:
        run_history.put([row()])
        await run_history.flush()
        for minute in (1, 2, 3):
            run_history.put([row(minute)])
        await eventually(lambda: len(run_history.rows(b"", b"~", 10)) == 4)
