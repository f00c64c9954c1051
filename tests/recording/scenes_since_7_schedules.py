"""Scheduled runs since feature level 7."""

from croncord.domain.runs.lifecycle import RunState
from tests.recording.scene import Scene, at, scene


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


@scene
def jitter_ends_with_the_job() -> Scene:
    """The short script of a run whose jitter was cut does not overlap the next."""
    cluster = Scene()
    job = cluster.job("a", jitter_seconds=86400, end_at=at(121))
    first = cluster.claim(cluster.tick(job, "n2"))
    cluster.tick(job, is_deferred=True)
    cluster.finish(first, finished_at=first.claimed_at)
    return cluster
