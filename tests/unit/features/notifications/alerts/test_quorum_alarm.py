"""A node without a majority says so by itself, once, and says when it is over. And signs of life."""

import asyncio
from contextlib import asynccontextmanager
from itertools import pairwise

import pytest

from croncord.domain.notifications.model import Heartbeat as HeartbeatRule
from croncord.domain.notifications.model import NotifySettings
from croncord.features.notifications.alerts.quorum import QuorumAlarm
from croncord.features.notifications.cluster_heartbeat import Heartbeat
from croncord.service.supervisor import Supervisor
from croncord.state.notifications.channels import SetNotifySettings
from tests.support.state.notifier_cluster import DOWN, Seat, Sink, open_harness
from tests.support.system import small_disk


@asynccontextmanager
async def watched(harness, tmp_path, name="n2"):
    seat, sink = Seat(harness.replica, name), Sink()
    alarm = QuorumAlarm(
        name=name, replica=seat, clock=harness.clock, send=sink.send, file=tmp_path / "alert"
    )
    task = asyncio.create_task(alarm.run())
    await harness.settle()
    yield seat, sink
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)


async def test_a_quorum_loss_and_its_end_are_each_notified_once(harness, tmp_path):
    async with watched(harness, tmp_path) as (seat, sink):
        seat.has_quorum = False
        await harness.passes(19)
        assert sink.kinds() == []
        await harness.passes(3)
        assert sink.kinds() == ["no_quorum"]
        await harness.passes(300, step=5)
        assert sink.kinds() == ["no_quorum"]
        seat.has_quorum = True
        await harness.passes(5)
        assert sink.kinds() == ["no_quorum", "quorum"]
        seat.has_quorum = False
        await harness.passes(30)
        assert sink.kinds() == ["no_quorum", "quorum", "no_quorum"]


@pytest.mark.parametrize("refusal", ["Cannot write the Raft journal in /x: Input/output error", ""])
async def test_alert_names_the_write_error_of_the_journal(harness, tmp_path, refusal):
    details = []
    async with watched(harness, tmp_path) as (seat, sink):
        sink.fault = lambda delivery: details.append(delivery.notice.detail)
        seat.has_quorum, seat.refusal = False, refusal
        await harness.passes(30, step=5)
        seat.has_quorum, seat.refusal = True, ""
        await harness.passes(5)
    assert details == [refusal, ""]


async def test_the_end_is_sent_once_after_a_restart(harness, tmp_path):
    for has_quorum, kinds in ((False, ["no_quorum"]), (True, ["quorum"]), (True, [])):
        async with watched(harness, tmp_path) as (seat, sink):
            seat.has_quorum = has_quorum
            await harness.passes(30, step=5)
            assert sink.kinds() == kinds


@pytest.mark.heavy
async def test_the_end_is_sent_after_a_restart_with_a_full_disk(harness, tmp_path):
    with small_disk.mounted(tmp_path / "disk", "size=1m") as disk:
        for has_quorum, kinds in ((False, ["no_quorum"]), (True, ["quorum"]), (True, [])):
            async with watched(harness, disk) as (seat, sink):
                small_disk.fill(disk)
                seat.has_quorum = has_quorum
                await harness.passes(30, step=5)
                assert sink.kinds() == kinds


async def test_an_election_is_no_loss(harness, tmp_path):
    async with watched(harness, tmp_path) as (seat, sink):
        for _ in range(5):
            seat.has_quorum = False
            await harness.passes(10)
            seat.has_quorum = True
            await harness.passes(2)
        assert sink.calls == 0


async def test_undelivered_notifications_arrive_later_and_in_order(harness, tmp_path):
    async with watched(harness, tmp_path) as (seat, sink):
        sink.fault = DOWN
        seat.has_quorum = False
        await harness.passes(40)
        seat.has_quorum = True
        await harness.passes(600, step=10)
        sink.fault = None
        await harness.passes(130, step=5)
        assert sink.kinds() == ["no_quorum", "quorum"]


@pytest.mark.parametrize("why", ["an observer", "nobody wants to know", "no channel"])
async def test_nothing_is_sent_without_a_change(harness, tmp_path, why):
    if why != "an observer":
        channels = () if why == "no channel" else ("ops",)
        rule = NotifySettings(channels=channels, no_quorum=why == "no channel")
        await harness.do(SetNotifySettings(at=harness.clock.now(), settings=rule))
    async with watched(harness, tmp_path, "n9" if why == "an observer" else "n2") as (seat, sink):
        seat.has_quorum = False
        await harness.passes(60)
        seat.has_quorum = True
        await harness.passes(10)
        assert sink.calls == 0


async def test_only_a_leader_with_a_quorum_gives_signs_of_life(caplog):
    async with open_harness() as harness:
        beats = []

        async def beat(_state):
            beats.append(harness.clock.monotonic())
            if len(beats) == 2:
                raise DOWN

        seat = Seat(harness.replica, "n1")
        heartbeat = Heartbeat(replica=seat, clock=harness.clock, beat=beat)
        task = asyncio.create_task(heartbeat.run())
        seat.leads = True
        await harness.passes(20)
        assert beats == []
        rule = NotifySettings(heartbeat=HeartbeatRule(shown="https://x/…", every_seconds=10))
        await harness.do(SetNotifySettings(at=harness.clock.now(), settings=rule))
        await harness.passes(35)
        assert [later - first for first, later in pairwise(beats)] == [10] * 3
        assert caplog.text.count("the dead man's switch") == 2
        seat.has_quorum = False
        await harness.passes(30)
        seat.has_quorum, seat.leads = True, False
        await harness.passes(30)
        assert len(beats) == 4
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)


async def test_restarted_alarm_sends_the_notification_on_which_it_failed(harness, tmp_path):
    seat, sink = Seat(harness.replica, "n2"), Sink()
    seat.has_quorum, sink.fault = False, KeyError()
    alarm = QuorumAlarm(
        name="n2", replica=seat, clock=harness.clock, send=sink.send, file=tmp_path / "alert"
    )
    async with asyncio.TaskGroup() as group:
        task = group.create_task(Supervisor(harness.clock).run("quorum-alarm", alarm.run))
        await harness.passes(30)
        assert sink.calls > 1
        sink.fault = None
        await harness.passes(30)
        assert sink.kinds() == ["no_quorum"]
        task.cancel()
