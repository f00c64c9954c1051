"""Deferred runs and the alert for the cluster's own delay."""

from datetime import timedelta

from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.state.notifications.timed_alerts import RaiseAlarms
from tests.recording.scene import Scene, scene
from tests.recording.scenes_of_notifications import listened


@scene
def a_result_decides_a_deferred_run() -> Scene:
    """It stays queued after a short script, and is skipped after a long one."""
    cluster = Scene()
    for name, late, duration in (("short", 0, 59), ("long", 0, 61), ("late", 61, 61)):
        job = cluster.job(name)
        first = cluster.claim(cluster.tick(job, "n2"))
        cluster.tick(job, is_deferred=True)
        cluster.wait(70)
        started_at = first.nominal_time + timedelta(seconds=late)
        finished_at = started_at + timedelta(seconds=duration)
        cluster.finish(first, started_at=started_at, finished_at=finished_at)
    return cluster


@scene
def repeated_delays_raise_an_alert() -> Scene:
    """A late start and two skips in three minutes raise it; it ends ten minutes later."""
    cluster = listened("chat")
    job = cluster.job("a")
    run = cluster.tick(job, "n2")
    cluster.wait(11)
    cluster.finish(cluster.claim(run))
    for _ in range(3):
        cluster.tick(job, state=RunState.SKIPPED, reason=Reason.CLUSTER_DELAY)
    for _ in range(2):
        cluster.wait(300)
        cluster.do(RaiseAlarms, ends_delay_alert=True)
    return cluster
