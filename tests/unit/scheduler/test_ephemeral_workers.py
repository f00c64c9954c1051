"""Ephemeral workers come and go without failures, alerts or leftovers in the state."""

from datetime import timedelta

import pytest

from croncord.domain.model import Dependency, Target
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.outcome import workflow_outcome
from croncord.state import state as state_module
from croncord.state.cluster import nodes
from croncord.state.cluster.nodes import DrainNode, PutNode, RemoveNode
from croncord.state.failures.reading import failures_of
from tests.support.builders import NOON, Cluster, at, node
from tests.support.state.snapshots import snapshot_of

pytestmark = pytest.mark.heavy

POOL = Target(every_node=True, labels={"pool": "a"})
TIMEOUT = 300


class Pool(Cluster):
    """One member, and ephemeral workers with the label pool=a."""

    def __init__(self, *workers):
        super().__init__("n1")
        for name in workers:
            self.join(name)

    def join(self, name, **fields):
        fields = {"role": "worker", "labels": {"pool": "a"}, "ephemeral_seconds": TIMEOUT, **fields}
        worker = node(name, disk=f"disk {name}", changed_at=self.now, **fields)
        self.do(PutNode(at=self.now, node=worker))

    def shut_down(self, name):
        command = RemoveNode(at=self.now, by=f"node:{name}", name=name, deregisters=True)
        assert self.do(command).refusal is None
        self.decide()

    def kill(self, name):
        self.silent[name] = 6
        self.decide()

    def work(self, *names):
        """Let these workers run everything that they get, successfully."""
        self.decide()
        while runs := [run for name in names for run in self.state.runs_of_node(name)]:
            for run in runs:
                self.claim(run)
                self.finish(run)
            self.decide()

    def assert_is_healthy(self):
        assert self.open_runs() == []
        assert all(not it.trouble and not it.unmet for it in self.state.watches.values())
        for job in self.state.jobs.values():
            result = self.state.result_of(job.id)
            assert failures_of(self.state, job) == []
            assert result.state in (None, RunState.SUCCEEDED)


@pytest.fixture(params=[Pool.shut_down, Pool.kill])
def leave(request):
    return request.param


def drain(pool, name):
    pool.do(DrainNode(at=pool.now, name=name, draining=True))


@pytest.mark.parametrize("leave", [Pool.shut_down, Pool.kill, drain])
def test_a_worker_that_left_gets_no_every_node_run(leave):
    pool = Pool("w1", "w2")
    job = pool.add_job(target=POOL)
    leave(pool, "w2")
    pool.trigger(job)
    pool.work("w1")
    pool.run_until(at(60))
    pool.work("w1")
    assert [(row.target, row.state, row.shard_count) for row in pool.rows] == [
        ("w1", "succeeded", 1)
    ] * 2


@pytest.mark.parametrize("leaves_first", [True, False])
def test_an_unstarted_run_of_a_worker_that_left_does_not_count(leave, leaves_first):
    pool = Pool("w1", "w2", "w3")
    job = pool.add_job(target=POOL, must_end_by="+10m")
    pool.add_job("step", "@manual", target=POOL, after=(Dependency(job="job"),))
    pool.add_job("join", "@manual", after=(Dependency(job="step"),), after_mode="all")
    pool.add_job("rollback", "@manual", after=(Dependency(job="job", on="failure"),))
    pool.run_until(at(60))
    if not leaves_first:
        pool.work("w1", "w3")
    leave(pool, "w2")
    pool.work("w1", "w3")
    pool.assert_is_healthy()
    result = pool.state.result_of(job.id)
    assert (result.text, result.succeeded_at) == ("succeeded on 2 of 2 nodes", at(60))
    outcome = workflow_outcome(pool.rows, pool.state.jobs)
    assert (outcome.state, outcome.text) == ("succeeded", "3 of 3 steps succeeded, 1 not needed")
    (joined,) = (row.joined for row in pool.rows if row.job == "join")
    assert [row.target for row in pool.rows if row.id in joined] == ["w1", "w3"]


def test_a_worker_may_deregister_while_the_leader_decides_its_run():
    pool = Pool("w1", "w2")
    pool.add_job(target=POOL)
    pool.now = at(60)
    (decision,) = pool.plan().commands
    pool.do(RemoveNode(at=pool.now, by="node:w2", name="w2", deregisters=True))
    pool.do(decision)
    pool.work("w1")
    pool.assert_is_healthy()


def test_frequent_runs_do_not_pile_up_before_the_leader_detects_a_kill():
    pool = Pool("w1", "w2")
    pool.add_job(schedule="@every 1s", target=POOL)
    for second in range(1, 6):
        pool.run_until(at(second))
        pool.work("w1")
    pool.kill("w2")
    pool.work("w1")
    assert [row.reason for row in pool.rows if row.target == "w2"] == ["node_left"]


@pytest.mark.parametrize("before_the_run", [True, False])
def test_an_every_node_job_that_ran_nowhere_is_missed(leave, before_the_run):
    pool = Pool("w1", "w2")
    job = pool.add_job(target=POOL)
    pool.run_until(at(0 if before_the_run else 60))
    leave(pool, "w1")
    leave(pool, "w2")
    pool.run_until(at(61))
    assert pool.outcomes()[-1] == ("12:01:00", "missed", "no_target")
    assert pool.state.result_of(job.id).state is RunState.MISSED
    assert set(pool.state.watches[job.id].trouble.values()) == {"missed"}


def test_a_run_for_any_node_moves_and_a_run_for_that_worker_is_missed():
    pool = Pool("w1")
    job = pool.add_job(schedule="@manual", overlap="allow")
    pool.trigger(job, key="any")
    pool.trigger(job, key="named", node="w1")
    pool.decide()
    pool.shut_down("w1")
    assert [run.node for run in pool.open_runs()] == ["n1"]
    assert [(row.target, row.state) for row in pool.rows] == [("w1", "missed")]


def test_a_join_run_waits_for_its_worker_until_that_deregisters():
    pool = Pool()
    pool.add_job(schedule="@manual", target=Target(on_join=True))
    pool.join("w1")
    pool.kill("w1")
    assert len(pool.open_runs()) == 1
    pool.shut_down("w1")
    pool.assert_is_healthy()


def test_a_running_script_is_lost_and_its_alert_ends_with_the_next_success():
    pool = Pool("w1", "w2")
    job = pool.add_job(target=POOL)
    pool.run_until(at(60))
    pool.claim_all()
    pool.work("w1")
    pool.silent["w2"] = TIMEOUT
    pool.decide()
    assert pool.state.result_of(job.id).text == "lost on 1 of 2 nodes"
    assert pool.state.watches[job.id].trouble == {"": "lost"}
    pool.run_until(at(60 + TIMEOUT))
    pool.work("w1")
    assert "w2" not in pool.state.nodes
    assert job.id not in pool.state.watches


@pytest.mark.parametrize("has_connected", [True, False])
def test_the_leader_deregisters_a_worker_after_its_timeout(has_connected):
    pool = Pool()
    pool.do(PutNode(at=NOON, node=node("permanent", role="worker")))
    pool.join("w1", up=has_connected, joining=not has_connected)
    pool.silent = {"w1": 10 * TIMEOUT, "permanent": 10 * TIMEOUT}
    pool.run_until(at(TIMEOUT - 1))
    assert "w1" in pool.state.nodes
    pool.run_until(at(TIMEOUT))
    assert set(pool.state.nodes) == {"n1", "permanent"}
    assert [(it.name, it.has_deregistered) for it in pool.state.removed.values()] == [("w1", True)]


def test_a_new_leader_keeps_a_worker_down_and_gives_it_time_to_reconnect():
    pool = Pool()
    pool.join("w1", ephemeral_seconds=1)
    pool.kill("w1")
    pool.now = pool.led_since = at(10 * TIMEOUT)
    pool.silent, pool.quiet = {"w1": 0}, frozenset({"w1"})
    pool.decide()
    assert not pool.state.nodes["w1"].up
    pool.silent["w1"] = 10
    pool.run_until(pool.now + timedelta(seconds=10))
    assert "w1" in pool.state.nodes
    pool.run_until(pool.now + timedelta(seconds=10))
    assert "w1" not in pool.state.nodes


def test_a_short_timeout_leaves_a_new_worker_time_to_connect():
    pool = Pool()
    pool.join("w1", up=False, joining=True, ephemeral_seconds=1)
    pool.silent["w1"] = TIMEOUT
    pool.run_until(at(59))
    assert "w1" in pool.state.nodes


def test_a_late_deregistration_does_not_remove_a_worker_that_is_back():
    pool = Pool("w1")
    outcome = pool.do(RemoveNode(at=NOON, by="node:n1", name="w1", deregisters=True))
    assert outcome.refusal.message == "w1 is up again"


def test_the_state_stops_growing_while_workers_fail_and_vanish(monkeypatch):
    monkeypatch.setattr(nodes, "REMOVED_KEPT", 5)
    monkeypatch.setattr(state_module, "LOST_KEPT", 5)
    pool = Pool()
    pool.add_job(target=POOL)
    pool.add_job("setup", "@manual", target=Target(on_join=True))
    sizes = []
    for number in range(1, 61):
        name = f"w{number:02}"
        pool.join(name)
        pool.now = at(60 * number)
        pool.decide()
        pool.finish(pool.claim_all()[number % 2], RunState.FAILED)
        pool.kill(name)
        pool.shut_down(name)
        sizes.append(len(snapshot_of(pool.state)))
    assert sizes[-1] - sizes[19] < 40  # one more digit here and there
