"""Whose clock is asked when, and how far this machine's is from the leader's time."""

from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import pytest

from croncord.clock.cluster import ClockReading, ClusterClock
from croncord.errors import Unreachable
from croncord.node.peers.clock_watch import ClockWatch
from croncord.node.peers.node_reports import NodeReports
from croncord.protocol.vitals import NodeReport
from tests.support.builders import node, vitals
from tests.support.manual_clock import ManualClock

NOON = datetime(2026, 11, 24, 12, tzinfo=UTC)


class Others:
    """Nodes n2 and n3; n2 leads. They answer after 40 ms, by clocks that are right."""

    def __init__(self):
        self.machine = ManualClock(NOON)
        self.clock = ClusterClock(self.machine)
        self.book = NodeReports(self.clock)
        self.asked = []
        self.trouble = {}
        members = ("n1", "n2", "n3")
        replica = SimpleNamespace(
            status=lambda: SimpleNamespace(leader="n2", members=members),
            state=SimpleNamespace(nodes={name: node(name) for name in members}),
        )
        self.watch = ClockWatch(
            name="n1", replica=replica, clock=self.clock, book=self.book, ask=self.answer
        )

    async def answer(self, address):
        self.asked.append(address)
        if address in self.trouble:
            raise self.trouble[address]
        true = NOON + timedelta(seconds=self.machine.boottime() + 0.04)
        await self.machine.advance(0.08)
        return ClockReading(machine=true, now=true)

    async def pass_time(self, seconds):
        """Look once a second."""
        for _ in range(seconds):
            await self.machine.advance(1)
            await self.watch.look()


@pytest.fixture
def others():
    return Others()


async def test_the_leader_is_asked_often_and_everybody_while_the_own_clock_is_in_question(others):
    await others.pass_time(20)
    leader, voter = node("n2").http, node("n3").http
    assert (others.asked.count(leader), others.asked.count(voter)) == (4, 1)
    others.machine.step(86400)
    others.asked.clear()
    await others.pass_time(2)
    assert others.asked == [leader, voter] * 2


async def test_the_offset_to_the_leader_is_measured_both_ways(others):
    await others.watch.look()
    assert others.watch.ahead_of_leader_ms() == 0
    others.machine.step(-0.02)
    assert others.watch.ahead_of_leader_ms() == -20


async def test_the_last_reported_offset_stands_until_the_leaders_clock_is_read(others):
    others.trouble = {node("n2").http: Unreachable("no route")}
    await others.watch.look()
    report = NodeReport(vitals=vitals("n1", NOON), age_seconds=0, clock_offset_ms=-7)
    others.book.apply([report], {"n1": 0})
    assert others.watch.ahead_of_leader_ms() == -7


async def test_the_wait_for_an_unresponsive_node_is_bounded(others):
    others.trouble = {node(name).http: Unreachable("no answer") for name in ("n2", "n3")}
    await others.watch.look()
    assert others.clock.is_settled
    assert others.watch.ahead_of_leader_ms() == 0
