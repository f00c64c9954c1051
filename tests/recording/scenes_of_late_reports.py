"""The failures and alerts of autonomous jobs."""

from croncord.domain.delegation import Entry
from croncord.domain.model import Job, Retries, Target
from croncord.domain.runs.lifecycle import RunState
from croncord.state.cluster.nodes import PutNode
from croncord.state.delegations.expecting import ExpireReports
from croncord.state.delegations.reports import JobReport, ReportRuns
from croncord.state.notifications.timed_alerts import RaiseAlarms
from tests.recording.scene import Scene, at, node, scene
from tests.recording.scenes_of_notifications import listened


def silent_for_four_times(**fields) -> tuple[Scene, Job]:
    cluster = listened("chat")
    cluster.do(PutNode, node=node("w1", level=7))
    job = cluster.job("a", autonomous=True, target=Target(nodes=("w1",)), **fields)
    for _ in range(4):
        cluster.tick(job)
    cluster.wait(90)
    cluster.do(ExpireReports, limit=10)
    return cluster, job


def report_times(cluster: Scene, job: Job, *actions: str) -> None:
    entries = tuple(
        Entry(time=at(60 * number), at=at(60 * number), action=it, job_version=1)
        for number, it in enumerate(actions, 1)
    )
    report = JobReport(
        job_id=job.id,
        delegation=cluster.state.delegations.of_job(job.id)["w1"].terms.id,
        job_version=1,
        until=at(240),
        entries=entries,
        newest_start=at(240),
    )
    cluster.do(ReportRuns, node="w1", instance="", member="n1", reports=(report,))


@scene
def a_backlog_sends_each_event_once() -> Scene:
    """Its older failures are not retried and do not pause the job."""
    cluster, job = silent_for_four_times(
        retries=Retries(count=1), pause_after_failures=1, must_end_by="10s"
    )
    report_times(cluster, job, "started", "late", "started", "started")
    for run in cluster.state.in_order(it for it in cluster.state.runs_of_job(job.id) if it.node):
        cluster.finish(run, RunState.FAILED if run.late_report == "older" else RunState.SUCCEEDED)
    cluster.do(RaiseAlarms, reported=((job.id, at(250)),))
    return cluster


@scene
def a_time_without_an_entry_stays_lost() -> Scene:
    """Its failure becomes an ordinary one."""
    cluster, job = silent_for_four_times()
    report_times(cluster, job, "overlap")
    cluster.do(RaiseAlarms, reported=((job.id, None),))
    return cluster
