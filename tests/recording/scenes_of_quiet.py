"""Timed pauses, mutes and lasting acknowledgments."""

from croncord.domain.notifications.model import Notify
from croncord.domain.runs.lifecycle import RunState
from croncord.state.cluster.settings import PauseCluster
from croncord.state.failures.acknowledgments import AcknowledgeFailure
from croncord.state.jobs import PauseJob
from croncord.state.quiet.commands import EndQuiet, MuteJob
from tests.recording.scene import Scene, at, scene
from tests.recording.scenes_of_notifications import listened


@scene
def pauses_and_mutes_end_on_time() -> Scene:
    """An early end does nothing, and a definition's pause has none."""
    cluster = listened("chat")
    job, saved = cluster.job("a"), cluster.job("b")
    cluster.do(MuteJob, job_id=job.id, muted=True, note="known")
    cluster.finish(cluster.start(cluster.run(job)), RunState.FAILED)
    cluster.do(MuteJob, job_id=job.id, muted=True, until=at(600))
    for each in (job, saved):
        cluster.do(PauseJob, job_id=each.id, paused=True, until=at(600), note="upgrade")
    cluster.job("b", paused=True)
    cluster.do(PauseCluster, paused=True, until=at(600), note="upgrade")
    for _ in range(2):
        cluster.do(EndQuiet, pauses=(job.id, saved.id, "cluster"), mutes=(job.id,))
        cluster.wait(600)
    return cluster


@scene
def an_alert_is_sent_when_an_edit_ends_the_mute() -> Scene:
    cluster = listened("chat")
    job = cluster.job("a", notify=Notify(muted=True))
    cluster.finish(cluster.start(cluster.run(job)), RunState.FAILED)
    cluster.job("a")
    return cluster


@scene
def an_acknowledgment_lasts_until_the_cause_changes() -> Scene:
    """The errors exercise the parts of the stored pattern."""
    cluster = listened("chat")
    job = cluster.job("a")
    errors = (
        "2027-01-31T09:00:00Z a: pid 17, db:5432 refused",
        "2027-02-01T09:00:07Z a: pid 4711, db:5432 refused",
        "Mon 9:00:01 PM UTC: HTTP 503 from 10.0.0.1:80, id=x7 /tmp/tmp.Ab 0badc0ffee ORA-00942 é٣",
    )
    for number, error in enumerate(errors):
        run = cluster.start(cluster.run(job, str(number)))
        cluster.finish(run, RunState.FAILED, error=error)
        if number == 0:
            cluster.do(AcknowledgeFailure, job_id=job.id, run_id=run.id, note="known")
    return cluster
