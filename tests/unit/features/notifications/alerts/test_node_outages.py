"""A node that stays down causes one alert and one recovery, and nothing else does."""

from datetime import timedelta

import pytest
from msgspec.structs import replace

from croncord.domain.model import Target
from croncord.domain.notifications.text import payload, text
from croncord.domain.runs.lifecycle import Reason, Trigger
from croncord.features.notifications.alerts.node_outages import JOBS_NAMED, NodeOutages
from croncord.state.cluster.nodes import DrainNode, PutNode, RemoveNode
from croncord.state.notifications.node_alerts import NODE_ALERTS, RaiseNodeAlert, RecoverNodes
from tests.support.builders import NOON, node
from tests.support.manual_clock import ManualClock
from tests.support.state.alert_cluster import AlertCluster
from tests.support.state.why_cluster import StillReplica

STEP = 2


class Member(StillReplica):
    def __init__(self, cluster, name):
        super().__init__(cluster)
        self._name = name

    def status(self):
        role = "leader" if self._cluster.leader == self._name else "follower"
        return replace(super().status(), role=role, has_quorum=self._cluster.has_quorum)

    async def propose(self, command):
        return self._cluster.do(command)


class Outages(AlertCluster):
    """The planner marks nodes up and down, and n1 and n3 run the alert task."""

    def __init__(self, workers=0):
        super().__init__()
        self.clock, self.has_quorum = ManualClock(NOON), True
        self.down = set()
        self.workers = [f"w{number:02}" for number in range(workers)]
        for name in self.workers:
            self.do(PutNode(at=NOON, node=node(name, role="worker")))
        self.start_members()

    def start_members(self):
        self.tasks = [
            NodeOutages(name=name, replica=Member(self, name), clock=self.clock)
            for name in ("n1", "n3")
        ]

    def elect(self, name):
        self.restart()
        self.leader, self.silent = name, {}

    async def passes(self, seconds):
        for _ in range(seconds // STEP):
            await self.clock.advance(STEP)
            self.now = self.clock.now()
            self.silent = {name: self.silent.get(name, 0) + STEP for name in self.down}
            self.quiet = frozenset(self.down)
            if self.has_quorum:
                self.decide()
            for task in self.tasks:
                await task.run_once()


async def test_a_node_that_stays_down_causes_one_alert_with_its_jobs_and_one_recovery():
    cluster = Outages()
    cluster.do(PutNode(at=NOON, node=node("n2", labels={"disk": "big"})))
    cluster.add_job("by-name", "@manual", target=Target(nodes=("n2",)))
    cluster.add_job("by-label", "@manual", target=Target(labels={"disk": "big"}))
    cluster.add_job("paused", "@manual", target=Target(nodes=("n2",)), paused=True)
    cluster.add_job("either", "@manual", target=Target(nodes=("n2", "n3")))
    cluster.add_job("nowhere", "@manual", target=Target(nodes=("n9",)))
    cluster.down = {"n2"}
    await cluster.passes(58)
    assert cluster.kinds() == []
    await cluster.passes(6)
    (alert,) = cluster.notifications()
    assert text(alert).split("\n") == [
        "CronCord: node n2 is down.",
        "Down since 2026-11-24 12:00:06 UTC.",
        "Jobs that no other node can run: by-label, by-name.",
    ]
    body = payload("id", alert, cluster_id="c", url="https://cron.example")
    assert (body["node"], body["link"]) == ("n2", "https://cron.example/nodes")
    assert body["outage"]["jobs"] == ("by-label", "by-name")
    await cluster.passes(200)
    cluster.down = set()
    await cluster.passes(4)
    assert cluster.headlines() == ["node n2 is down", "node n2 is up again"]
    assert not NODE_ALERTS.of(cluster.state)


async def test_an_alert_names_a_limited_number_of_jobs():
    cluster = Outages()
    for number in range(JOBS_NAMED + 2):
        cluster.add_job(f"job{number:02}", "@manual", target=Target(nodes=("n2",)))
    cluster.down = {"n2"}
    await cluster.passes(64)
    assert text(cluster.notifications()[0]).endswith("job18, job19 and 2 more.")


async def test_removing_the_node_ends_the_alert_and_draining_it_does_not():
    cluster = Outages()
    cluster.down = {"n2"}
    await cluster.passes(64)
    cluster.do(DrainNode(at=cluster.now, name="n2", draining=True))
    await cluster.passes(40)
    assert cluster.kinds() == ["node_down"]
    cluster.do(RemoveNode(at=cluster.now, name="n2"))
    await cluster.passes(4)
    assert cluster.headlines() == ["node n2 is down", "node n2 was removed"]


async def test_restarts_one_after_another_cause_no_alert():
    cluster = Outages(workers=2)
    for name in ("n2", "w00", "w01", "n2"):
        cluster.down = {name}
        await cluster.passes(50)
    assert cluster.kinds() == []


@pytest.mark.parametrize(
    "fields", [{"draining": True}, {"ephemeral_seconds": 3600}, {"joining": True, "up": False}]
)
async def test_a_node_that_is_not_expected_to_run_causes_no_alert(fields):
    cluster = Outages()
    cluster.do(PutNode(at=NOON, node=node("w1", role="worker", **fields)))
    cluster.down = {"w1"}
    await cluster.passes(120)
    assert not cluster.state.nodes["w1"].up
    assert cluster.kinds() == []


async def test_an_undrained_node_has_a_minute_to_start_and_keeps_its_down_time():
    cluster = Outages()
    cluster.do(DrainNode(at=NOON, name="n2", draining=True))
    cluster.down = {"n2"}
    await cluster.passes(100)
    cluster.do(DrainNode(at=cluster.now, name="n2", draining=False))
    await cluster.passes(50)
    assert cluster.kinds() == []
    await cluster.passes(10)
    assert [it.since for it in cluster.notifications()] == [NOON + timedelta(seconds=6)]


@pytest.mark.heavy
async def test_fifty_nodes_that_fail_together_cause_one_message():
    cluster = Outages(workers=50)
    for start in range(0, 50, 10):
        cluster.down |= {*cluster.workers[start : start + 10]}
        await cluster.passes(6)
    await cluster.passes(90)
    assert cluster.headlines() == ["50 nodes are down"]
    assert "w49" in text(cluster.notifications()[0])
    for start in range(0, 50, 10):
        cluster.down -= {*cluster.workers[start : start + 10]}
        await cluster.passes(6)
    assert cluster.headlines()[1:] == ["50 nodes are up again"]


async def test_nodes_that_keep_failing_do_not_hold_back_the_first_alert():
    cluster = Outages(workers=5)
    for name in cluster.workers:
        cluster.down.add(name)
        await cluster.passes(20)
    assert cluster.headlines() == ["nodes w00, w01 are down"]


async def test_a_partial_recovery_leaves_the_alert_open_for_the_other_nodes():
    cluster = Outages(workers=2)
    cluster.down = {"w00", "w01"}
    await cluster.passes(64)
    cluster.down = {"w01"}
    await cluster.passes(40)
    cluster.down = {"w00", "w01"}
    await cluster.passes(64)
    assert cluster.headlines() == [
        "nodes w00, w01 are down",
        "1 node is still down, but node w00 is up again",
        "node w00 is down",
    ]


async def test_leader_changes_neither_delay_nor_repeat_nor_end_the_alert():
    cluster = Outages()
    cluster.down = {"n2"}
    for leader in ("n3", "n1", "n3"):
        await cluster.passes(20)
        cluster.elect(leader)
    await cluster.passes(4)
    assert cluster.kinds() == ["node_down"]
    cluster.elect("n1")
    cluster.start_members()
    await cluster.passes(120)
    assert cluster.kinds() == ["node_down"]
    assert cluster.state.nodes["n2"].changed_at == NOON + timedelta(seconds=6)


@pytest.mark.parametrize("members_restart", [True, False])
@pytest.mark.parametrize(("comes_back", "kinds"), [(True, []), (False, ["node_down"])])
async def test_time_without_a_quorum_does_not_count(members_restart, comes_back, kinds):
    cluster = Outages()
    cluster.down = {"n2"}
    await cluster.passes(10)
    cluster.has_quorum = False
    await cluster.passes(300)
    cluster.has_quorum = True
    cluster.elect("n3")
    if members_restart:
        cluster.start_members()
    await cluster.passes(30)
    cluster.down = set() if comes_back else {"n2"}
    await cluster.passes(40)
    assert cluster.kinds() == kinds


async def test_outdated_and_repeated_commands_change_nothing():
    cluster = Outages()
    cluster.down = {"n2"}
    await cluster.passes(64)
    (outage_id,) = NODE_ALERTS.of(cluster.state)
    await cluster.passes(2)
    cluster.do(RaiseNodeAlert(at=cluster.now, term=1, nodes=("n2", "n3", "n9")))
    for each in (outage_id, "unknown"):
        cluster.do(RecoverNodes(at=cluster.now, term=1, outage_id=each))
    assert cluster.kinds() == ["node_down"]


@pytest.mark.parametrize(
    ("minutes", "trigger", "alerts"),
    [(1, "schedule", 1), (61, "schedule", 3), (1, "manual", 3)],
)
def test_a_series_of_runs_without_a_node_causes_one_alert(minutes, trigger, alerts):
    cluster = AlertCluster()
    job = cluster.add_job(schedule="@manual")
    for _ in range(2):
        for _ in range(3):
            cluster.record(job, "missed", Reason.NODE_DOWN, trigger=Trigger(trigger))
            cluster.now += timedelta(minutes=minutes)
        cluster.record(job, "succeeded", trigger=Trigger(trigger))
    assert cluster.kinds() == (["missed"] * alerts + ["recovery"]) * 2
