"""Reports of open problems."""

from msgspec.structs import replace

from croncord.domain.notifications.model import ClusterProblem, Notification, Notify, ProblemChange
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.state.jobs import DeleteJob
from croncord.state.notifications.channels import PutChannel
from croncord.state.notifications.cluster_problems import SetClusterProblem
from croncord.state.notifications.deliveries import DeliveryResult, RecordDeliveries
from croncord.state.notifications.outbox import NEW_ALERTS
from croncord.state.notifications.reports import (
    AcknowledgeProblem,
    ProblemMessage,
    Reported,
    ReportProblems,
)
from croncord.state.notifications.timed_alerts import RaiseAlarms
from tests.recording.scene import Scene, scene
from tests.recording.scenes_of_jobs import webhook
from tests.recording.scenes_of_notifications import listened


def deliver(cluster: Scene, error: str = "") -> None:
    ids = cluster.state.deliveries
    results = tuple(DeliveryResult(delivery_id=it, at=cluster.now, error=error) for it in ids)
    cluster.do(RecordDeliveries, results=results)


@scene
def the_leader_reports_a_problem_to_a_chat() -> Scene:
    """The job alerts after two failures and pauses itself after three. A success is no recovery."""
    cluster = listened("chat", "program")
    cluster.do(PutChannel, channel=replace(webhook("chat"), style="changes"))
    job = cluster.job("load", notify=Notify(after_failures=2), pause_after_failures=3)
    for key in "abc":
        cluster.finish(cluster.start(cluster.run(job, key)), RunState.FAILED)
    cluster.finish(cluster.start(cluster.run(job, "d")))
    [(key, alert)] = NEW_ALERTS.of(cluster.state).items()
    change = ProblemChange(status="new", key=key, name="load", summary="failed", since=alert.at)
    cluster.do(AcknowledgeProblem, key=f"auto_pause/{job.id}", occurrence="/", job_id=job.id)
    cluster.do(
        ReportProblems,
        messages=(ProblemMessage(id="m", channel="chat", notice=alert),),
        reported=((f"chat/{key}", Reported(problem=change, group="g", heard="open")),),
        seen=((key, alert.at),),
        outdated=((f"auto_pause/{job.id}", cluster.now),),
    )
    cluster.do(ReportProblems, reported=((f"chat/{key}", None),))
    return cluster


@scene
def the_incident_of_a_deleted_job_ends() -> Scene:
    """The first end comes while the job still fails, and is ignored."""
    cluster = listened("program")
    job = cluster.job("load")
    cluster.finish(cluster.start(cluster.run(job)), RunState.FAILED)
    deliver(cluster, "HTTP 404")
    deliver(cluster)
    notification = Notification(kind="recovery", at=cluster.now, job_id=job.id, reason="deleted")
    end = ProblemMessage(
        id="e", channel="program", notice=notification, incident=f"program/job/{job.id}"
    )
    cluster.do(ReportProblems, messages=(end,))
    cluster.do(DeleteJob, job_id=job.id)
    cluster.do(ReportProblems, messages=(end,))
    deliver(cluster)
    return cluster


@scene
def a_cluster_problem_notifies_once_per_stage() -> Scene:
    cluster = listened("program")
    problem = ClusterProblem(key="ca/2030-01-01", name="the CA", summary="expires")
    for it in (problem, replace(problem, subjects=("n1",)), replace(problem, stage="7")):
        cluster.do(SetClusterProblem, problem=it)
        deliver(cluster)
    for _ in range(2):
        cluster.do(SetClusterProblem, problem=problem, has_ended=True)
    return cluster


@scene
def a_success_of_an_auto_paused_job_is_no_recovery() -> Scene:
    """A job that notifies of successes sends that instead."""
    cluster = listened("program", on=("failure", "recovery", "success"))
    job = cluster.job("load", pause_after_failures=1)
    cluster.finish(cluster.start(cluster.run(job)), RunState.FAILED)
    for key in "ab":
        cluster.finish(cluster.start(cluster.run(job, key)))
    kinds = [it.notice.kind for it in cluster.state.deliveries.values()]
    assert "recovery" not in kinds
    assert kinds.count("success") == 2
    return cluster


@scene
def a_new_alert_keeps_the_first_missed_time() -> Scene:
    """The chat gets neither the alerts nor the recovery as events."""
    cluster = listened("chat")
    cluster.do(PutChannel, channel=replace(webhook("chat"), style="changes"))
    job = cluster.job("load", expect_within_seconds=60)
    first = cluster.tick(job, state=RunState.MISSED, reason=Reason.NO_QUORUM)
    cluster.tick(job, state=RunState.MISSED, reason=Reason.LATE)
    assert [it.since for it in NEW_ALERTS.of(cluster.state).values()] == [first.nominal_time]
    cluster.do(RaiseAlarms, late=(job.id,))
    cluster.finish(cluster.start(cluster.run(job)))
    assert not cluster.state.deliveries
    return cluster
