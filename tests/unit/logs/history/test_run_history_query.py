"""Pages of the run records of a set of jobs: their contents, and what they cost in lookups."""

import gc
import random
from datetime import timedelta

import pytest

from croncord.logs.history import query
from croncord.logs.store import READERS_MAX, Reading
from croncord.protocol.ports import RunFilter
from tests.unit.logs.history.test_run_history import START, expected, row, run_history_at

JOBS = [f"j{number}" for number in range(500)]
TEAM = frozenset(JOBS[::5])
RESULTS = [
    *[("succeeded", None)] * 6,
    ("failed", None),
    ("skipped", "paused"),
    ("skipped", "overlap"),
]


def random_record(rng, jobs):
    state, reason = rng.choice(RESULTS)
    node, trigger = rng.choice(["n1", "n2"]), rng.choice(["schedule"] * 9 + ["manual"])
    job = jobs[int(rng.random() ** 3 * len(jobs))]
    return row(rng.randrange(40), job=job, state=state, reason=reason, node=node, trigger=trigger)


def random_filter(rng, jobs):
    return RunFilter(
        job_ids=frozenset(rng.sample([*jobs, "other"], rng.choice([0, 1, 3, 12, 40, len(jobs)]))),
        job_id=rng.choice([""] * 9 + jobs[:1]),
        state=rng.choice(["", "", "", "succeeded", "failed", "skipped"]),
        reason=rng.choice([""] * 6 + ["paused", "overlap"]),
        node=rng.choice(["", "", "n1"]),
        trigger=rng.choice(["", "", "", "manual"]),
        since=rng.choice([None, None, START + timedelta(minutes=10)]),
        until=rng.choice([None, None, START + timedelta(minutes=30)]),
        skipped=rng.random() < 0.7,
        paused=rng.random() < 0.5,
    )


@pytest.mark.full
@pytest.mark.heavy
@pytest.mark.parametrize("seed", range(3))
async def test_pages_equal_a_filtered_list(tmp_path, monkeypatch, seed):
    monkeypatch.setattr(query, "STEPS_AT_ONCE", 7)
    rng, jobs, model = random.Random(seed), JOBS[:60], {}
    async with run_history_at(tmp_path) as run_history:
        for count in (600, 30):
            await run_history.flush()
            records = [random_record(rng, jobs) for _ in range(count)]
            run_history.put(records)
            model |= {run.id: run for run in records}
        for _ in range(150):
            where, limit = random_filter(rng, jobs), rng.choice([1, 5, 30, 1000])
            before = rng.choice(["", rng.choice(list(model))])
            own = {key: run for key, run in model.items() if run.job_id in where.job_ids}
            wanted = expected(own, where, limit, before)
            assert run_history.page(where, limit=limit, before=before) == wanted
            assert await run_history.paced_page(where, limit=limit, before=before) == wanted


@pytest.fixture
def lookups(monkeypatch):
    """Give a list that has the read transaction of each index lookup."""
    found, below = [], Reading.below
    monkeypatch.setattr(Reading, "below", lambda it, *key: found.append(it) or below(it, *key))
    return found


def idle_team(minute, job):
    return {} if minute < 1 or job not in TEAM else None


def rare_failures(minute, job):
    return {"state": "failed"} if job not in TEAM or minute == 0 else {}


def rare_trigger(minute, job):
    return {"trigger": "manual"} if job == JOBS[1] else {}


@pytest.mark.full
@pytest.mark.heavy
@pytest.mark.parametrize(
    ("history", "where", "count", "most"),
    [
        (lambda *_: {}, RunFilter(job_ids=frozenset(JOBS[:300]), paused=False), 10, 40),
        (lambda *_: {}, RunFilter(job_ids=frozenset(JOBS[:3]), paused=False), 10, 25),
        (lambda *_: {}, RunFilter(job_ids=frozenset(), paused=False), 0, 0),
        (idle_team, RunFilter(job_ids=TEAM, paused=False), 10, 1.5 * len(TEAM)),
        (rare_failures, RunFilter(job_ids=TEAM, state="failed"), 10, 1.5 * len(TEAM)),
        (rare_trigger, RunFilter(job_ids=TEAM, trigger="manual"), 0, len(TEAM)),
    ],
    ids=["wide", "narrow", "empty", "idle", "rare state", "rare trigger"],
)
async def test_page_costs_the_cheaper_of_scan_and_merge(
    tmp_path, lookups, history, where, count, most
):
    fields = ((minute, job, history(minute, job)) for minute in range(6) for job in JOBS)
    async with run_history_at(tmp_path) as run_history:
        run_history.put(
            [row(minute, job=job, **it) for minute, job, it in fields if it is not None]
        )
        await run_history.flush()
        lookups.clear()
        assert len(run_history.page(where, limit=10)) == count
    assert len(lookups) <= most


@pytest.mark.heavy
async def test_long_query_has_a_checkpoint_after_each_batch(tmp_path, lookups, monkeypatch):
    between = []

    async def checkpoint():
        between.append(len(lookups))
        lookups.clear()

    monkeypatch.setattr("croncord.logs.history.run_history.checkpoint", checkpoint)
    async with run_history_at(tmp_path) as run_history:
        nodes = {job: "ours" if job in TEAM else "theirs" for job in JOBS}
        run_history.put(
            [row(minute, job=job, node=nodes[job]) for minute in range(6) for job in JOBS]
        )
        await run_history.flush()
        assert await run_history.paced_page(RunFilter(job_ids=TEAM, node="theirs"), limit=10) == []
    assert max(between) < 2 * query.STEPS_AT_ONCE < sum(between)


async def test_pages_free_their_reader_slots_without_a_garbage_collection(tmp_path):
    async with run_history_at(tmp_path) as run_history:
        run_history.put([row(minute, job=JOBS[0]) for minute in range(3)])
        await run_history.flush()
        gc.disable()
        try:
            for where in [RunFilter(), RunFilter(job_ids=TEAM)] * (READERS_MAX + 1):
                assert len(run_history.page(where, limit=1)) == 1
        finally:
            gc.enable()
