"""The admission rules, and that the planner and the explanations agree on them."""

import itertools

import pytest
from msgspec.structs import replace

from croncord.domain.model import Limits, Target
from croncord.domain.runs.lifecycle import Reason
from croncord.protocol.vitals import NodeReport
from croncord.scheduler.admission import RULES, Admission, Blocked, Conditions, Requirements
from croncord.scheduler.placement import Placed, Placer
from croncord.state.cluster.nodes import DrainNode, PutNode
from croncord.state.cluster.settings import SetLabelLimits
from tests.support.builders import NOON, Cluster, node, vitals

CPU_LIMIT = Limits(cpu_percent=50)


def admission(cluster, **known):
    healthy = {"down": (), "without_cpu_limits": (), "pressure": {}, "leader": "n1"}
    return Admission(cluster.state, Conditions(**healthy | known))


def needs(cluster, only="", **spec):
    return Requirements.of(cluster.state, cluster.add_job(**spec), only)


def names(nodes):
    return [it.name for it in nodes]


def drain(cluster, name):
    cluster.do(DrainNode(at=NOON, name=name, draining=True))


def test_a_healthy_node_passes_every_rule():
    cluster = Cluster("n1")
    assert admission(cluster).refusals(cluster.state.nodes["n1"], needs(cluster)) == []


def test_each_rule_reports_its_reason_and_details_in_order():
    cluster = Cluster("n1")
    cluster.do(PutNode(at=NOON, node=node("n2", max_runs=1)))
    drain(cluster, "n2")
    nodes = admission(cluster, without_cpu_limits={"n2"}, pressure={"n2": "low on memory"})
    nodes.add_load(n2 := cluster.state.nodes["n2"])
    required = needs(cluster, target=Target(nodes=("n1",)), limits=CPU_LIMIT)
    assert [rule(n2, required, nodes) for rule in RULES] == [
        Blocked(Reason.NO_TARGET),
        Blocked(
            Reason.LIMIT_UNSUPPORTED, "unable to use cgroups, which limits.cpu_percent requires"
        ),
        Blocked(Reason.NODE_DOWN, "drained (see `croncord node undrain`)"),
        Blocked(Reason.NO_CAPACITY, "low on memory"),
        Blocked(Reason.NO_CAPACITY, "at the run limit (max_runs)"),
    ]


def test_the_reason_is_that_of_the_rule_that_rejects_the_last_node():
    cluster = Cluster("n1", "n2")
    required = needs(cluster, limits=CPU_LIMIT)
    nodes = admission(cluster, without_cpu_limits={"n2"}, down={"n1"})
    assert nodes.admit(required) == Blocked(Reason.NODE_DOWN)
    assert nodes.admit(replace(required, node="n2")) == Blocked(Reason.LIMIT_UNSUPPORTED)
    assert nodes.admit(replace(required, node="removed")) == Blocked(Reason.NO_TARGET)


def test_cached_results_are_not_shared_between_different_requirements():
    cluster = Cluster()
    nodes = admission(cluster, without_cpu_limits={"n2"})
    assert names(nodes.admit(needs(cluster))) == ["n2", "n3"]
    assert names(nodes.admit(needs(cluster, limits=CPU_LIMIT))) == ["n3"]
    assert names(nodes.admit(needs(cluster, target=Target(nodes=("n2",))))) == ["n2"]
    assert names(nodes.admit(needs(cluster), avoid="n2")) == ["n3"]


def test_the_leader_and_quiet_nodes_are_a_last_resort():
    cluster = Cluster("n1", "n2")
    required = needs(cluster)
    assert names(admission(cluster).admit(required)) == ["n2"]
    assert names(admission(cluster, quiet={"n2"}).admit(required)) == ["n1"]
    assert names(admission(cluster, quiet={"n2"}, down={"n1"}).admit(required)) == ["n2"]


def test_a_retry_leaves_its_node_also_for_the_leader_or_a_quiet_node():
    cluster = Cluster("n1", "n2")
    required = needs(cluster)
    assert names(admission(cluster).admit(required, avoid="n2")) == ["n1"]
    assert names(admission(cluster, quiet={"n2"}).admit(required, avoid="n1")) == ["n2"]
    assert names(admission(cluster, down={"n1"}).admit(required, avoid="n2")) == ["n2"]


def test_a_retry_stays_if_the_other_node_fails_a_health_check_that_it_needs():
    cluster = Cluster("n1")
    cluster.do(PutNode(at=NOON, node=node("n1", capabilities=("vault",))))
    cluster.do(PutNode(at=NOON, node=node("n2", capabilities=("vault",))))
    required = replace(needs(cluster), capabilities=frozenset({"vault"}))
    assert names(admission(cluster, faults={"n1": ("vault",)}).admit(required, "n2")) == ["n2"]


def test_a_run_waits_for_a_full_follower_instead_of_using_the_leader():
    cluster = Cluster("n1")
    cluster.do(PutNode(at=NOON, node=node("n2", max_runs=1)))
    nodes, required = admission(cluster), needs(cluster)
    (n2,) = nodes.admit(required)
    nodes.add_load(n2)
    assert nodes.admit(required) == Blocked(Reason.NO_CAPACITY)


def test_a_label_limit_counts_the_runs_on_all_nodes_with_the_label():
    cluster = Cluster("n1", "n4")
    for name in ("n2", "n3"):
        cluster.do(PutNode(at=NOON, node=node(name, labels={"zone": "a"})))
    cluster.do(SetLabelLimits(at=NOON, limits={"zone=a": 2}))
    nodes, required = admission(cluster), needs(cluster)
    nodes.add_load(cluster.state.nodes["n2"])
    assert names(nodes.admit(required)) == ["n2", "n3", "n4"]
    nodes.add_load(cluster.state.nodes["n2"])
    assert names(nodes.admit(required)) == ["n4"]


@pytest.mark.parametrize(
    "faults", [*itertools.product(("none", "no_cpu", "down", "drained", "pressure"), repeat=2)]
)
def test_other_members_find_the_planners_reason(faults):
    cluster = Cluster()
    job = cluster.add_job(target=Target(nodes=("n2", "n3")), limits=CPU_LIMIT)
    reports = []
    for name, fault in zip(("n2", "n3"), faults, strict=True):
        reported = replace(vitals(name, NOON), holds_cpu=fault != "no_cpu")
        if fault == "down":
            cluster.silent[name] = 10
        elif fault == "drained":
            drain(cluster, name)
        elif fault == "pressure":
            cluster.pressed[name] = "low on memory"
            reported = replace(reported, pressure="low on memory")
        if reported.holds_cpu:
            cluster.holding_cpu |= {name}
        reports.append(NodeReport(vitals=reported, age_seconds=0, clock_offset_ms=0))
    cluster.decide()
    placed = Placer(cluster.state, cluster.facts(), frozenset(cluster.silent)).place(job, "run")
    nodes = Admission.from_reports(cluster.state, reports, "n1")
    found = nodes.admit(Requirements.of(cluster.state, job))
    if isinstance(placed, Placed):
        assert placed.node in names(found)
    else:
        assert found == Blocked(placed)
