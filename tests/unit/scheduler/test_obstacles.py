"""A run that no node takes names the node and its fault, and is never the cluster's delay."""

import pytest
from msgspec.structs import replace

from croncord.domain.model import Container, ForEach, Limits, Misfire, Target
from croncord.domain.runs.lifecycle import RunState
from croncord.protocol.unix_users import UnixUsers
from croncord.protocol.vitals import NodeReport
from croncord.scheduler.admission import Admission, Requirements
from croncord.scheduler.obstacles import obstacle_for
from croncord.service.jobs.next_run import explain_job_status
from croncord.state.cluster.nodes import DrainNode, PutNode, RemoveNode
from croncord.state.cluster.settings import SetLabelLimits
from croncord.state.failures.reading import failures_of
from croncord.state.runs.results import FinishRuns, RunResult
from tests.support.builders import NOON, Cluster, at, node, vitals
from tests.support.state.why_cluster import WhyCluster

LABELS = {"disk": "big"}
N2 = Target(nodes=("n2",))
ONLY = "n2, the only node for this job,"
DOWN = f"{ONLY} has been down since 2026-11-24 12:00:00 UTC"
FAULTS = {
    "down": ("node_down", DOWN),
    "drained": ("node_down", f"{ONLY} is drained (see `croncord node undrain`)"),
    "clock": ("node_down", f"{ONLY} is more than 5 s off the cluster's clock"),
    "disk": ("no_capacity", f"{ONLY} is low on disk space (3 MiB free)"),
    "slots": ("no_capacity", f"{ONLY} is at the run limit (max_runs)"),
    "label slots": ("no_capacity", f"{ONLY} is at the run limit of the label disk=big"),
    "cgroups": (
        "limit_unsupported",
        f"{ONLY} is unable to use cgroups, which limits.cpu_percent requires",
    ),
    "down with cpu limit": ("node_down", DOWN),
    "no jobs": ("no_target", "configured to run no jobs"),
    "reserved": ("no_target", "n2 is reserved for jobs tagged billing"),
    "capability": ("no_target", "n2 is missing the setting container_runtime"),
    "joining": ("no_target", "n2 is still joining the cluster"),
}
NODE_FIELDS = {
    "slots": {"max_runs": 1},
    "no jobs": {"runs_jobs": False},
    "reserved": {"only_for": ("billing",)},
    "joining": {"joining": True, "up": False},
}
JOB_FIELDS = {
    "cgroups": {"limits": Limits(cpu_percent=50)},
    "down with cpu limit": {"limits": Limits(cpu_percent=50)},
    "capability": {"container": Container(image="debian")},
}


def with_fault(fault):
    """Return a cluster in which n2 has that fault, and the leader runs no jobs."""
    cluster = WhyCluster("n3")
    cluster.do(RemoveNode(at=NOON, name="n3"))
    cluster.do(PutNode(at=NOON, node=node("n1", runs_jobs=False)))
    cluster.do(PutNode(at=NOON, node=node("n2", labels=LABELS, **NODE_FIELDS.get(fault, {}))))
    if fault.startswith("down"):
        cluster.silent["n2"] = 10
    elif fault == "drained":
        cluster.do(DrainNode(at=NOON, name="n2", draining=True))
    elif fault == "clock":
        cluster.offsets_ms["n2"] = -9000
    elif fault == "disk":
        cluster.pressed["n2"] = "low on disk space (3 MiB free)"
    elif fault.endswith("slots"):
        cluster.do(SetLabelLimits(at=NOON, limits={"disk=big": 1}))
        cluster.trigger(cluster.add_job("hog", "@manual"))
    cluster.decide()
    cluster.claim_all()
    return cluster


def reports_of(cluster):
    seen = replace(vitals("n2", NOON), pressure=cluster.pressed.get("n2", ""))
    offset_ms = cluster.offsets_ms.get("n2", 0)
    return [NodeReport(vitals=seen, age_seconds=0, clock_offset_ms=offset_ms)]


def decide_at(cluster, *seconds):
    for each in seconds:
        cluster.now = at(each)
        cluster.decide()


def ends(cluster):
    return {(run.state, run.reason, run.detail) for run in cluster.rows}


@pytest.mark.parametrize(
    "target", [N2, Target(labels=LABELS), Target()], ids=["name", "label", "any"]
)
@pytest.mark.parametrize("fault", FAULTS)
def test_records_and_explanations_name_the_node_and_its_fault(fault, target):
    cluster, (reason, text) = with_fault(fault), FAULTS[fault]
    job = cluster.add_job(target=target, **JOB_FIELDS.get(fault, {}))
    decide_at(cluster, 60, 120, 151, 180, 211, 240, 271)
    ((state, recorded, detail),) = ends(cluster)
    assert (len(cluster.rows), state, recorded) == (3, "missed", reason)
    assert text in detail
    assert not cluster.state.delays
    runs = cluster.state.runs_of_job(job.id)
    of_job, of_run = explain_job_status(
        cluster.state, job, runs, cluster.now, leader="n1", node_reports=reports_of(cluster)
    )
    assert of_job.text == f"{detail}."
    assert of_run.text.endswith(f"is waiting: {detail}.")


@pytest.mark.parametrize(
    "fields",
    [
        {"overlap": "queue_one"},
        {"overlap": "replace"},
        {"overlap": "allow", "misfire": Misfire(window_seconds=60)},
        {"locks": ("db",)},
        {"for_each": ForEach(items=("a", "b"))},
    ],
    ids=str,
)
def test_no_policy_hides_the_node(fields):
    cluster = with_fault("down")
    cluster.add_job(target=N2, **fields)
    decide_at(cluster, 60, 120, 151)
    assert ends(cluster) == {("missed", "node_down", DOWN)}


def test_a_manual_run_without_a_node_is_no_overlap():
    cluster = with_fault("down")
    cluster.trigger(cluster.add_job(target=N2))
    decide_at(cluster, 60, 91)
    assert ends(cluster) == {("missed", "node_down", DOWN)}


def test_a_run_without_a_node_that_a_later_run_overtakes_is_no_overlap():
    cluster = Cluster()
    cluster.silent["n2"] = 10
    cluster.trigger(cluster.add_job(), node="n2")
    decide_at(cluster, 0, 60, 61)
    assert [(run.state, run.reason) for run in cluster.rows] == [("missed", "node_down")]
    assert [(run.nominal_time, run.node) for run in cluster.open_runs()] == [(at(60), "n3")]


def test_the_run_of_an_every_node_job_names_its_node():
    cluster = with_fault("drained")
    cluster.add_job(target=Target(every_node=True))
    decide_at(cluster, 60)
    assert ends(cluster) == {("missed", *FAULTS["drained"])}


@pytest.mark.parametrize("is_claimed", [False, True])
def test_a_node_that_dies_with_the_earlier_run_is_the_cause(is_claimed):
    cluster = Cluster()
    cluster.scripts = {}
    cluster.add_job(schedule="*/10 * * * * *", target=N2)
    decide_at(cluster, 10)
    if is_claimed:
        cluster.claim_all()
    cluster.silent["n2"] = 10
    decide_at(cluster, 15, 20, 51)
    assert ends(cluster) == {("missed", "node_down", DOWN.replace(":00 UTC", ":15 UTC"))}


def test_a_run_that_is_dropped_just_after_its_node_returned_keeps_the_cause():
    cluster = with_fault("down")
    cluster.scripts = {}
    cluster.add_job(target=N2)
    decide_at(cluster, 60, 120)
    cluster.silent = {}
    decide_at(cluster, 149, 151)
    assert ends(cluster) == {("missed", "node_down", DOWN)}


def test_a_short_outage_loses_no_run_and_is_no_cluster_delay():
    cluster = Cluster()
    cluster.add_job(target=N2)
    decide_at(cluster, 60)
    cluster.silent["n2"] = 10
    decide_at(cluster, 65, 120)
    cluster.silent = {}
    decide_at(cluster, 130)
    for second in (131, 132):
        cluster.now = at(second)
        (run,) = cluster.claim_all()
        times = {"started_at": cluster.now, "finished_at": cluster.now}
        result = RunResult(run_id=run.id, attempt=1, state=RunState.SUCCEEDED, **times)
        cluster.do(FinishRuns(at=cluster.now, node="n2", results=(result,)))
        cluster.decide()
    assert [run.state for run in cluster.rows] == ["succeeded"] * 2
    assert not cluster.state.delays


def test_missed_runs_leave_no_open_failure_once_the_job_has_run_again():
    cluster = with_fault("down")
    job = cluster.add_job(target=N2)
    decide_at(cluster, 60, 120, 151)
    assert len(failures_of(cluster.state, job)) == 1
    cluster.silent = {}
    for second in (160, 180):
        decide_at(cluster, second)
        cluster.finish(*cluster.claim_all())
    assert failures_of(cluster.state, job) == []


@pytest.mark.parametrize(
    ("target", "text"),
    [
        (Target(nodes=("n9",)), "n9 is not in the cluster."),
        (Target(nodes=("old",)), "old was removed from the cluster at 2026-11-24 12:00:00 UTC."),
        (Target(labels=LABELS), "No node is labeled disk=big."),
        (Target(nodes=("n1",), labels=LABELS), "n1 is not labeled disk=big."),
        (Target(nodes=("n2", "n3", "n9")), "n2, n3 are down; n9 is not in the cluster."),
    ],
)
async def test_why_starts_with_the_nodes_that_the_target_lacks(target, text):
    cluster = WhyCluster()
    cluster.do(PutNode(at=NOON, node=node("old", disk="d")))
    cluster.do(RemoveNode(at=NOON, name="old"))
    cluster.silent = {"n2": 10, "n3": 10}
    cluster.add_job(target=target)
    cluster.decide()
    answer = await cluster.why()
    assert answer.summary == answer.now[0].text == text


def test_nodes_that_are_up_and_get_no_run_are_explained_too():
    cluster = Cluster("n1", "n3")
    cluster.do(PutNode(at=NOON, node=node("n2", max_runs=1)))
    admission = Admission.from_reports(cluster.state, leader="n1")
    admission.known.users["n3"] = UnixUsers(own="root", can_switch=True, usable="")
    admission.add_load(cluster.state.nodes["n2"])
    obstacle = obstacle_for(admission, Requirements.of(cluster.state, cluster.add_job(user="bob")))
    assert obstacle.text.split("; ") == [
        "n1 is the leader, which leaves runs to the other nodes",
        "n2 is at the run limit (max_runs)",
        "n3 is unable to run as bob, because that user does not exist there",
    ]
