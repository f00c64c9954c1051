"""The threshold for failures, and lateness, since feature level 7."""

from croncord.domain.model import JobSpec
from croncord.domain.notifications.model import Notify
from croncord.domain.runs.lifecycle import RunState
from croncord.state.cluster.clock import RescheduleJobs
from croncord.state.jobs import DeleteJob, PauseJob, PutJob
from croncord.state.notifications.timed_alerts import RaiseAlarms
from tests.recording.scene import Scene, at, scene
from tests.recording.scenes_of_notifications import listened


@scene
def the_threshold_counts_failures_of_the_same_work() -> Scene:
    cluster = listened("program")
    job = cluster.job("export", notify=Notify(after_failures=2))
    for key in "ab":
        cluster.finish(cluster.start(cluster.run(job, key)), RunState.FAILED)
        cluster.finish(cluster.start(cluster.run(job, key * 2, environment={"CUSTOMER": "acme"})))
    assert [it.notice.unsuccessful_runs for it in cluster.state.deliveries.values()] == [2]
    return cluster


@scene
def lateness_outlasts_a_pause_and_a_deletion() -> Scene:
    """The first pause postpones the alert. Undoing the deletion repeats it."""
    cluster = listened("program")
    spec = JobSpec(name="nas", script="true\n", schedule=("@manual",), expect_within_seconds=60)
    job = cluster.do(PutJob, job_id="id-nas", spec=spec, next_due=None).value
    for _ in range(3):
        for paused in (True, False):
            cluster.do(PauseJob, job_id=job.id, paused=paused)
            cluster.wait(40)
        cluster.do(RaiseAlarms, late=(job.id,))
    cluster.do(DeleteJob, job_id=job.id)
    cluster.wait(40)
    cluster.do(PutJob, job_id=job.id, spec=job.spec, next_due=None, restores=True)
    cluster.finish(cluster.start(cluster.run(job)))
    kinds = [it.notice.kind for it in cluster.state.deliveries.values()]
    assert kinds == ["late", "late", "recovery"]
    return cluster


@scene
def an_automatic_pause_stops_the_timer_also_when_the_clock_is_set_back() -> Scene:
    cluster = listened("program")
    job = cluster.job("load", expect_within_seconds=3600, pause_after_failures=1)
    cluster.wait(1800)
    cluster.finish(cluster.start(cluster.run(job)), RunState.FAILED)
    cluster.now = at(600)
    cluster.do(RescheduleJobs, noticed_at=cluster.now)
    cluster.wait(7200)
    cluster.do(PauseJob, job_id=job.id, paused=False)
    cluster.do(RaiseAlarms, late=(job.id,))
    assert not cluster.state.watches[job.id].is_late
    return cluster
