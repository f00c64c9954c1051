"""Alerts: dropped runs, and deadlines of jobs that have no run."""

from croncord.domain.model import Dependency
from croncord.domain.notifications.model import Notify
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.state.notifications.timed_alerts import MissedDeadline, RaiseAlarms
from croncord.state.runs.backfills import Backfill
from tests.recording.scene import MINUTE, NOON, Scene, scene
from tests.recording.scenes_of_notifications import listened


@scene
def dropped_runs_cause_alerts() -> Scene:
    """Manual runs alert each time, scheduled runs once, and an old backfill is no recovery."""
    cluster = listened("chat")
    job = cluster.job("a")
    for key in "ab":
        cluster.conclude(cluster.run(job, key), RunState.SKIPPED, Reason.OVERLAP)
    for reason in (Reason.CALENDAR, Reason.OVERLAP, Reason.LOCK_HELD, Reason.LOCK_HELD):
        cluster.tick(job, state=RunState.SKIPPED, reason=reason)
    cluster.do(Backfill, job_id=job.id, backfill_id="old", ticks=(NOON - MINUTE,))
    for run in cluster.state.runs_of_job(job.id):
        cluster.finish(cluster.start(run))
    cluster.finish(cluster.start(cluster.run(job, "c")))
    return cluster


@scene
def a_deadline_passes_without_a_run() -> Scene:
    """The upstream run hangs and then fails; each deadline alerts once."""
    cluster = listened("chat")
    first = cluster.job("a")
    last = cluster.job("b", after=(Dependency(job="a"),), must_end_by="1m")
    for key, fails in (("hangs", False), ("fails", True)):
        run = cluster.start(cluster.run(first, key))
        if fails:
            cluster.finish(run, RunState.FAILED)
        cluster.wait(60)
        for run_id in ("unknown", run.id, run.id, ""):
            missed = MissedDeadline(
                job_id=last.id, due=run.nominal_time, at=cluster.now, run_id=run_id
            )
            cluster.do(RaiseAlarms, missed_deadlines=(missed,))
        if not fails:
            cluster.finish(run)
            for step in cluster.state.runs_of_job(last.id):
                cluster.finish(cluster.start(step))
    return cluster


@scene
def an_alert_that_was_sent_outranks_one_that_was_not() -> Scene:
    cluster = listened("chat")
    job = cluster.job("a", notify=Notify(on=("failure", "recovery")))
    for _ in range(2):
        cluster.tick(job, state=RunState.MISSED, reason=Reason.LATE)
        cluster.finish(cluster.start(cluster.run(job)), RunState.FAILED)
    cluster.tick(job, state=RunState.MISSED, reason=Reason.LATE)
    assert cluster.state.watches[job.id].trouble == {"": "failure"}
    return cluster


@scene
def a_missed_deadline_names_the_failed_run_of_its_job() -> Scene:
    """The second is on the next day. Only a success for a later time ends the alert."""
    cluster = listened("chat")
    job = cluster.job("a", must_end_by="1m")
    for _ in range(2):
        cluster.wait(86400)
        run = cluster.finish(cluster.start(cluster.run(job)), RunState.FAILED)
        cluster.wait(60)
        missed = MissedDeadline(job_id=job.id, due=run.nominal_time, at=cluster.now, run_id=run.id)
        cluster.do(RaiseAlarms, missed_deadlines=(missed,))
        assert [*cluster.state.deliveries.values()][-1].notice.run_id == run.id
    cluster.do(Backfill, job_id=job.id, backfill_id="old", ticks=(NOON,))
    cluster.finish(cluster.start(*cluster.state.runs_of_job(job.id)))
    assert cluster.state.watches[job.id].trouble
    cluster.finish(cluster.start(cluster.run(job)))
    assert not cluster.state.watches[job.id].trouble
    return cluster
