"""Job results: the newest run of each node."""

from croncord.domain.model import Target
from croncord.domain.runs.lifecycle import Reason, RunState
from tests.recording.scene import Scene, scene


@scene
def a_job_fails_on_one_node_and_recovers() -> Scene:
    """A skipped run comes between the failure and the recovery."""
    cluster = Scene()
    job = cluster.job("a", target=Target(every_node=True))
    for key, failing in (("first", "n2"), ("second", "")):
        cluster.run(job, key)
        for run in cluster.state.runs_of_job(job.id):
            state = RunState.FAILED if run.target == failing else RunState.SUCCEEDED
            cluster.finish(cluster.start(run, run.target), state)
        cluster.tick(job, state=RunState.SKIPPED, reason=Reason.OVERLAP)
        cluster.wait(1)
    return cluster


@scene
def a_node_that_has_left_gives_no_result() -> Scene:
    cluster = Scene()
    job = cluster.job("a", target=Target(every_node=True))
    cluster.conclude(cluster.run(job, node="n1"), RunState.SKIPPED, Reason.NODE_LEFT)
    assert cluster.state.result_of(job.id).worst is None
    return cluster


@scene
def a_job_has_succeeded_when_its_last_node_leaves() -> Scene:
    cluster = Scene()
    job = cluster.job("a", target=Target(every_node=True, nodes=("n1", "n2")))
    cluster.run(job)
    first, second = cluster.state.in_order(cluster.state.runs_of_job(job.id))
    cluster.finish(cluster.start(first, first.target))
    assert not cluster.state.result_of(job.id).succeeded_at
    cluster.conclude(second, RunState.SKIPPED, Reason.NODE_LEFT)
    assert cluster.state.result_of(job.id).succeeded_at
    return cluster
