"""A node's word to the leader, about once a second and whenever there is another one."""

import asyncio
from functools import partial
from types import SimpleNamespace

import msgspec
import pytest

from croncord.clock import SystemClock
from croncord.domain.model import JobSpec
from croncord.errors import Unreachable
from croncord.node.peers.node_reports import NodeReports
from croncord.node.peers.reporter import Reporter
from croncord.protocol.node_table import pack
from croncord.state.cluster.nodes import PutNode
from croncord.state.jobs import PutJob
from croncord.state.runs.manual import TriggerRun
from tests.support.backend.solo_replica import SoloReplica
from tests.support.builders import NOON, node, vitals
from tests.support.waiting import HANG_SECONDS

NO_CHANGES = pack(NodeReports(SystemClock()).changes((0, 0), 1, []))


class Follower:
    """The replica as a follower sees it; who leads is said here."""

    def __init__(self, replica):
        self.leader = None
        self.state = replica.state
        self._replica = replica
        self._listener = None

    def status(self):
        return msgspec.structs.replace(self._replica.status(), role="follower", leader=self.leader)

    def on_status_change(self, listener):
        self._listener = listener
        return lambda: None

    def follow(self, leader):
        self.leader = leader
        self._listener(self.status())


class Mailbox:
    """Who was reported to; one that is dead never answers."""

    def __init__(self, dead):
        self.dead = dead
        self.asked = asyncio.Queue()

    async def sync_table(self, leader_http, _vitals):
        self.asked.put_nowait(leader_http)
        if leader_http == self.dead:
            await asyncio.Event().wait()
        return NO_CHANGES


def measure(_runs, _index):
    return vitals("n3", NOON)


async def test_a_new_leader_gets_a_report_at_once_and_the_old_one_is_not_waited_for(monkeypatch):
    monkeypatch.setattr("croncord.node.peers.reporter.PERIOD_SECONDS", 3600)
    replica = SoloReplica("n3")
    await replica.start()
    for name in ("n1", "n2", "n3"):
        await replica.propose(PutNode(at=NOON, node=node(name)))
    follower, mailbox, clock = Follower(replica), Mailbox(dead="http://n1"), SystemClock()
    follower.leader = "n1"
    reporter = Reporter(
        name="n3",
        replica=follower,
        clock=clock,
        book=NodeReports(clock),
        peers=mailbox,
        measure=measure,
        is_caught_up=lambda: True,
    )
    reporting = asyncio.create_task(reporter.run())
    assert await mailbox.asked.get() == "http://n1"
    follower.follow("n2")
    follower.follow("n2")
    async with asyncio.timeout(HANG_SECONDS):
        assert await mailbox.asked.get() == "http://n2"
    assert mailbox.asked.empty()
    reporting.cancel()
    await asyncio.wait([reporting])
    await replica.stop()


async def reports_in_six_periods(replica, *, each_period=None, is_reachable=True):
    sent, periods = [], iter(range(6))

    async def sync_table(_leader_http, report):
        sent.append(report)
        if not is_reachable:
            raise Unreachable("n1 is not responding")
        return NO_CHANGES

    async def next_period(_monotonic):
        if next(periods) == 5:
            raise asyncio.CancelledError
        if each_period:
            await each_period()
        return False

    follower, clock = Follower(replica), SystemClock()
    follower.leader = "n1"
    reporter = Reporter(
        name="n3",
        replica=follower,
        clock=clock,
        book=NodeReports(clock),
        peers=SimpleNamespace(sync_table=sync_table),
        measure=measure,
        is_caught_up=lambda: True,
    )
    reporter._leader_changes_before = next_period
    with pytest.raises(asyncio.CancelledError):
        await reporter.run()
    return len(sent)


async def test_every_second_report_is_omitted_only_in_an_idle_and_healthy_cluster():
    replica = SoloReplica("n3")
    await replica.start()
    register = partial(replica.propose, PutNode(at=NOON, node=node("n1")))
    await register()
    assert await reports_in_six_periods(replica) == 3
    assert await reports_in_six_periods(replica, each_period=register) == 6
    assert await reports_in_six_periods(replica, is_reachable=False) == 6

    for unusual in ({"role": "worker"}, {"up": False}):
        replica.state.nodes["n2"] = msgspec.structs.replace(node("n2"), **unusual)
        assert await reports_in_six_periods(replica) == 6
    del replica.state.nodes["n2"]

    spec = JobSpec(name="job", script="true")
    await replica.propose(PutJob(at=NOON, job_id="job", spec=spec, next_due=None))
    await replica.propose(TriggerRun(at=NOON, job_id="job", run_id="run"))
    assert await reports_in_six_periods(replica) == 6
    await replica.stop()
