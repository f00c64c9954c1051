"""Retries."""

from croncord.domain.model import Retries
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.state.runs.results import FinishRuns, RunResult
from tests.recording.scene import Scene, scene
from tests.recording.scenes_of_notifications import listened


@scene
def late_failures_are_retried() -> Scene:
    """A lost run that turns out to have failed is retried, unless a later run has succeeded."""
    cluster = listened("chat")
    job = cluster.job("load", retries=Retries(count=1))
    for is_replaced in (True, False):
        run = cluster.conclude(cluster.start(cluster.run(job)), RunState.LOST, Reason.NODE_DOWN)
        cluster.wait(600)
        if is_replaced:
            cluster.finish(cluster.start(cluster.run(job)))
        run = cluster.finish(run, RunState.FAILED, reason=Reason.NODE_STOPPED)
    cluster.wait(600)
    cluster.finish(cluster.start(run))
    return cluster


@scene
def a_run_that_its_node_declines_is_skipped() -> Scene:
    """It is not retried, and a declined retry leaves the result of the attempt before it."""
    cluster = listened("chat")
    job = cluster.job("load", retries=Retries(count=1))
    declined = {"reason": Reason.PAUSED, "started_at": None}
    cluster.finish(cluster.start(cluster.run(job)), RunState.KILLED, **declined)
    cluster.wait(600)
    run = cluster.finish(cluster.start(cluster.run(job)), RunState.FAILED)
    cluster.wait(600)
    cluster.finish(cluster.start(run), RunState.KILLED, **declined)
    return cluster


@scene
def a_lost_run_is_retried_after_its_node_reports_a_failure() -> Scene:
    """It is not if a user closes it as failed."""
    cluster = Scene()
    for name, by, expected in (
        ("node", "", RunState.PENDING),
        ("user", "user:ada", RunState.FAILED),
    ):
        run = cluster.start(cluster.run(cluster.job(name, retries=Retries(count=1))))
        cluster.conclude(run, RunState.LOST, Reason.NODE_DOWN)
        result = RunResult(run_id=run.id, attempt=1, state=RunState.FAILED, finished_at=cluster.now)
        cluster.do(FinishRuns, node=run.node, by=by, results=(result,))
        assert cluster.look(run.id).state is expected
    return cluster
