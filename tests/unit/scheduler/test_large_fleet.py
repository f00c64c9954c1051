"""The cost of a plan depends neither on other nodes nor on their runs."""

import pytest

from croncord.clock.cluster import ClusterClock
from croncord.domain.calendar_model import CalendarSpec, Period
from croncord.domain.model import Target
from croncord.node.peers.node_reports import NodeReports
from croncord.scheduler import planner
from croncord.scheduler.dispatcher import Dispatcher
from croncord.scheduler.planner import IdlePlan
from croncord.scheduler.planner_input import PlannerTimeouts
from croncord.service.jobs.matching_nodes import placement
from croncord.state.calendars import PutCalendar
from croncord.state.cluster.nodes import PutNode
from croncord.state.cluster.settings import SetLabelLimits
from tests.support.backend.solo_replica import SoloReplica
from tests.support.builders import NOON, Cluster, at, node, vitals
from tests.support.manual_clock import ManualClock
from tests.unit.scheduler.test_queue_cost import UncheckedCluster, executed_lines


def fleet(size, **fields):
    """Return a cluster in which each worker has a job that is due at 12:01."""
    cluster = UncheckedCluster("n1")
    calendar = CalendarSpec(name="c", periods=(Period(start=at(900), end=at(1000)),))
    cluster.do(PutCalendar(at=NOON, calendar=calendar))
    cluster.do(SetLabelLimits(at=NOON, limits={"pool=all": 1000}))
    for name in (f"w{n}" for n in range(size)):
        cluster.do(PutNode(at=NOON, node=node(name, role="worker", labels={"pool": "all"})))
        cluster.add_job(name, target=Target(nodes=(name,)), **fields)
    return cluster


def costs(size, fields):
    cluster = fleet(size, **fields)
    cluster.now = at(59.5)
    cluster.decide()
    clock = ClusterClock(ManualClock(cluster.now))
    reports, status = NodeReports(clock), SoloReplica("n1").status()
    for name in cluster.state.nodes:
        reports.record(vitals(name, cluster.now))
    dispatcher = Dispatcher(name="n1", replica=cluster, clock=clock, node_reports=reports)

    def plan():
        return dispatcher._plan(dispatcher._facts(status))

    assert not plan().commands
    job = cluster.state.job_named("w0")
    (run,) = cluster.state.runs_of_job(job.id)
    found = []
    for change in cluster.claim, cluster.finish, lambda _: cluster.trigger(job):
        change(run)
        found.append(executed_lines(plan))
    assert plan().commands
    return *found, executed_lines(lambda: placement(cluster.state, reports.indexed(), job.spec))


@pytest.mark.heavy
@pytest.mark.parametrize("fields", [{}, {"overlap": "allow"}, {"calendars": ("c",)}], ids=str)
def test_plans_and_job_views_cost_the_same_in_a_larger_fleet(fields):
    for small, large in zip(costs(5, fields), costs(150, fields), strict=True):
        assert large < small + 50


@pytest.mark.parametrize(
    ("fields", "stands"),
    [
        ({"overlap": "allow"}, True),
        ({"overlap": "queue_all"}, False),
        ({"overlap": "allow", "locks": ("a",)}, False),
    ],
)
def test_a_result_needs_a_plan_only_if_a_run_can_wait_for_it(fields, stands):
    cluster = Cluster()
    job = cluster.add_job(schedule="@manual", **fields)
    cluster.trigger(job, key="first")
    cluster.trigger(job, key="second")
    idle = IdlePlan(cluster.state, cluster.decide().wake_at)
    cluster.finish(cluster.claim_all()[0])
    assert idle.stands(cluster.state) is stands


@pytest.mark.heavy
def test_all_batches_of_a_large_burst_are_decided_before_nodes_claim(monkeypatch):
    monkeypatch.setattr(planner, "LARGE_BURST_JOBS", 100)
    cluster = fleet(101)
    cluster.limits = PlannerTimeouts(records=90)
    cluster.run_until(at(59))
    assert [run.decided_at for run in cluster.open_runs()] == [at(56)] * 101


@pytest.mark.parametrize("overlap", ["skip", "queue_one", "replace"])
def test_a_burst_does_not_make_the_runs_of_a_frequent_job_overlap(monkeypatch, overlap):
    monkeypatch.setattr(planner, "LARGE_BURST_JOBS", 0)
    cluster = Cluster()
    cluster.add_job(schedule="@every 1s", overlap=overlap)
    cluster.decide()
    assert (len(cluster.open_runs()), cluster.rows) == (1, [])
