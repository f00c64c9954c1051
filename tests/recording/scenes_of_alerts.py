"""The threshold for failures, lateness and missed alerts."""

from msgspec.structs import replace

from croncord.domain.model import Dependency, JobSpec
from croncord.domain.notifications.model import Notification, Notify
from croncord.domain.runs.lifecycle import RunState
from croncord.state.cluster.clock import RescheduleJobs
from croncord.state.jobs import DeleteJob, PauseJob, PutJob
from croncord.state.notifications.channels import PutChannel
from croncord.state.notifications.deliveries import DeliveryResult, RecordDeliveries
from croncord.state.notifications.outbox import ALERTED
from croncord.state.notifications.reports import MissedAlert, ReportProblems
from croncord.state.notifications.timed_alerts import RaiseAlarms
from croncord.state.quiet.commands import MuteJob
from tests.recording.scene import Scene, at, scene
from tests.recording.scenes_of_jobs import webhook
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
    """The first pause postpones the alert. Undoing the deletion keeps it open."""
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
    assert kinds == ["late", "recovery"]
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


def _deliver(cluster: Scene) -> None:
    results = (DeliveryResult(delivery_id=it, at=cluster.now) for it in cluster.state.deliveries)
    cluster.do(RecordDeliveries, results=tuple(results))


@scene
def a_missed_alert_is_queued_once_and_only_while_it_applies() -> Scene:
    cluster = listened("program")
    job = cluster.job("load")
    cluster.do(MuteJob, job_id=job.id, muted=True)
    run = cluster.start(cluster.run(job))
    cluster.finish(run, RunState.FAILED)
    notice = Notification(
        kind="failure", at=cluster.now, job_id=job.id, run_id=run.id, open_since=cluster.now
    )

    def report(key: str) -> int:
        alert = MissedAlert(id=key, channel="program", problem=f"failure/{job.id}", notice=notice)
        cluster.do(ReportProblems, alerts=(alert,))
        return len(cluster.state.deliveries)

    assert report("muted") == 0
    cluster.do(MuteJob, job_id=job.id, muted=False)
    assert (report("missed"), report("queued")) == (1, 1)
    _deliver(cluster)
    assert report("received") == 0
    cluster.do(ReportProblems, closed=tuple(ALERTED.of(cluster.state).items()))
    assert report("relapse") == 1
    _deliver(cluster)
    cluster.do(PutChannel, channel=replace(webhook("program"), sealed=b"another URL"))
    assert not ALERTED.of(cluster.state)
    return cluster


@scene
def a_success_is_no_recovery_while_another_run_takes_too_long() -> Scene:
    cluster = listened("program")
    job = cluster.job("load", overlap="allow", notify=Notify(too_long_seconds=10))
    slow = cluster.start(cluster.run(job, "slow"))
    cluster.wait(20)
    cluster.do(RaiseAlarms, too_long=(slow.id,))
    cluster.finish(cluster.start(cluster.run(job, "quick")))
    assert [it.notice.kind for it in cluster.state.deliveries.values()] == ["too_long"]
    return cluster


@scene
def a_step_that_a_pause_has_skipped_is_a_failure_until_a_success() -> Scene:
    cluster = listened("program")
    first = cluster.job("extract")
    step = cluster.job("load", after=(Dependency(job="extract"),), paused=True)
    cluster.finish(cluster.start(cluster.run(first)))
    assert len(cluster.state.failures) == 1
    cluster.wait(60)
    cluster.finish(cluster.start(cluster.run(step)))
    assert not cluster.state.failures
    return cluster


@scene
def a_rejected_notification_waits_at_most_eight_minutes() -> Scene:
    cluster = listened("program")
    cluster.finish(cluster.start(cluster.run(cluster.job("load"))), RunState.FAILED)
    (delivery_id,) = cluster.state.deliveries
    rejection = DeliveryResult(delivery_id=delivery_id, at=cluster.now, error="400", reached=True)
    for _ in range(8):
        cluster.do(RecordDeliveries, results=(rejection,))
    assert (cluster.state.deliveries[delivery_id].next_at - cluster.now).total_seconds() == 480
    return cluster
