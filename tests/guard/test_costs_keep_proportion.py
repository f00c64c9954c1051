"""What a thing costs with much of it, beside what it costs with little, in one run.

No absolute times: the machine may be slow or busy. The least of many measurements counts, which
other work can only make larger for both sides, and each pair is tried again before it is believed.
"""

import gc
import os
import random
import resource
import subprocess
import time
from datetime import timedelta
from functools import partial
from itertools import islice

import pytest

from benchmarks.cluster.harness import footprint
from benchmarks.planner.decisions import NODES, NOON, Leader, state_of
from benchmarks.run_history.rows import rows
from croncord.domain.model import JobSpec, Target
from croncord.domain.node_model import Node
from croncord.logs.history.run_history import RunHistoryStore
from croncord.protocol.ports import RunFilter
from croncord.service.jobs.sorting import follow
from croncord.service.paging import page_in_order
from croncord.state.apply import apply
from croncord.state.cluster.nodes import PutNode
from croncord.state.jobs import PutJob
from croncord.state.requests import REQUESTS_KEPT, AppliedRequests
from tests.support.nodes.fleet import Fleet, wait_for
from tests.support.state.snapshots import load_snapshot, snapshot_of

pytestmark = pytest.mark.guard

TRIES = 3
FEW_JOBS, MANY_JOBS = 1000, 40_000
FEW_ROWS, MANY_ROWS = 500, 50_000
FEW_NODES, MANY_NODES = 100, 1000
RUNS = 150
DAEMONS_FOR_A_RUN = 30
"""Processor time of three daemons for a run, in that of a bare `bash -c :`; 14 to 20 when measured."""


@pytest.fixture(scope="module")
def states():
    return state_of(FEW_JOBS), state_of(MANY_JOBS)


def least(deed, times):
    """Processor seconds of the quickest of so many calls."""
    found = []
    gc.collect()
    gc.disable()
    try:
        for _ in range(times):
            begun = time.process_time()
            deed()
            found.append(time.process_time() - begun)
    finally:
        gc.enable()
    return min(found)


def assert_at_most(limit, ratio):
    """Believe a ratio over the limit only when it comes again and again."""
    seen = []
    for _ in range(TRIES):
        seen.append(ratio())
        if seen[-1] <= limit:
            return
    raise AssertionError(f"at most {limit} times was to be, measured {seen}")


def test_a_command_costs_the_same_when_the_oldest_are_forgotten():
    ids = random.Random(1)

    def fill(requests):
        for _ in range(REQUESTS_KEPT):
            requests.note(request_id := ids.randbytes(16))
            requests.remember(request_id, b"outcome")

    def ratio():
        filling = partial(fill, AppliedRequests())
        first = least(filling, 1)
        return least(filling, 1) / first

    assert_at_most(2.5, ratio)


def test_a_decision_costs_the_same_whatever_is_in_the_table(states):
    few, many = (Leader(state) for state in states)
    assert_at_most(1.8, lambda: least(many.round, 40) / least(few.round, 40))


def everywhere(nodes):
    """A leader whose one job is due each second on each of so many nodes."""
    state = state_of(0)
    for number in range(len(NODES), nodes):
        name = f"w{number}"
        node = Node(name=name, role="worker", http="", raft="", joined_at=NOON, changed_at=NOON)
        apply(state, PutNode(at=NOON, node=node))
    schedule = ("* * * * * *",)
    spec = JobSpec(name="all", script="true", schedule=schedule, target=Target(every_node=True))
    due = NOON + timedelta(seconds=1)
    apply(state, PutJob(at=NOON, job_id="all", spec=spec, next_due=due))
    return Leader(state)


def test_a_run_on_each_of_many_nodes_costs_what_it_does_on_few():
    few, many = everywhere(FEW_NODES), everywhere(MANY_NODES)
    times_as_many = MANY_NODES / FEW_NODES
    assert_at_most(2, lambda: least(many.round, 5) / least(few.round, 5) / times_as_many)


@pytest.mark.parametrize("sort", ["name", "next_run"])
def test_a_page_of_jobs_costs_the_same_in_a_large_table(states, sort):
    few, many = (partial(page_in_order, partial(follow, each, sort, None)) for each in states)
    halfway = many(limit=1000, cursor="")[1]
    assert_at_most(
        2.5,
        lambda: (
            least(lambda: many(limit=100, cursor=halfway), 40)
            / least(lambda: few(limit=100, cursor=""), 40)
        ),
    )


def test_a_snapshot_costs_the_same_per_job_in_a_large_table(states):
    few, many = states
    per_job = MANY_JOBS / FEW_JOBS
    assert_at_most(
        3.0,
        lambda: least(lambda: snapshot_of(many), 3) / least(lambda: snapshot_of(few), 9) / per_job,
    )
    large, small = snapshot_of(many), snapshot_of(few)
    assert_at_most(
        3.0,
        lambda: (
            least(lambda: load_snapshot(large), 2)
            / least(lambda: load_snapshot(small), 9)
            / per_job
        ),
    )


async def test_a_page_of_the_run_history_costs_the_same_in_an_old_one(tmp_path):
    run_histories = []
    for size in (FEW_ROWS, MANY_ROWS):
        run_history = await RunHistoryStore.start(tmp_path / str(size))
        coming = rows(size)
        while batch := list(islice(coming, 2000)):
            run_history.put(batch)
            await run_history.flush()
        run_histories.append(run_history)
    few, many = run_histories
    week = RunFilter(since=NOON - timedelta(days=7))
    for where in (RunFilter(), week, RunFilter(state="succeeded")):
        assert len(many.page(where, limit=40)) == len(few.page(where, limit=40)) == 40

        def ratio(where=where):
            old, young = (
                least(lambda one=one: one.page(where, limit=40), 30) for one in (many, few)
            )
            return old / young

        assert_at_most(2.5, ratio)
    for run_history in run_histories:
        await run_history.stop()


def test_what_daemons_spend_on_a_run_is_in_proportion_to_a_bare_spawn(tmp_path):
    with Fleet(tmp_path) as fleet:
        leader = fleet.leader()
        quick = {"name": "quick", "schedule": "@manual", "script": "true\n", "overlap": "allow"}
        leader.post("/api/v1/jobs", quick)
        run_many(leader, 20)

        def ratio():
            before = spent(fleet)
            run_many(leader, RUNS)
            return (spent(fleet) - before) / bare(RUNS)

        assert_at_most(DAEMONS_FOR_A_RUN, ratio)


def run_many(leader, count):
    for _ in range(count):
        leader.post("/api/v1/jobs/quick/run")
    wait_for(lambda: leader.get("/api/v1/cluster")["open_runs"] == 0, what="all runs to end")


def spent(fleet):
    return sum(footprint(node.process.pid).cpu_seconds for node in fleet.nodes)


def bare(count):
    before = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
    for _ in range(count):
        subprocess.run(["bash", "-c", ":"], check=True, env=os.environ)
    return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before
