"""Why is it not running now? One sentence per rule, for runs that nobody's clock starts."""

from functools import partial

import msgspec
import pytest

from croncord.domain.calendars import read_calendar
from croncord.domain.model import Dependency, Limits, Retries, Target
from croncord.domain.runs.lifecycle import RunState
from croncord.protocol.vitals import NodeReport
from croncord.service.runs.pending_reason import waits_for
from croncord.state.calendars import PutCalendar
from croncord.state.cluster.nodes import DrainNode, PutNode
from croncord.state.runs.backfills import Backfill
from croncord.state.runs.claims import Claim
from croncord.state.runs.reconnecting import ReconnectRuns
from tests.support.builders import NOON, at, node, vitals
from tests.support.state.why_cluster import WhyCluster


def told(cluster, run):
    """Return what the run waits for, by text and rule."""
    answer = waits_for(cluster.state, cluster.state.open_runs[run.id], cluster.now, "n1")
    return answer.text.partition(f"{run.id} ")[2], answer.rule


def report(name, **said):
    """Return what the leader heard of a node last."""
    heard = msgspec.structs.replace(vitals(name, NOON), **said)
    return NodeReport(vitals=heard, age_seconds=0.0, clock_offset_ms=0)


def test_a_manual_run_waits_for_its_turn():
    cluster = WhyCluster()
    job = cluster.add_job(schedule="@manual", overlap="queue_all")
    first = cluster.trigger(job, key="a")
    cluster.decide()
    second = cluster.trigger(job, key="b")
    cluster.decide()
    node_name = cluster.state.open_runs[first.id].node
    text = f"is waiting for another run of the job to finish: run {first.id} is about to start on {node_name}."
    assert told(cluster, second) == (f"(started manually) {text}", "overlap queue_all")
    cluster.claim_all()
    assert "is running on" in told(cluster, second)[0]


def test_a_manual_run_waits_for_a_lock():
    cluster = WhyCluster()
    other = cluster.add_job("other", "@manual", locks=("db",))
    held = cluster.trigger(other)
    cluster.decide()
    job = cluster.add_job(schedule="@manual", locks=("db",), overlap="queue_all")
    run = cluster.trigger(job)
    cluster.decide()
    text = f"(started manually) is waiting: the lock db is held by run {held.id}."
    assert told(cluster, run) == (text, "locks")


@pytest.mark.parametrize(
    ("nodes", "text", "rule"),
    [
        ("none match", "n9 is not in the cluster", "target"),
        ("all drain", "n1, n2 are drained (see `croncord node undrain`)", "node availability"),
        (
            "all full",
            "n1 is the leader, which leaves runs to the other nodes; n2 is at",
            "node capacity",
        ),
    ],
)
def test_a_manual_run_waits_for_a_node(nodes, text, rule):
    cluster = WhyCluster("n1", "n2")
    target = Target(nodes=("n9",)) if nodes == "none match" else Target()
    if nodes == "all full":
        for name in ("n1", "n2"):
            cluster.do(PutNode(at=NOON, node=node(name, max_runs=1)))
        hog = cluster.add_job("hog", "@manual", overlap="allow")
        for key in "ab":
            cluster.trigger(hog, key=key)
            cluster.decide()
    if nodes == "all drain":
        for name in ("n1", "n2"):
            cluster.do(DrainNode(at=NOON, name=name, draining=True))
    job = cluster.add_job(schedule="@manual", target=target)
    run = cluster.trigger(job)
    cluster.decide()
    said, by = told(cluster, run)
    assert said.startswith(f"(started manually) is waiting: {text}")
    assert by == rule


def test_a_run_with_limited_cpu_waits_for_a_node_that_can_hold_it():
    cluster = WhyCluster("n1", "n2")
    job = cluster.add_job(schedule="@manual", limits=Limits(cpu_percent=50))
    run = cluster.trigger(job)
    cluster.decide()
    waits = partial(waits_for, cluster.state, cluster.state.open_runs[run.id], cluster.now, "n1")
    answer = waits([report("n1"), report("n2")])
    assert "n1, n2 are unable to use cgroups" in answer.text
    assert answer.rule == "limits.cpu_percent"
    assert "cgroups" not in waits([report("n1"), report("n2", holds_cpu=True)]).text


def test_a_run_whose_nodes_are_short_of_something_says_of_what():
    cluster = WhyCluster("n1", "n2")
    run = cluster.trigger(cluster.add_job(schedule="@manual", target=Target(nodes=("n2",))))
    short = "short of disk (0 MiB are left)"
    reports = [
        report("n1", pressure="short of memory (3 MiB are left)"),
        report("n2", pressure=short),
    ]
    answer = waits_for(cluster.state, run, cluster.now, "n1", reports)
    assert answer.text.endswith(f"is waiting: n2, the only node for this job, is {short}.")


def test_a_backfill_waits_for_its_own_runs():
    cluster = WhyCluster()
    job = cluster.add_job()
    ticks = tuple(at(-60 * n) for n in (1, 2, 3))
    cluster.do(Backfill(at=NOON, job_id=job.id, backfill_id="b", ticks=ticks, max_parallel=2))
    cluster.decide()
    (last,) = [run for run in cluster.open_runs() if run.node is None]
    text = (
        "(part of a backfill) is waiting: backfill b already has 2 of 2 allowed runs in progress."
    )
    assert told(cluster, last) == (text, "max_parallel")


def test_a_run_after_another_says_after_which_it_waits():
    cluster = WhyCluster()
    cluster.add_job("first", "1 12 * * *")
    held = cluster.trigger(cluster.add_job("hog", "@manual", locks=("db",)))
    cluster.add_job("job", "@manual", after=(Dependency(job="first"),), locks=("db",))
    cluster.run_until(at(60))
    first = next(run for run in cluster.claim_all() if run.job == "first")
    cluster.finish(first)
    (run,) = [run for run in cluster.open_runs() if run.upstream]
    text = f"(triggered by run {first.id}) is waiting: the lock db is held by run {held.id}."
    assert told(cluster, run) == (text, "locks")


def test_a_retry_waits_for_its_delay():
    cluster = WhyCluster()
    job = cluster.add_job(schedule="@manual", retries=Retries(count=1, delay_seconds=50))
    cluster.trigger(job)
    cluster.decide()
    (run,) = cluster.claim_all()
    cluster.finish(run, RunState.FAILED)
    text = "(started manually) is queued until 2026-11-24 12:00:50 UTC."
    assert told(cluster, run) == (text, "retries")


def test_what_has_a_node_waits_for_that_node():
    cluster = WhyCluster()
    run = cluster.trigger(cluster.add_job(schedule="@manual"))
    assert told(cluster, run)[0].endswith("is waiting for the leader to assign it to a node.")
    cluster.decide()
    named = cluster.state.open_runs[run.id].node
    assert f"is waiting for {named} to start it at" in told(cluster, run)[0]


def test_what_has_a_node_may_wait_for_a_run_that_was_taken_for_lost():
    cluster = WhyCluster()
    lost = cluster.trigger(cluster.add_job("other", "@manual", locks=("db",)))
    cluster.decide()
    (lost,) = cluster.claim_all()
    cluster.silent = {lost.node: 100}
    cluster.decide()
    run = cluster.trigger(cluster.add_job(schedule="@manual", locks=("db",)))
    cluster.decide()
    assert cluster.state.open_runs[run.id].node is not None
    cluster.silent = {}
    cluster.decide()
    claims = (Claim(run_id=lost.id, attempt=1),)
    cluster.do(ReconnectRuns(at=cluster.now, node=lost.node, claims=claims))
    assert f"is waiting: the lock db is held by run {lost.id}." in told(cluster, run)[0]


async def test_calendars_do_not_hold_back_manual_runs():
    cluster = WhyCluster()
    closed = read_calendar({"name": "always", "times": ["00:00-24:00"]})
    cluster.do(PutCalendar(at=NOON, calendar=closed))
    run = cluster.trigger(cluster.add_job(calendars=("always",)))
    cluster.decide()
    assert cluster.state.open_runs[run.id].node is not None


async def test_why_reports_it_too():
    cluster = WhyCluster()
    job = cluster.add_job(schedule="@manual", overlap="queue_all")
    first = cluster.trigger(job, key="a")
    cluster.decide()
    cluster.trigger(job, key="b")
    cluster.decide()
    now = (await cluster.why()).now
    assert any(
        f"is waiting for another run of the job to finish: run {first.id}" in sentence.text
        for sentence in now
    )
