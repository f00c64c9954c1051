"""The details of attempts."""

from croncord.domain.model import Retries
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.record import Execution
from tests.recording.scene import Scene, scene
from tests.recording.scenes_of_notifications import listened


@scene
def attempts_keep_their_details() -> Scene:
    """A retry archives the details, and a retry that never starts restores them."""
    cluster = listened("chat")
    job = cluster.job("load", retries=Retries(count=2))
    run = cluster.run(job)
    for cpu_seconds in (0.5, 1.5):
        run = cluster.finish(cluster.start(run), RunState.FAILED, cpu_seconds=cpu_seconds)
        cluster.wait(600)
    cluster.conclude(run, RunState.SKIPPED, Reason.PAUSED)
    return cluster


@scene
def failed_attempts_store_their_error() -> Scene:
    """A failed start stores its detail, a failure notifies with its error, and a success has none."""
    cluster = listened("chat")
    job = cluster.job("load", retries=Retries(count=1))
    result = {"error": "no route", "execution": Execution(user="pg", directory="/srv")}
    run = cluster.start(cluster.run(job))
    run = cluster.finish(run, RunState.FAILED, reason=Reason.START_FAILED, detail="no user pg")
    cluster.wait(600)
    cluster.finish(cluster.start(run), RunState.FAILED, **result)
    cluster.finish(cluster.start(cluster.run(job)), **result)
    return cluster
