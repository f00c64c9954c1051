"""Requeued runs."""

from croncord.domain.model import Retries, Target
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.state.runs.requeue import Requeue, RequeueRuns
from tests.recording.scene import Scene, scene


@scene
def unclaimed_runs_are_requeued() -> Scene:
    """A run leaves its node with its own version or the current one, unless it is claimed."""
    cluster = Scene()
    run = cluster.run(cluster.job("sync", target=Target(nodes=("n1",)), locks=("db",)))
    for name in ("n2", "n3"):
        cluster.job("sync", target=Target(nodes=(name,)))
    for version in (1, 2, 3):
        cluster.assign(run, "n1")
        entry = Requeue(run_id=run.id, attempt=1, job_version=version)
        cluster.do(RequeueRuns, runs=(entry,))
    run = cluster.start(run, "n3")
    cluster.do(RequeueRuns, runs=(entry,))
    cluster.finish(run)
    return cluster


@scene
def an_outdated_retry_does_not_pause_its_job() -> Scene:
    """The failure of a retry that an edit ends does not count."""
    cluster = Scene()
    job = cluster.job("sync", retries=Retries(count=1), pause_after_failures=1)
    run = cluster.finish(cluster.start(cluster.run(job)), RunState.FAILED)
    cluster.conclude(run, RunState.MISSED, Reason.NODE_DOWN, is_outdated=True)
    return cluster
