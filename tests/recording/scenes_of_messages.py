"""Messages for idle channels, and acknowledgments without a stored cause."""

from msgspec.structs import replace

from croncord.domain.notifications.model import Notification, ProblemChange
from croncord.domain.runs.lifecycle import RunState
from croncord.state.failures.acknowledgments import AcknowledgeFailure
from croncord.state.notifications.channels import PutChannel
from croncord.state.notifications.keep_alive import KeepChannelsAlive
from croncord.state.notifications.reports import ProblemMessage, ReportProblems
from croncord.state.notifications.timed_alerts import RaiseAlarms
from tests.recording.scene import Scene, at, scene
from tests.recording.scenes_of_acknowledgments import DAY, fail
from tests.recording.scenes_of_adoptions import change, start
from tests.recording.scenes_of_jobs import webhook
from tests.recording.scenes_of_late_reports import report_times, silent_for_four_times
from tests.recording.scenes_of_notifications import listened
from tests.recording.scenes_of_problems import deliver


@scene
def only_an_idle_teams_channel_gets_a_message() -> Scene:
    cluster = listened("program")
    for name in ("idle", "used", "former"):
        cluster.do(PutChannel, channel=replace(webhook(name), kind="teams"))
    cluster.do(KeepChannelsAlive)
    cluster.wait(30 * DAY)
    problem = ProblemChange(
        status="changed", key="failure/a", name="a", summary="failed", since=at(0), change="error"
    )
    notice = Notification(kind="problems", at=at(0), problems=(problem,))
    cluster.do(ReportProblems, messages=(ProblemMessage(id="m", channel="used", notice=notice),))
    deliver(cluster)
    cluster.do(PutChannel, channel=webhook("former"))
    cluster.wait(30 * DAY)
    cluster.do(KeepChannelsAlive)
    assert [it.channel for it in cluster.state.deliveries.values()] == ["idle"]
    return cluster


@scene
def an_acknowledgment_without_a_stored_cause_outlasts_an_equal_failure() -> Scene:
    cluster = Scene()
    job = cluster.job("load", expect_within_seconds=7 * DAY)
    cluster.do(AcknowledgeFailure, job_id=job.id, run_id=fail(cluster, job, "a").id)
    (failure,) = cluster.state.failures.of_job(job.id)
    cluster.begin_with(failures={failure.key: replace(failure, cause="")})
    fail(cluster, job, "b")
    assert cluster.state.failures.of_job(job.id)[0].acknowledgment
    return cluster


@scene
def a_backlog_keeps_its_distinct_errors() -> Scene:
    """A variant of a known error is listed after another error."""
    cluster, job = silent_for_four_times()
    report_times(cluster, job, *["started"] * 4)
    runs = cluster.state.in_order(it for it in cluster.state.runs_of_job(job.id) if it.node)
    for run, error in zip(runs, ("at 41 C", "at 42 C", "md0 is degraded", "at 41 C"), strict=True):
        cluster.finish(run, RunState.FAILED, error=error)
    cluster.do(RaiseAlarms, reported=((job.id, None),))
    [late] = (it.notice for it in cluster.state.deliveries.values() if it.notice.is_late_report)
    assert [it.error for it in late.other_results] == ["md0 is degraded", "at 42 C"]
    return cluster


@scene
def the_events_about_a_host_without_its_entries_are_left_to_the_leader() -> Scene:
    cluster = listened("program")
    job_id = start(cluster, "dump")
    change(cluster, job_id, {"phase": "adopted", "is_stopped": False}, next_due=at(60))
    for missing in ("all", "entry"):
        fields = {"has_conflict": True, "is_changed": True, "missing": missing, "alert": "gone"}
        change(cluster, job_id, fields)
        change(cluster, job_id, {"has_conflict": False, "is_changed": False, "alert": ""})
    assert [it.notice.reason for it in cluster.state.deliveries.values()] == ["missing_entry"] * 2
    return cluster
