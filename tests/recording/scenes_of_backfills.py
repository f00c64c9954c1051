"""Backfills."""

from croncord.domain.model import Dependency
from croncord.state.runs.backfills import Backfill, CancelBackfill
from tests.recording.scene import Scene, at, scene


@scene
def a_canceled_backfill_spares_a_running_step() -> Scene:
    """The step of a spared job keeps running, and its queued run is canceled."""
    cluster = Scene()
    job = cluster.job("export")
    step = cluster.job("load", after=(Dependency(job="export"),), overlap="allow")
    backfill = {"job_id": job.id, "backfill_id": "b"}
    ticks = (at(-180), at(-120), at(-60))
    cluster.do(Backfill, **backfill, ticks=ticks, max_parallel=3, fire_dependents=True)
    *finished, running = cluster.state.in_order(cluster.state.runs_of_job(job.id))
    for run in finished:
        cluster.finish(cluster.start(run))
    cluster.start(running)
    cluster.start(cluster.state.in_order(cluster.state.runs_of_job(step.id))[0])
    cluster.do(CancelBackfill, **backfill, kill=True, spared_jobs=(step.id,))
    return cluster
