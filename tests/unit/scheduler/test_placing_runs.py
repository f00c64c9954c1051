"""Where runs go: spreading, limits per label, and runs when a node joins."""

from collections import Counter
from datetime import timedelta

import pytest

from croncord.domain.model import Limits, Misfire, Target
from croncord.domain.runs.lifecycle import Reason, RunState, Trigger
from croncord.state.cluster.nodes import PutNode, RemoveNode
from croncord.state.cluster.settings import SetLabelLimits
from croncord.state.jobs import PauseJob
from tests.support.builders import NOON, Cluster, at, node


def one_by_one(cluster, job, runs):
    """Start and end so many runs; returns where each went."""
    went = []
    for number in range(runs):
        cluster.now += timedelta(seconds=1)
        cluster.trigger(job, key=str(number))
        cluster.decide()
        (run,) = cluster.claim_all()
        went.append(run.node)
        cluster.finish(run)
    return went


def test_spread_takes_the_node_that_the_job_has_not_used_for_the_longest_time():
    cluster = Cluster("n1", "n2", "n3", "n4")
    job = cluster.add_job(schedule="@manual", target=Target(strategy="spread"))
    went = one_by_one(cluster, job, 12)
    assert Counter(went) == {"n1": 3, "n2": 3, "n3": 3, "n4": 3}
    assert all(len(set(went[k : k + 4])) == 4 for k in range(9))


def test_spread_puts_runs_of_one_moment_on_different_nodes_whatever_else_they_do():
    cluster = Cluster("n1", "n2", "n3", "n4")
    busy = cluster.add_job("busy", "@manual", overlap="allow", target=Target(nodes=("n2",)))
    for key in "abc":
        cluster.trigger(busy, key=key)
    job = cluster.add_job(schedule="@manual", overlap="allow", target=Target(strategy="spread"))
    for key in "12345678":
        cluster.trigger(job, key=key)
    cluster.decide()
    went = Counter(run.node for run in cluster.open_runs() if run.job == "job")
    assert went == {"n1": 2, "n2": 2, "n3": 2, "n4": 2}


@pytest.mark.parametrize("connected_to", ["n3", ""])
def test_what_a_worker_prints_is_kept_by_members_and_first_by_the_one_it_is_connected_to(
    connected_to,
):
    cluster = Cluster("n1", "n2", "n3", "n4")
    for name in ("w1", "w2", "w3"):
        worker = node(name, role="worker", http="", raft="")
        cluster.do(PutNode(at=cluster.now, node=worker))
    cluster.members_of_workers = {"w1": connected_to}
    job = cluster.add_job(schedule="@manual", target=Target(nodes=("w1",)))
    cluster.trigger(job)
    cluster.decide()
    (run,) = cluster.open_runs()
    assert (run.node, run.replicas[0]) == ("w1", connected_to or "n1")
    assert len({*run.replicas} & {"n1", "n2", "n3", "n4"}) == 3


def test_hash_keeps_a_job_on_its_node_and_random_does_not():
    cluster = Cluster("n1", "n2", "n3", "n4")
    kept = cluster.add_job("kept", "@manual", target=Target(strategy="hash"))
    assert len(set(one_by_one(cluster, kept, 6))) == 1
    roams = cluster.add_job("roams", "@manual", target=Target(strategy="random"))
    assert len(set(one_by_one(cluster, roams, 12))) > 1


@pytest.mark.parametrize("change", ["leads", "is quiet"])
def test_hash_keeps_a_job_on_its_node_while_that_is_up(change):
    cluster = Cluster("n1", "n2", "n3")
    job = cluster.add_job(schedule="@manual", target=Target(strategy="hash", nodes=("n2", "n3")))
    (first,) = one_by_one(cluster, job, 1)
    if change == "leads":
        cluster.leader = first
    else:
        cluster.quiet = frozenset({first})
    assert one_by_one(cluster, job, 1) == [first]


@pytest.mark.parametrize("strategy", ["spread", "random"])
def test_a_chosen_strategy_uses_both_of_two_nodes(strategy):
    cluster = Cluster("n1", "n2")
    job = cluster.add_job(schedule="@manual", target=Target(strategy=strategy))
    assert set(one_by_one(cluster, job, 12)) == {"n1", "n2"}


def test_a_run_that_waits_for_a_follower_does_not_hold_up_one_that_may_use_the_leader():
    cluster = Cluster("n1")
    cluster.do(PutNode(at=NOON, node=node("n2", max_runs=1)))
    for name, strategy in ("a", "least_loaded"), ("b", "least_loaded"), ("c", "spread"):
        cluster.now += timedelta(seconds=1)
        cluster.trigger(cluster.add_job(name, "@manual", target=Target(strategy=strategy)))
    cluster.decide()
    assert [run.node for run in cluster.open_runs()] == ["n2", None, "n1"]


@pytest.mark.parametrize(("limit", "running"), [(0, 0), (1, 1), (3, 3), (9, 5)])
def test_a_label_bounds_the_runs_of_all_nodes_that_have_it(limit, running):
    cluster = Cluster("n1")
    for name in ("n2", "n3"):
        cluster.do(PutNode(at=NOON, node=node(name, labels={"gpu": "a100", "rack": name})))
    cluster.do(SetLabelLimits(at=NOON, limits={"gpu=a100": limit, "rack=n9": 0}))
    job = cluster.add_job(
        schedule="@manual", overlap="allow", target=Target(labels={"gpu": "a100"})
    )
    for key in "12345":
        cluster.trigger(job, key=key)
    cluster.decide()
    assert sum(run.has_node for run in cluster.open_runs()) == running
    if running:
        cluster.finish(cluster.claim_all()[0])
        cluster.decide()
        left = len(cluster.open_runs())
        assert sum(run.has_node for run in cluster.open_runs()) == min(limit, left)


def test_limits_are_replaced_as_a_whole_and_negative_ones_refused():
    cluster = Cluster()
    cluster.do(SetLabelLimits(at=NOON, limits={"a=1": 1, "b=2": 2}))
    cluster.do(SetLabelLimits(at=NOON, limits={"b=2": 3}))
    assert dict(cluster.state.label_limits) == {"b=2": 3}
    assert cluster.do(SetLabelLimits(at=NOON, limits={"a=1": -1})).refusal.code == "invalid"


def test_a_job_runs_once_on_each_matching_node_that_joins():
    cluster = Cluster("n1", "n2")
    target = Target(labels={"disk": "ssd"}, on_join=True)
    cluster.add_job(schedule="@manual", target=target)
    cluster.now = at(10)
    for name, labels in (("n3", {"disk": "ssd"}), ("n4", {}), ("n5", {"disk": "ssd"})):
        cluster.do(PutNode(at=cluster.now, node=node(name, labels=labels)))
    cluster.do(PutNode(at=at(11), node=node("n3", labels={"disk": "ssd"}, version="2")))
    cluster.decide()
    assert [(run.target, run.node, run.trigger, run.by) for run in cluster.open_runs()] == [
        (name, name, Trigger.EVERY_NODE, f"node:{name}")
        for name in [run.target for run in cluster.open_runs()]
    ]
    assert {run.target for run in cluster.open_runs()} == {"n3", "n5"}
    for run in cluster.claim_all():
        cluster.finish(run, RunState.SUCCEEDED)
    cluster.do(RemoveNode(at=at(20), name="n3"))
    cluster.do(PutNode(at=at(30), node=node("n3", labels={"disk": "ssd"})))
    assert [run.target for run in cluster.open_runs()] == ["n3"]


def test_a_paused_job_does_not_run_on_a_node_that_joins_and_says_so():
    cluster = Cluster("n1")
    job = cluster.add_job(schedule="@manual", target=Target(on_join=True))
    cluster.do(PauseJob(at=NOON, job_id=job.id, paused=True))
    cluster.do(PutNode(at=NOON, node=node("n9")))
    assert [(row.target, row.reason) for row in cluster.rows] == [("n9", "paused")]


def test_a_job_runs_once_on_each_matching_node_whose_machine_has_started():
    cluster = Cluster("n1")
    cluster.add_job(schedule="@manual", target=Target(nodes=("n2", "n3"), on_boot=True))
    names = ("n1", "n2", "n3")
    starts = ("", "first", "first", "second", "second", "", "third")
    for second, boot in enumerate(starts):
        for name in names:
            cluster.do(PutNode(at=at(second), node=node(name, boot=boot)))
    assert sorted(run.target for run in cluster.open_runs()) == ["n2", "n3"]
    assert {run.nominal_time for run in cluster.open_runs()} == {at(3)}
    cluster.now = at(10)
    cluster.decide()
    assert sorted(run.node for run in cluster.claim_all()) == ["n2", "n3"]


def test_a_run_with_a_cpu_limit_goes_to_a_node_that_can_hold_it_also_to_the_leader():
    cluster = Cluster("n1", "n2", "n3")
    limited = cluster.add_job("limited", "@manual", limits=Limits(cpu_percent=50))
    cluster.holding_cpu = frozenset({"n3"})
    assert one_by_one(cluster, limited, 3) == ["n3"] * 3
    cluster.holding_cpu = frozenset({"n1"})
    assert one_by_one(cluster, limited, 1) == ["n1"]


def test_a_run_with_a_cpu_limit_that_no_node_can_hold_waits_and_is_missed_with_the_reason():
    cluster = Cluster("n1", "n2")
    job = cluster.add_job(
        "limited",
        "@manual",
        limits=Limits(cpu_percent=50),
        misfire=Misfire(window_seconds=60),
    )
    cluster.trigger(job)
    cluster.decide()
    (run,) = cluster.open_runs()
    assert (run.state, run.node) == (RunState.PENDING, None)
    cluster.now += timedelta(seconds=61)
    cluster.decide()
    (row,) = cluster.state.recent[job.id]
    assert (row.state, row.reason) == (RunState.MISSED, Reason.LIMIT_UNSUPPORTED)


@pytest.mark.parametrize(
    ("quiet", "target", "went"),
    [
        ({"n2"}, (), {"n3"}),
        ({"n2", "n3"}, (), {"n1"}),
        ({"n2"}, ("n2",), {"n2"}),
    ],
    ids=["others answer", "only the leader is sure", "nobody else may"],
)
def test_a_node_that_may_be_dead_gets_only_what_no_other_node_may_run(quiet, target, went):
    cluster = Cluster("n1", "n2", "n3")
    cluster.quiet = frozenset(quiet)
    job = cluster.add_job(schedule="@manual", overlap="allow", target=Target(nodes=target))
    for key in "1234":
        cluster.trigger(job, key=key)
    cluster.decide()
    assert {run.node for run in cluster.open_runs()} == went


@pytest.mark.parametrize("has", [{"disk": "ssd"}, {"disk ": " ssd"}])
def test_a_stored_target_with_blanks_finds_its_node(has):
    cluster = Cluster("n1", "n2")
    cluster.do(PutNode(at=NOON, node=node("n2", labels=has)))
    job = cluster.add_job(schedule="@manual", target=Target(labels={"disk ": " ssd"}))
    assert one_by_one(cluster, job, 2) == ["n2", "n2"]


def test_a_stored_target_with_blanks_matches_a_node_that_joins():
    cluster = Cluster("n1")
    target = Target(labels={"disk ": " ssd"}, on_join=True)
    cluster.add_job(schedule="@manual", target=target)
    cluster.do(PutNode(at=at(10), node=node("n2", labels={"disk": "ssd"})))
    assert len(cluster.open_runs()) == 1


def test_what_a_worker_was_assigned_is_assigned_again_when_it_is_a_member():
    cluster = Cluster("n1", "n2")
    job = cluster.add_job(schedule="@manual", target=Target(nodes=("w1",)))
    cluster.do(PutNode(at=cluster.now, node=node("w1", role="worker", http="", raft="")))
    run = cluster.trigger(job)
    cluster.decide()
    assert "w1" not in cluster.state.open_runs[run.id].replicas
    cluster.do(PutNode(at=cluster.now, node=node("w1")))
    cluster.decide()
    run = cluster.state.open_runs[run.id]
    assert (run.node, run.replicas[0]) == ("w1", "w1")


def boot(cluster, *names):
    for boot_id in ("first", "second"):
        for name in names:
            cluster.do(PutNode(at=cluster.now, node=node(name, boot=boot_id)))


def starts(cluster):
    """Return the trigger and the node of each run that starts now."""
    cluster.decide()
    return [(str(run.trigger), run.node) for run in cluster.claim_all()]


@pytest.mark.parametrize("nodes", [(), ("n1",)])
@pytest.mark.parametrize("trigger", ["manual", "schedule"])
@pytest.mark.parametrize("overlap", ["skip", "queue", "replace", "allow"])
def test_the_overlap_policy_counts_a_boot_run_on_the_same_node(overlap, trigger, nodes):
    cluster = Cluster("n1")
    target = Target(nodes=nodes, on_boot=True)
    job = cluster.add_job(schedule="1 12 * * *", target=target, overlap=overlap)
    boot(cluster, "n1")
    assert starts(cluster) == [("every_node", "n1")]
    (booted,) = cluster.open_runs()

    cluster.now = at(60 if trigger == "schedule" else 10)
    if trigger == "manual":
        cluster.trigger(job)
    assert starts(cluster) == ([(trigger, "n1")] if overlap == "allow" else [])
    assert bool(cluster.state.run(booted.id).kill) == (overlap == "replace")
    assert [row.reason for row in cluster.rows] == (["overlap"] if overlap == "skip" else [])

    cluster.finish(booted)
    assert starts(cluster) == ([(trigger, "n1")] if overlap in {"queue", "replace"} else [])


@pytest.mark.parametrize("due_at", [60, 200])
def test_a_boot_and_a_scheduled_time_start_one_run(due_at):
    cluster = Cluster("n1")
    cluster.add_job(schedule="1 12 * * *", target=Target(on_boot=True), overlap="skip")
    cluster.now = at(due_at)
    boot(cluster, "n1")
    assert len(starts(cluster)) == 1


@pytest.mark.parametrize(("booted_at", "trigger"), [(60, "schedule"), (36_000, "every_node")])
def test_a_boot_run_gives_way_to_an_assigned_run_only_if_that_starts(booted_at, trigger):
    cluster = Cluster("n1")
    cluster.add_job(schedule="1 12 * * *", target=Target(on_boot=True), overlap="skip")
    cluster.run_until(at(60))
    cluster.now = at(booted_at)
    boot(cluster, "n1")
    assert starts(cluster) + starts(cluster) == [(trigger, "n1")]
    assert len(cluster.open_runs()) == 1


@pytest.mark.parametrize("free", ["n1", "n2", "n3"])
def test_a_run_goes_to_the_node_without_a_boot_run(free):
    cluster = Cluster("n1", "n2", "n3")
    job = cluster.add_job(schedule="@manual", target=Target(on_boot=True), overlap="skip")
    boot(cluster, *({"n1", "n2", "n3"} - {free}))
    assert len(starts(cluster)) == 2
    cluster.trigger(job)
    assert starts(cluster) == [("manual", free)]


def test_a_run_of_another_job_does_not_block_a_boot_run():
    cluster = Cluster("n1")
    cluster.add_job(schedule="@manual", target=Target(on_boot=True), overlap="skip")
    cluster.trigger(cluster.add_job("other", "@manual"))
    assert starts(cluster) == [("manual", "n1")]
    boot(cluster, "n1")
    assert starts(cluster) == [("every_node", "n1")]


def test_a_run_on_another_node_does_not_block_a_boot_run():
    cluster = Cluster("n1", "n2")
    job = cluster.add_job(schedule="@manual", target=Target(on_boot=True), overlap="skip")
    cluster.trigger(job)
    assert starts(cluster) == [("manual", "n2")]
    boot(cluster, "n1")
    assert starts(cluster) == [("every_node", "n1")]
