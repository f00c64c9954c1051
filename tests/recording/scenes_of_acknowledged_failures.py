"""Acknowledgment of failures."""

from croncord.domain.runs.lifecycle import RunState
from croncord.state.failures.acknowledgments import AcknowledgeFailure
from tests.recording.scene import Scene, scene
from tests.recording.scenes_of_notifications import listened


@scene
def failures_are_acknowledged() -> Scene:
    """The first acknowledgment counts until it is undone or the job fails again."""
    cluster = listened("chat")
    job = cluster.job("dump")
    for key in ("first", "second"):
        run = cluster.finish(cluster.start(cluster.run(job, key)), RunState.FAILED)
        for undo in (False, True, False, False):
            cluster.do(AcknowledgeFailure, job_id=job.id, run_id=run.id, undo=undo)
            cluster.wait(1)
    cluster.do(AcknowledgeFailure, job_id=job.id, run_id="unknown")
    return cluster
