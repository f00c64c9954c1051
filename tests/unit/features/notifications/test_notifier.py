"""Notices reach their channels, whatever fails on the way, and nothing else waits for them."""

import asyncio
from itertools import pairwise

import pytest
from builders import NOON
from notifier_cluster import DOWN, HURRIED, REFUSED

from croncord.domain.notifications.model import Notify
from croncord.features.notifications.channels.webhook import DeliveryError

PARTLY = DeliveryError(
    "450", reached=True, left=("ada@example.com",), refused="rejected for gone@example.com: 550"
)


async def test_a_failure_arrives_and_is_confirmed(stage):
    stage.join("n1", leads=True)
    await stage.fails()
    await stage.settle()
    assert stage.sink.kinds() == ["failure"]
    assert not stage.state.deliveries
    (done,) = stage.state.delivered.values()
    assert (done.state, done.attempts[0].by) == ("delivered", "node:n1")


async def test_a_follower_says_nothing(stage):
    stage.join("n2")
    await stage.fails()
    await stage.passes(30)
    assert stage.sink.calls == 0
    assert len(stage.state.deliveries) == 1


async def test_a_sink_that_is_down_for_ten_minutes_loses_nothing(stage):
    stage.join("n1", leads=True)
    stage.sink.fault = DOWN
    for _ in range(60):
        await stage.fails()
        await stage.passes(10, step=5)
    assert stage.sink.taken == []
    assert len(stage.state.deliveries) == 60
    waiting = [delivery.id for delivery in stage.state.deliveries.values()]
    tries = stage.sink.calls
    assert tries < 15, "a channel that is silent is left alone"
    stage.sink.fault = None
    await stage.passes(130, step=5)
    assert [delivery_id for _, _, delivery_id in stage.sink.taken] == waiting
    assert not stage.state.deliveries
    first = next(iter(stage.state.delivered.values()))
    assert first.attempts[0].error == "nobody there"


@pytest.mark.parametrize("new_leader", [False, True])
async def test_notices_arrive_in_order_also_after_a_failed_try(stage, new_leader):
    stage.join("n1", leads=True)
    stage.sink.fault = DOWN
    await stage.fails()
    await stage.settle()
    await stage.clock.advance(0.01)
    await stage.ends(await stage.starts("job"), "succeeded")
    stage.sink.fault = None
    if new_leader:
        await stage.kill("n1")
        stage.join("n2", leads=True)
    await stage.passes(20, step=0.5)
    assert stage.sink.kinds() == ["failure", "recovery"]


async def test_a_channel_that_asks_for_time_gets_it_and_less_at_once_from_then_on(stage):
    tried = []

    def fault(_):
        tried.append((stage.clock.now() - NOON).total_seconds())
        return HURRIED if len(tried) == 2 else None

    stage.join("n1", leads=True)
    stage.sink.fault = fault
    for _ in range(5):
        await stage.fails()
    await stage.passes(12, step=0.5)
    assert tried == [0.5, 0.5, 5.5, 6.6, 7.7, 8.8]
    assert len(stage.sink.taken) == 5


@pytest.mark.parametrize(
    ("kind", "apart"), [("webhook", 0), ("slack", 1.1), ("telegram", 3.1), ("email", 0)]
)
async def test_a_service_is_given_notices_no_faster_than_it_wants_them(stage, kind, apart):
    tried = []
    stage.sink.fault = lambda _: tried.append((stage.clock.now() - NOON).total_seconds())
    await stage.channel("ops", kind)
    stage.join("n1", leads=True)
    for _ in range(4):
        await stage.fails()
    await stage.passes(12, step=0.1)
    steps = [round(later - earlier, 1) for earlier, later in pairwise(tried)]
    assert steps == [apart] * 3


async def test_a_clock_that_is_set_back_holds_no_notice_back(stage):
    stage.join("n1", leads=True)
    stage.sink.fault = REFUSED
    await stage.fails()
    await stage.settle()
    stage.sink.fault = None
    stage.clock.step(-2 * 86400)
    await stage.passes(10)
    assert stage.sink.kinds() == ["failure"]


async def test_a_leader_that_dies_before_it_delivers_leaves_it_to_the_next(stage):
    stage.sink.slow = asyncio.get_running_loop().create_future()
    stage.join("n1", leads=True)
    stage.join("n2")
    await stage.fails()
    await stage.settle()
    assert stage.sink.calls == 1
    await stage.kill("n1")
    assert len(stage.state.deliveries) == 1
    stage.sink.slow = None
    stage.seats["n2"].lead(True)
    await stage.settle()
    assert stage.sink.kinds() == ["failure"]
    (done,) = stage.state.delivered.values()
    assert done.attempts[-1].by == "node:n2"


async def test_what_arrived_and_was_not_confirmed_comes_again_under_the_same_id(stage):
    seat = stage.join("n1", leads=True)
    gate = asyncio.get_running_loop().create_future()

    async def never(command, **_):
        await gate

    seat.propose = never
    await stage.fails()
    await stage.settle()
    assert stage.sink.kinds() == ["failure"]
    await stage.kill("n1")
    stage.join("n2", leads=True)
    await stage.settle()
    (first, second) = stage.sink.taken
    assert first == second
    assert not stage.state.deliveries


async def test_who_stops_leading_stops_speaking(stage):
    stage.sink.fault = DOWN
    seat = stage.join("n1", leads=True)
    await stage.fails()
    await stage.settle()
    seat.lead(False)
    await stage.passes(300, step=10)
    assert stage.sink.calls == 1


async def test_one_notice_that_is_refused_keeps_no_other_back(stage):
    stage.join("n1", leads=True)
    await stage.job("odd")
    stage.sink.fault = lambda delivery: REFUSED if delivery.notice.job == "odd" else None
    await stage.fails("odd")
    await stage.fails("job")
    await stage.settle()
    assert stage.sink.kinds() == ["failure"]
    (left,) = stage.state.deliveries.values()
    assert (left.notice.job, left.attempts[0].error) == ("odd", "answered 400")


@pytest.mark.parametrize(("level", "calls"), [(1, 1), (2, 2)])
async def test_who_is_left_gets_it_later_when_that_can_be_agreed_on(stage, level, calls):
    stage.state.level = level
    stage.join("n1", leads=True)
    stage.sink.fault = lambda delivery: None if delivery.left else PARTLY
    await stage.fails()
    await stage.passes(20)
    assert stage.sink.calls == calls, "nobody gets it twice"
    (done,) = stage.state.delivered.values()
    assert done.detail == ("rejected for gone@example.com: 550" if level > 1 else "")


async def test_a_slow_channel_keeps_no_other_back(stage):
    await stage.channel("team")
    await stage.job("other", notify=Notify(channels=("team",)))
    stage.join("n1", leads=True)
    stage.sink.slow = asyncio.get_running_loop().create_future()
    await stage.fails("job")
    await stage.settle()
    stage.sink.slow = None
    await stage.fails("other")
    await stage.settle()
    assert [name for name, _, _ in stage.sink.taken] == ["team"]


async def test_a_fault_of_ours_is_an_attempt_that_failed(stage, caplog):
    stage.join("n1", leads=True)
    stage.sink.fault = RuntimeError("oh")
    await stage.fails()
    await stage.settle()
    assert "internal error while sending a notification to ops" in caplog.text
    (left,) = stage.state.deliveries.values()
    assert left.tries == 1
    stage.sink.fault = None
    await stage.passes(20)
    assert stage.sink.kinds() == ["failure"]


async def test_silence_and_long_runs_are_noticed_by_the_leader(stage):
    await stage.job("quiet", expect_within_seconds=60)
    await stage.job("slow", notify=Notify(too_long_seconds=30))
    stage.join("n1", leads=True)
    run = await stage.starts("slow")
    await stage.passes(29)
    assert stage.sink.kinds() == []
    await stage.passes(7)
    assert stage.sink.kinds() == ["too_long"]
    await stage.passes(31)
    assert stage.sink.kinds() == ["too_long", "late"]
    await stage.passes(120, step=5)
    assert stage.sink.kinds() == ["too_long", "late"]
    await stage.ends(run, "succeeded")
    await stage.ends(await stage.starts("quiet"), "succeeded")
    await stage.settle()
    assert stage.sink.kinds()[2:] == ["recovery", "recovery"]
