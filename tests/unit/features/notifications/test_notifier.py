"""Notices reach their channels, whatever fails on the way, and nothing else waits for them."""

import asyncio
from itertools import pairwise

import pytest

from croncord.domain.notifications.model import Notify
from croncord.features.notifications.channels.webhook import DeliveryError
from croncord.features.notifications.notifier import Notifier
from croncord.state.notifications.deliveries import SendTest
from tests.support.builders import NOON
from tests.support.state.notifier_cluster import DOWN, HURRIED, REFUSED

PARTLY = DeliveryError(
    "450", reached=True, left=("ada@example.com",), refused="rejected for gone@example.com: 550"
)


async def test_a_failure_arrives_and_is_confirmed(harness):
    harness.join("n1", leads=True)
    await harness.fails()
    await harness.settle()
    assert harness.sink.kinds() == ["failure"]
    assert not harness.state.deliveries
    (done,) = harness.state.delivered.values()
    assert (done.state, done.attempts[0].by) == ("delivered", "node:n1")


@pytest.mark.parametrize("obstacle", ["slow", "down"])
async def test_results_wake_the_notifier_only_if_it_can_send(harness, monkeypatch, obstacle):
    rounds, one_round, sink = [], Notifier._round, harness.sink
    monkeypatch.setattr(Notifier, "_round", lambda self: rounds.append(self) or one_round(self))
    harness.join("n1", leads=True)
    harness.join("n2")
    answer = asyncio.get_running_loop().create_future()
    sink.slow, sink.fault = (answer, None) if obstacle == "slow" else (None, HURRIED)
    await harness.channel("team")
    await harness.job("other", notify=Notify(channels=("team",)))
    await harness.fails()
    await harness.settle()
    rounds.clear()
    for _ in range(3):
        await harness.fails()
        await harness.settle()
    assert rounds == []
    sink.slow = sink.fault = None
    await harness.fails("other")
    await harness.settle()
    assert [channel for channel, *_ in sink.taken] == ["team"]
    answer.set_result(None)
    await harness.passes(15)
    assert len(sink.taken) == 5


async def test_a_follower_says_nothing(harness):
    harness.join("n2")
    await harness.fails()
    await harness.passes(30)
    assert harness.sink.calls == 0
    assert len(harness.state.deliveries) == 1


@pytest.mark.heavy
async def test_a_sink_that_is_down_for_ten_minutes_loses_nothing(harness):
    harness.join("n1", leads=True)
    harness.sink.fault = DOWN
    for _ in range(60):
        await harness.fails()
        await harness.passes(10, step=5)
    assert harness.sink.taken == []
    assert len(harness.state.deliveries) == 60
    waiting = [delivery.id for delivery in harness.state.deliveries.values()]
    tries = harness.sink.calls
    assert tries < 15, "a channel that is silent is left alone"
    harness.sink.fault = None
    await harness.passes(120, step=5)
    assert [delivery_id for _, _, delivery_id in harness.sink.taken] == waiting
    assert not harness.state.deliveries
    first = next(iter(harness.state.delivered.values()))
    assert first.attempts[0].error == "nobody there"


@pytest.mark.parametrize("new_leader", [False, True])
async def test_notifications_arrive_in_order_also_after_a_failed_attempt(harness, new_leader):
    harness.join("n1", leads=True)
    harness.sink.fault = DOWN
    await harness.fails()
    await harness.settle()
    await harness.clock.advance(0.01)
    await harness.ends(await harness.starts("job"), "succeeded")
    harness.sink.fault = None
    if new_leader:
        await harness.kill("n1")
        harness.join("n2", leads=True)
    await harness.passes(20, step=0.5)
    assert harness.sink.kinds() == ["failure", "recovery"]


async def test_a_channel_that_asks_for_time_gets_it_and_less_at_once_from_then_on(harness):
    tried = []

    def fault(_):
        tried.append((harness.clock.now() - NOON).total_seconds())
        return HURRIED if len(tried) == 2 else None

    harness.join("n1", leads=True)
    harness.sink.fault = fault
    for _ in range(5):
        await harness.fails()
    await harness.passes(12, step=0.5)
    assert tried == [0.5, 0.5, 5.5, 7.0, 8.5, 10.0], "1.1 s apart, in steps of 0.5 s"
    assert len(harness.sink.taken) == 5


@pytest.mark.parametrize(
    ("kind", "apart"), [("webhook", 0), ("slack", 1.1), ("telegram", 3.1), ("email", 0)]
)
async def test_notifications_respect_the_rate_limit_of_a_service(harness, kind, apart):
    tried = []
    harness.sink.fault = lambda _: tried.append((harness.clock.now() - NOON).total_seconds())
    await harness.channel("ops", kind)
    harness.join("n1", leads=True)
    for _ in range(4):
        await harness.fails()
    await harness.passes(13, step=0.1)
    steps = [round(later - earlier, 1) for earlier, later in pairwise(tried)]
    assert len(steps) == 3
    assert all(apart <= it < apart + 0.15 for it in steps)


async def test_a_clock_that_is_set_back_delays_no_notification(harness):
    harness.join("n1", leads=True)
    harness.sink.fault = REFUSED
    await harness.fails()
    await harness.settle()
    harness.sink.fault = None
    harness.clock.step(-2 * 86400)
    await harness.passes(10)
    assert harness.sink.kinds() == ["failure"]


async def test_a_leader_that_dies_before_it_delivers_leaves_it_to_the_next(harness):
    harness.sink.slow = asyncio.get_running_loop().create_future()
    harness.join("n1", leads=True)
    harness.join("n2")
    await harness.fails()
    await harness.settle()
    assert harness.sink.calls == 1
    await harness.kill("n1")
    assert len(harness.state.deliveries) == 1
    harness.sink.slow = None
    harness.seats["n2"].lead(True)
    await harness.settle()
    assert harness.sink.kinds() == ["failure"]
    (done,) = harness.state.delivered.values()
    assert done.attempts[-1].by == "node:n2"


async def test_what_arrived_and_was_not_confirmed_comes_again_under_the_same_id(harness):
    seat = harness.join("n1", leads=True)
    gate = asyncio.get_running_loop().create_future()

    async def never(command, **_):
        await gate

    seat.propose = never
    await harness.fails()
    await harness.settle()
    assert harness.sink.kinds() == ["failure"]
    await harness.kill("n1")
    harness.join("n2", leads=True)
    await harness.settle()
    (first, second) = harness.sink.taken
    assert first == second
    assert not harness.state.deliveries


async def test_a_former_leader_stops_sending(harness):
    harness.sink.fault = DOWN
    seat = harness.join("n1", leads=True)
    await harness.fails()
    await harness.settle()
    seat.lead(False)
    await harness.passes(300, step=10)
    assert harness.sink.calls == 1


async def test_a_rejected_notification_delays_no_other(harness):
    harness.join("n1", leads=True)
    await harness.job("odd")
    harness.sink.fault = lambda delivery: REFUSED if delivery.notice.job == "odd" else None
    await harness.fails("odd")
    await harness.fails("job")
    await harness.settle()
    assert harness.sink.kinds() == ["failure"]
    (left,) = harness.state.deliveries.values()
    assert (left.notice.job, left.attempts[0].error) == ("odd", "answered 400")


async def test_remaining_recipients_are_notified_later(harness):
    harness.join("n1", leads=True)
    harness.sink.fault = lambda delivery: None if delivery.left else PARTLY
    await harness.fails()
    await harness.passes(20)
    assert harness.sink.calls == 2, "nobody gets it twice"
    (done,) = harness.state.delivered.values()
    assert done.detail == "rejected for gone@example.com: 550"


async def test_a_slow_channel_keeps_no_other_back(harness):
    await harness.channel("team")
    await harness.job("other", notify=Notify(channels=("team",)))
    harness.join("n1", leads=True)
    harness.sink.slow = asyncio.get_running_loop().create_future()
    await harness.fails("job")
    await harness.settle()
    harness.sink.slow = None
    await harness.fails("other")
    await harness.settle()
    assert [name for name, _, _ in harness.sink.taken] == ["team"]


async def test_a_fault_of_ours_is_an_attempt_that_failed(harness, caplog):
    harness.join("n1", leads=True)
    harness.sink.fault = RuntimeError("oh")
    await harness.fails()
    await harness.settle()
    assert "internal error while sending a notification to ops" in caplog.text
    (left,) = harness.state.deliveries.values()
    assert left.tries == 1
    harness.sink.fault = None
    await harness.passes(20)
    assert harness.sink.kinds() == ["failure"]


async def test_silence_and_long_runs_are_noticed_by_the_leader(harness):
    await harness.job("quiet", expect_within_seconds=60)
    await harness.job("slow", notify=Notify(too_long_seconds=30))
    harness.join("n1", leads=True)
    run = await harness.starts("slow")
    await harness.passes(29)
    assert harness.sink.kinds() == []
    await harness.passes(7)
    assert harness.sink.kinds() == ["too_long"]
    await harness.passes(31)
    assert harness.sink.kinds() == ["too_long", "late"]
    await harness.passes(120, step=5)
    assert harness.sink.kinds() == ["too_long", "late"]
    await harness.ends(run, "succeeded")
    await harness.ends(await harness.starts("quiet"), "succeeded")
    await harness.settle()
    assert harness.sink.kinds()[2:] == ["recovery", "recovery"]


@pytest.mark.parametrize(("has_crashed", "kinds"), [(True, ["lost"]), (False, ["too_long"])])
async def test_a_new_leader_waits_for_a_result_before_it_reports_a_long_run(
    harness, has_crashed, kinds
):
    await harness.job("slow", notify=Notify(too_long_seconds=30))
    run = await harness.starts("slow")
    await harness.passes(600, step=600)
    harness.join("n1", leads=True)
    await harness.passes(3)
    if has_crashed:
        await harness.ends(run, "lost")
    await harness.passes(13)
    assert harness.sink.kinds() == kinds


async def test_a_channel_test_does_not_wait_for_the_next_retry(harness):
    async def send_test(key):
        await harness.do(SendTest(at=harness.clock.now(), by="ada", delivery_id=key, channel="ops"))
        await harness.settle()

    harness.join("n1", leads=True)
    harness.sink.fault = DOWN
    await harness.fails()
    await harness.settle()
    await send_test("test-1")
    assert harness.sink.calls == 2
    harness.sink.fault = None
    await send_test("test-2")
    assert harness.sink.kinds() == ["test", "failure", "test"]
