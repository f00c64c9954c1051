"""Under load, a member serves claims first, and logs and results do not starve."""

import asyncio
from types import SimpleNamespace

import pytest

from croncord.domain.model import Target
from croncord.errors import NotReady
from croncord.node.worker.member_link import ANSWER_SECONDS
from croncord.service.cluster.worker_queues import (
    BATCH_SECONDS,
    BURST_BACKLOG,
    LATE_RUNS,
    RESULTS,
    TURN_SECONDS,
    UNQUEUED,
    BacklogTurns,
    RequestQueue,
    StartBurst,
)
from croncord.state.apply import apply
from tests.simulation.cluster.loop import simulate
from tests.support.builders import Cluster

BATCH, YIELD_SECONDS = RESULTS
CLOCK = SimpleNamespace(monotonic=lambda: asyncio.get_running_loop().time(), sleep=asyncio.sleep)


def served_after(count, *, starts_until=0.0, seconds=0.01, cancelled=0):
    """Return how long each of `count` simultaneous requests waits."""

    async def main():
        began = CLOCK.monotonic()
        queue = RequestQueue(RESULTS, CLOCK, lambda: CLOCK.monotonic() - began < starts_until)

        async def request():
            async with queue:
                waited = CLOCK.monotonic() - began
                await CLOCK.sleep(seconds)
            return waited

        tasks = [asyncio.create_task(request()) for _ in range(count)]
        await asyncio.sleep(0)
        for task in tasks[:cancelled]:
            task.cancel()
        return await asyncio.gather(*tasks[cancelled:])

    return simulate(main())


def test_requests_wait_only_under_load():
    assert served_after(UNQUEUED + 2) == pytest.approx([0] * UNQUEUED + [BATCH_SECONDS] * 2)


def test_requests_in_progress_are_limited_and_keep_their_order():
    waits = served_after(3 * BATCH, seconds=1)
    assert waits == sorted(waits)
    assert sum(it < 1 for it in waits) == BATCH


@pytest.mark.parametrize(("starts_until", "waited"), [(0.7, 0.7), (3600, YIELD_SECONDS)])
def test_requests_wait_for_starts_but_not_for_ever(starts_until, waited):
    waits = served_after(3, starts_until=starts_until)
    assert waits == pytest.approx([waited] * 3, abs=2 * BATCH_SECONDS)


def test_requests_of_closed_connections_take_no_places():
    assert served_after(2 * BATCH + 1, cancelled=2 * BATCH) == pytest.approx([BATCH_SECONDS])


def backlog_turns(workers, *, batches=1, entries=LATE_RUNS, upload_seconds=0.5, is_burst=False):
    """Return the worker and the time of each admitted report."""

    async def main():
        began, turns, runs = CLOCK.monotonic(), [], {it: [] for it in range(workers)}
        replica = SimpleNamespace(state=SimpleNamespace(runs_of_node=runs.get))
        queue = BacklogTurns(replica, CLOCK, lambda: is_burst)

        async def worker(name):
            left = batches
            while left:
                try:
                    async with asyncio.timeout(ANSWER_SECONDS), queue.turn(name, entries):
                        turns.append((name, CLOCK.monotonic() - began))
                        await CLOCK.sleep(0.01)
                        runs[name] = [SimpleNamespace(late_report="older")] * entries
                except NotReady:
                    continue
                await CLOCK.sleep(upload_seconds)
                runs[name], left = [], left - 1

        await asyncio.gather(*map(worker, runs))
        return zip(*turns, strict=True)

    return simulate(main())


def test_each_worker_gets_a_turn_before_any_gets_its_second_and_no_request_times_out():
    names, times = backlog_turns(50, batches=2)
    assert sorted(names[:50]) == sorted(names[50:]) == [*range(50)]
    assert times[49] > ANSWER_SECONDS


@pytest.mark.parametrize(
    ("load", "waited"),
    [
        ({}, 0.5),
        ({"entries": 1}, 0),
        ({"upload_seconds": 3600}, TURN_SECONDS),
        ({"entries": 1, "is_burst": True}, TURN_SECONDS),
    ],
)
def test_a_backlog_waits_for_earlier_results_and_for_starts_but_not_for_ever(load, waited):
    _, times = backlog_turns(2, **load)
    assert times == pytest.approx([0, waited], abs=2 * BATCH_SECONDS)


class Fleet(Cluster):
    seconds = 0.0
    listeners = ()

    def do(self, command):
        outcome = apply(self.state, command)
        for listener in self.listeners:
            listener(0, command, outcome)
        return outcome

    def subscribe(self, listener):
        self.listeners += (listener,)

    def monotonic(self):
        return self.seconds


@pytest.fixture
def fleet():
    it = Fleet(*(f"n{number}" for number in range(120)))
    it.burst = StartBurst(it, it, lambda: it.now)
    it.trigger(it.add_job("all", "@manual", target=Target(every_node=True)))
    assert not it.burst.is_active()
    it.decide()
    assert it.burst.is_active()
    return it


def test_a_burst_ends_when_few_claims_are_left(fleet):
    for run in [*fleet.state.open_runs.values()][BURST_BACKLOG - 1 :]:
        fleet.claim(run)
    assert not fleet.burst.is_active()


def test_workers_that_claim_nothing_do_not_delay_the_results_of_others(fleet):
    fleet.seconds += 2
    assert not fleet.burst.is_active()
