"""Which runs the health check counts as overdue."""

from datetime import timedelta
from types import SimpleNamespace

from croncord.service.runs.overdue import AFTER, stranded_runs
from croncord.state.runs.manual import TriggerRun
from tests.support.builders import Cluster


def overdue(cluster):
    client = SimpleNamespace(state=cluster.state, leader=lambda: "n1", now=lambda: cluster.now)
    return {run.run: run.reason for run in stranded_runs(client, None, ())}


def test_a_run_that_its_node_does_not_start_is_overdue_and_one_queued_behind_it_is_not():
    cluster = Cluster("n1")
    job = cluster.add_job(schedule="@manual", overlap="queue_all")
    for run_id in ("first", "second"):
        cluster.do(TriggerRun(at=cluster.now, job_id=job.id, run_id=run_id))
    cluster.now += 2 * AFTER
    cluster.decide()
    assert overdue(cluster) == {}, "it has only just been assigned"
    cluster.now += AFTER + timedelta(seconds=1)
    assert overdue(cluster) == {"first": "node n1 has not started the run"}
