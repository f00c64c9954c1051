"""Reserved nodes and members without jobs get no runs, whatever starts the run."""

import msgspec
import pytest

from croncord.domain.model import Dependency, Misfire, Retries, Target
from croncord.domain.runs.lifecycle import RunState
from croncord.scheduler.planner import assign_along
from croncord.state.cluster.nodes import PutNode
from croncord.state.cluster.workers import ReserveNode
from croncord.state.jobs import PutJob
from croncord.state.runs.backfills import Backfill
from croncord.state.runs.manual import TriggerRun
from croncord.state.runs.scheduling import Assignment, AssignRuns
from croncord.state.runs.trials import TryJob
from tests.support.builders import Cluster, at, node

EVERY_NODE = Target(every_node=True)


def reserve(cluster, name, *tags):
    cluster.do(ReserveNode(at=cluster.now, name=name, only_for=tags))


def stop_jobs(cluster, name):
    cluster.do(PutNode(at=cluster.now, node=node(name, runs_jobs=False)))


def reserve_for_others(cluster, name):
    reserve(cluster, name, "billing")


@pytest.fixture(params=[reserve_for_others, stop_jobs])
def close(request):
    return request.param


def nodes_of(cluster):
    cluster.decide()
    return sorted(run.node or "" for run in cluster.open_runs())


def test_no_source_of_runs_reaches_a_closed_node(close):
    cluster = Cluster("n1", "n2")
    close(cluster, "n2")
    job = cluster.add_job(overlap="allow", retries=Retries(count=1, delay_seconds=1))
    cluster.add_job("step", "@manual", after=(Dependency(job="job"),))
    cluster.trigger(job)
    cluster.do(Backfill(at=at(0), job_id=job.id, backfill_id="b", ticks=(at(-60),), max_parallel=1))
    cluster.do(TryJob(at=at(0), job_id="try", run_id="test-run", spec=job.spec))
    cluster.decide()
    for run in cluster.claim_all():
        cluster.finish(run, RunState.FAILED if run.backfill else RunState.SUCCEEDED)
    cluster.run_until(at(60))
    runs = [*cluster.rows, *cluster.open_runs()]
    assert {run.trigger for run in runs} == {"manual", "backfill", "trial", "after", "schedule"}
    assert {run.node for run in runs} == {"n1"}


def test_a_manual_run_is_not_assigned_with_its_request_to_a_closed_node(close):
    cluster = Cluster("n1", "n2")
    close(cluster, "n2")
    job = cluster.add_job(schedule="@manual")
    request = TriggerRun(at=at(0), job_id=job.id, run_id="r", node="n2")
    assert assign_along(cluster.state, request, cluster.facts(), cluster.limits) == ()


def test_one_matching_tag_opens_a_reserved_node():
    cluster = Cluster("n1", "n2")
    reserve(cluster, "n2", "billing", "audit")
    cluster.trigger(cluster.add_job("ours", "@manual", tags=("nightly", "audit")))
    cluster.trigger(cluster.add_job("theirs", "@manual", tags=("nightly",)))
    cluster.decide()
    assert {run.job: run.node for run in cluster.open_runs()} == {"ours": "n2", "theirs": "n1"}


def test_a_foreign_tag_does_not_open_a_reserved_node():
    cluster = Cluster("n1", "n2")
    reserve(cluster, "n2", "billing")
    job = cluster.add_job(schedule="@manual", tags=("ours", "billing"))
    save = PutJob(at=at(0), job_id=job.id, spec=job.spec, next_due=None, foreign_tags=("billing",))
    cluster.trigger(cluster.do(save).value)
    assert nodes_of(cluster) == ["n1"]


@pytest.mark.parametrize("is_manual", [True, False])
def test_an_every_node_job_leaves_out_a_closed_node(close, is_manual):
    cluster = Cluster()
    close(cluster, "n2")
    job = cluster.add_job(target=EVERY_NODE)
    if is_manual:
        cluster.trigger(job)
    else:
        cluster.run_until(at(60))
    assert nodes_of(cluster) == ["n1", "n3"]
    assert {run.shard_count for run in cluster.open_runs()} == {2}
    assert cluster.rows == []


def test_join_and_boot_jobs_leave_out_closed_nodes():
    cluster = Cluster("n1")
    cluster.do(PutNode(at=at(0), node=node("n2", boot="first")))
    reserve(cluster, "n2", "billing")
    target = Target(on_join=True, on_boot=True)
    cluster.add_job("theirs", "@manual", target=target)
    cluster.add_job("ours", "@manual", target=target, tags=("billing",))
    cluster.do(PutNode(at=at(0), node=node("n2", boot="second")))
    cluster.do(PutNode(at=at(0), node=node("n3", runs_jobs=False)))
    assert [(run.job, run.target) for run in cluster.open_runs()] == [("ours", "n2")]


def test_an_unclaimed_run_moves_when_its_node_closes_and_a_running_one_stays(close):
    cluster = Cluster("n1", "n2")
    job = cluster.add_job(schedule="@manual", overlap="allow")
    cluster.trigger(job, key="running")
    cluster.decide()
    cluster.claim_all()
    run_id = cluster.trigger(job, key="assigned").id
    assert nodes_of(cluster) == ["n2", "n2"]
    assigned = cluster.state.open_runs[run_id]
    close(cluster, "n2")
    assert cluster.claim(assigned) == ()
    assert nodes_of(cluster) == ["n1", "n2"]


def test_an_unclaimed_run_moves_when_its_job_loses_the_tag():
    cluster = Cluster("n1", "n2")
    reserve(cluster, "n2", "billing")
    cluster.trigger(cluster.add_job(schedule="@manual", tags=("billing",)))
    assert nodes_of(cluster) == ["n2"]
    (assigned,) = cluster.open_runs()
    cluster.add_job(schedule="@manual", tags=("web",))
    assert cluster.claim(assigned) == ()
    assert nodes_of(cluster) == ["n1"]


def test_a_script_from_before_the_job_got_the_tag_stays_off_the_node():
    cluster = Cluster("n1", "n2")
    reserve(cluster, "n2", "billing")
    cluster.trigger(cluster.add_job(schedule="@manual", tags=("web",)))
    cluster.add_job(schedule="@manual", tags=("billing",))
    assert nodes_of(cluster) == ["n1"]


def test_the_state_refuses_what_the_leader_decided_before_the_node_closed(close):
    cluster = Cluster("n1", "n2")
    cluster.add_job()
    cluster.now = at(60)
    (decision,) = cluster.plan().commands
    close(cluster, "n2")
    cluster.do(decision)
    (run,) = cluster.open_runs()
    assignment = Assignment(run_id=run.id, attempt=1, node="n2", replicas=("n2",))
    cluster.do(AssignRuns(at=at(60), term=1, assignments=(assignment,)))
    assert [run.node for run in cluster.open_runs()] == [None]


@pytest.mark.parametrize("target", [Target(), EVERY_NODE])
def test_a_missed_run_names_the_nodes_that_refuse_it(target):
    cluster = Cluster("n1", "n2")
    stop_jobs(cluster, "n1")
    reserve(cluster, "n2", "billing")
    cluster.add_job(target=target, misfire=Misfire(window_seconds=5))
    cluster.run_until(at(70))
    assert [(row.state, row.reason, row.detail) for row in cluster.rows] == [
        (
            "missed",
            "no_target",
            "n2 is reserved for jobs tagged billing; n1 is configured to run no jobs",
        )
    ]


def test_a_step_does_not_continue_on_a_node_that_is_reserved_for_its_upstream_job():
    cluster = Cluster("n1", "n2")
    reserve(cluster, "n2", "billing")
    first = cluster.add_job("first", "@manual", target=EVERY_NODE, tags=("billing",))
    cluster.add_job("step", "@manual", target=EVERY_NODE, after=(Dependency(job="first"),))
    cluster.trigger(first)
    cluster.decide()
    for run in cluster.claim_all():
        cluster.finish(run)
    assert {run.target for run in cluster.open_runs()} == {"n1"}


def test_a_failure_on_a_node_that_closed_no_longer_counts(close):
    cluster = Cluster("n1", "n2")
    job = cluster.add_job(target=EVERY_NODE)
    cluster.run_until(at(60))
    for run in cluster.claim_all():
        cluster.finish(run, RunState.FAILED if run.node == "n2" else RunState.SUCCEEDED)
    close(cluster, "n2")
    assert cluster.state.result_of(job.id).failures(job, cluster.state) == []


def test_a_node_cannot_end_its_reservation_and_a_worker_cannot_opt_out_of_jobs():
    cluster = Cluster("n1")
    worker = node("w1", role="worker")
    cluster.do(PutNode(at=at(0), node=worker))
    reserve(cluster, "w1", "billing")
    stored = cluster.do(PutNode(at=at(0), node=msgspec.structs.replace(worker, runs_jobs=False)))
    assert (stored.value.only_for, stored.value.runs_jobs) == (("billing",), True)
