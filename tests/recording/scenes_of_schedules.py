"""Scheduled runs."""

from croncord.domain.runs.lifecycle import Reason, RunState
from tests.recording.scene import Scene, at, scene
from tests.recording.scenes_of_notifications import listened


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


@scene
def skips_outlast_the_run_that_they_waited_for() -> Scene:
    """Only the success of a run after the last skip ends their alert and their failure."""
    cluster = listened("chat")
    job = cluster.job("a")
    for _ in range(2):
        earlier = cluster.claim(cluster.tick(job, "n2"))
        cluster.tick(job, state=RunState.SKIPPED, reason=Reason.LOCK_HELD)
        cluster.finish(earlier)
    cluster.finish(cluster.claim(cluster.tick(job, "n2")))
    return cluster
