"""Saving jobs."""

from croncord.state.jobs import PauseJob, PutJob
from tests.recording.scene import Scene, scene


@scene
def unchanged_save_creates_no_version() -> Scene:
    """The expected version is still checked, and other rights or a resume make a version."""
    cluster = Scene()
    job = cluster.job("report")
    same = {"job_id": job.id, "spec": job.spec, "next_due": job.next_due}
    cluster.do(PutJob, **same, expect_version=1)
    cluster.do(PutJob, **same, expect_version=2)
    cluster.do(PutJob, **same, needs_own_user=True)
    cluster.do(PauseJob, job_id=job.id, paused=True)
    cluster.do(PutJob, **same, needs_own_user=True, keeps_paused=True)
    cluster.do(PutJob, **same, needs_own_user=True)
    return cluster
