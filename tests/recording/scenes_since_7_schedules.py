"""Scheduled runs since feature level 7."""

from croncord.domain.runs.lifecycle import RunState
from tests.recording.scene import Scene, scene


@scene
def a_run_after_a_crash_does_not_overlap() -> Scene:
    """The deferred run stays queued when the node reports the earlier one as lost."""
    cluster = Scene()
    job = cluster.job("a")
    first = cluster.claim(cluster.tick(job, "n2"))
    cluster.tick(job, is_deferred=True)
    cluster.wait(40)
    cluster.finish(first, RunState.LOST)
    return cluster
