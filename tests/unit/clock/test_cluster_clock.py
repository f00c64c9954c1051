"""Which time a node works by when clocks disagree, or have just been set."""

from datetime import UTC, datetime, timedelta

import pytest

from croncord.clock.cluster import UNCONFIRMED_STEP_SECONDS, ClockReading, ClusterClock
from tests.support.manual_clock import ManualClock

NOON = datetime(2026, 11, 24, 12, tzinfo=UTC)
DAY, HOUR, SECOND = timedelta(days=1), timedelta(hours=1), timedelta(seconds=1)
NONE = timedelta()


class Cluster:
    """This node's clock, and others that were read a moment ago."""

    def __init__(self, *others, own=NONE):
        self.machine = ManualClock(NOON + own)
        self.clock = ClusterClock(self.machine)
        self.ask(*others)

    def ask(self, *others, way_seconds=0.0):
        """Have the others' clocks read; each is given by how much it is off."""
        true = NOON + timedelta(seconds=self.machine.boottime())
        names = [f"n{index}" for index, _ in enumerate(others)]
        for name, off in zip(names, others, strict=True):
            reading = ClockReading(machine=true + off, now=true + off)
            asked_at = self.machine.boottime() - way_seconds
            answered_at = self.machine.boottime() + way_seconds
            self.clock.note(name, reading, asked_at=asked_at, answered_at=answered_at)
        self.clock.compare(names)

    def off(self):
        """How far the time that counts is from the true one."""
        return self.clock.now() - NOON - timedelta(seconds=self.machine.boottime())


@pytest.mark.parametrize(
    ("others", "jump", "counts"),
    [
        ((NONE, NONE), 2 * DAY, NONE),
        ((NONE, NONE), -HOUR, NONE),
        ((NONE,), 2 * DAY, NONE),
        ((NONE, NONE), 3 * SECOND, 3 * SECOND),
        ((HOUR, HOUR), HOUR, HOUR),
        ((HOUR, NONE), HOUR, NONE),
        ((HOUR, NONE, -HOUR, 2 * HOUR), HOUR, NONE),
    ],
    ids=[
        "two contradict",
        "two contradict a clock that was set back",
        "one contradicts",
        "small corrections are followed",
        "the others say so too",
        "it is even",
        "all differ",
    ],
)
async def test_a_clock_that_was_set_counts_only_when_more_clocks_side_with_it(others, jump, counts):
    cluster = Cluster(*(NONE for _ in others))
    cluster.machine.step(jump.total_seconds())
    cluster.ask(*others)
    assert cluster.off() == counts
    assert cluster.clock.is_settled


async def test_others_contradict_a_wrong_clock_for_as_long_as_it_is_wrong():
    cluster = Cluster(NONE, NONE)
    cluster.machine.step(100 * 86400)
    for _ in range(5):
        await cluster.machine.advance(3600)
        cluster.ask(NONE, NONE)
        assert cluster.off() == NONE
        assert cluster.clock.is_overruled
    cluster.machine.step(-100 * 86400)
    assert cluster.off() == NONE
    assert not cluster.clock.is_overruled


async def test_alone_a_new_time_counts_when_it_has_lasted_and_nothing_is_known_until_then():
    cluster = Cluster()
    assert cluster.clock.is_settled
    cluster.machine.step(2 * 86400)
    assert cluster.off() == NONE
    assert not cluster.clock.is_settled
    await cluster.machine.advance(UNCONFIRMED_STEP_SECONDS - 1)
    assert cluster.off() == NONE
    await cluster.machine.advance(1)
    assert cluster.off() == 2 * DAY
    assert cluster.clock.is_settled
    begun = NOON + timedelta(seconds=UNCONFIRMED_STEP_SECONDS)
    assert cluster.clock.passed_over == (begun, begun + 2 * DAY)


async def test_a_clock_that_is_right_again_soon_changed_nothing():
    cluster = Cluster()
    cluster.machine.step(2 * 86400)
    cluster.clock.now()
    await cluster.machine.advance(UNCONFIRMED_STEP_SECONDS / 2)
    cluster.machine.step(-2 * 86400)
    assert cluster.off() == NONE
    assert cluster.clock.is_settled
    assert cluster.clock.passed_over is None
    assert cluster.clock.times_set_back == 0


async def test_a_time_that_goes_back_is_counted():
    cluster = Cluster()
    cluster.machine.step(-3600)
    cluster.clock.now()
    await cluster.machine.advance(UNCONFIRMED_STEP_SECONDS)
    assert cluster.off() == -HOUR
    assert cluster.clock.times_set_back == 1


async def test_a_node_that_starts_with_a_wrong_clock_works_by_that_of_the_others():
    cluster = Cluster(NONE, NONE, own=2 * DAY)
    assert cluster.off() == NONE
    assert Cluster(NONE, own=2 * DAY).off() == 2 * DAY, "of two nobody knows which is right"


async def test_time_advances_during_a_suspend():
    cluster = Cluster()
    cluster.machine.suspend(8 * 3600)
    assert cluster.off() == NONE
    assert cluster.clock.is_settled
    assert cluster.clock.passed_over is None


async def test_nothing_is_settled_before_the_others_were_asked():
    assert not ClusterClock(ManualClock(NOON)).is_settled


async def test_distance_is_no_offset_and_the_quickest_answer_counts():
    cluster = Cluster()
    cluster.ask(20 * SECOND / 1000, way_seconds=0.04)
    assert cluster.clock.time_of("n0") - cluster.clock.now() == timedelta(milliseconds=20)
    late = ClockReading(machine=NOON, now=NOON)  # the answer was held up, the question was not
    cluster.clock.note("n0", late, asked_at=0.0, answered_at=0.5)
    assert cluster.clock.time_of("n0") - cluster.clock.now() == timedelta(milliseconds=20)


async def test_what_is_known_of_a_clock_is_forgotten_when_it_was_set():
    cluster = Cluster(HOUR)
    cluster.ask(NONE, way_seconds=0.1)
    assert cluster.clock.time_of("n0") == cluster.clock.now()
    cluster.clock.compare([])
    assert cluster.clock.time_of("n0") is None
