"""The details of attempts since feature level 5."""

from croncord.domain.model import Retries
from croncord.domain.runs.lifecycle import Reason, RunState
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
