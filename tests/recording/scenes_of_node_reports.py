"""Incomplete, late and repeated reports of autonomous jobs."""

from datetime import date

from msgspec.structs import replace

from croncord.domain.delegation import Action, Entry
from croncord.domain.model import Job, Target
from croncord.domain.runs.lifecycle import Reason, RunState, Trigger
from croncord.domain.runs.record import Run
from croncord.state.cluster.clock import NextTick, RescheduleJobs
from croncord.state.cluster.nodes import DrainNode, MarkNodes, PutNode
from croncord.state.delegations.expecting import ExpireReports
from croncord.state.delegations.owners import ReclaimJob
from croncord.state.delegations.reports import JobReport, ReportRuns
from croncord.state.deleted_jobs import PurgeJobs
from croncord.state.failures.acknowledgments import AcknowledgeFailure
from croncord.state.jobs import DeleteJob
from croncord.state.runs.backlog import as_ranges
from croncord.state.runs.claims import Claim
from croncord.state.runs.reconnecting import ReconnectRuns
from croncord.state.runs.scheduling import Decision
from tests.recording.scene import Scene, at, node, scene
from tests.recording.scenes_of_dates import DAY, LOAD, _begin
from tests.recording.scenes_of_delegations import _delegated
from tests.recording.scenes_of_deletions import restore


def _entry(seconds: int, action: Action = "started", **fields) -> Entry:
    usual = {"time": at(seconds), "at": at(seconds), "job_version": 1}
    return Entry(action=action, **usual | fields)


def _report(cluster: Scene, job: Job, *entries: Entry, name: str = "n2", **fields) -> list[Run]:
    """Report the times up to now, and return the run records that became final."""
    delegation = cluster.state.delegations.of_job(job.id)[name].terms.id
    usual = {"delegation": delegation, "job_version": 1, "until": cluster.now}
    report = JobReport(job_id=job.id, entries=entries, **usual | fields)
    outcome = cluster.do(ReportRuns, node=name, instance="", member=name, reports=(report,))
    return [*outcome.rows]


@scene
def a_time_that_a_report_omits_is_lost() -> Scene:
    """The time after the end of the report stays pending, although it has an entry."""
    cluster, job = _delegated(nodes=("n2",))
    omitted, later = cluster.tick(job), cluster.tick(job)
    _report(cluster, job, _entry(120), until=at(60))
    assert cluster.look(omitted.id).state is RunState.LOST
    assert cluster.look(later.id).is_unreported
    return cluster


@scene
def a_report_with_an_unknown_version_or_a_distant_date() -> Scene:
    """The date is dropped, and the run gets the current version."""
    cluster, job = _delegated(nodes=("n2",))
    first, second = cluster.tick(job), cluster.tick(job)
    cluster.do(MarkNodes, down=("n3",))
    entries = _entry(60, business_date=date.max), _entry(120, job_version=9)
    _report(cluster, job, *entries)
    assert cluster.look(first.id).business_date is None
    assert cluster.state.open_runs[second.id].job_version == 1
    return cluster


@scene
def an_older_start_is_late_unless_it_is_reported_promptly() -> Scene:
    cluster, job = _delegated(nodes=("n2",))
    for delay, expected in ((1, ""), (10, "older")):
        run = cluster.tick(job)
        entry = replace(_entry(0), time=cluster.now, at=cluster.now)
        cluster.wait(delay)
        _report(cluster, job, entry, newest_start=cluster.now)
        assert cluster.finish(cluster.look(run.id)).late_report == expected
    return cluster


@scene
def the_nodes_of_an_unexpected_time_share_a_workflow_run() -> Scene:
    """The leader has no record of the time, as after a change of the schedule."""
    cluster, job = _delegated(every_node=True)
    cluster.wait(30)
    for name in ("n2", "n1"):
        _report(cluster, job, _entry(30), name=name)
    first, second = cluster.state.runs_of_job(job.id)
    assert first.flow_id == second.flow_id
    return cluster


@scene
def a_late_report_takes_its_workflow_run_from_the_failure() -> Scene:
    """The state no longer holds the lost record."""
    cluster, job = _delegated(every_node=True)
    cluster.tick(job, "n1", "n2", "n3")
    [lost] = cluster.state.runs_of_job(job.id, "n2")
    cluster.wait(90)
    cluster.do(ExpireReports, limit=10)
    while cluster.state.run(lost.id):
        cluster.wait(1)
        cluster.conclude(cluster.run(job, node="n1"), RunState.SKIPPED, Reason.CALENDAR)
    _report(cluster, job, _entry(60), until=at(60))
    assert cluster.look(lost.id).flow == lost.flow != ""
    return cluster


@scene
def a_recalled_node_returns_its_catch_ups() -> Scene:
    """The leader gets only the first."""
    cluster, job = _delegated(nodes=("n2",))
    first, second = cluster.tick(job), cluster.tick(job)
    cluster.do(DrainNode, name="n2", draining=True)
    _report(cluster, job, _entry(60, "returned"), _entry(120, "returned"), is_final=True)
    assert cluster.look(first.id).state is RunState.PENDING
    assert cluster.look(second.id).state is RunState.MISSED
    return cluster


@scene
def a_node_reports_times_from_before_the_clock_was_set_back() -> Scene:
    """It repeats one that is still running. The new records of both times are skipped."""
    cluster, job = _delegated(nodes=("n2",))
    cluster.tick(job)
    _report(cluster, job, _entry(60))
    cluster.now = at(-3600)
    back = NextTick(job_id=job.id, job_version=job.version, next_due=at(60))
    cluster.do(RescheduleJobs, noticed_at=cluster.now, jobs=(back,))
    assert cluster.state.delegations.of_job(job.id)["n2"].reported_until == cluster.now
    job = cluster.job("a", autonomous=True, target=job.spec.target, timeout_seconds=5)
    for seconds in (60, 120):
        again = _entry(seconds, set_back_at=at(-3600)).run_id(job.id, "")
        cluster.tick(job, run_id=again)
    rows = _report(cluster, job, _entry(60), _entry(120))
    assert [it.reason for it in rows] == [Reason.CLOCK_SET_BACK] * 2
    return cluster


@scene
def a_backlog_keeps_a_date_incomplete() -> Scene:
    """The wait ends when the node has reported up to the end of the date."""
    cluster, _ = _delegated(nodes=("n2",))
    load = cluster.job("load", autonomous=True, target=Target(nodes=("n2",)))
    report = cluster.job("report", wait_for=LOAD)
    cluster.finish(cluster.start(cluster.run(load, business_date=DAY)))
    _report(cluster, load, has_backlog=True)
    run = cluster.run(report)
    assert _begin(cluster, run, load, other_ends=((load.id, at(30)),)).is_waiting
    cluster.wait(30)
    _report(cluster, load, has_backlog=True)
    assert not cluster.look(run.id).is_waiting
    _report(cluster, load)
    return cluster


@scene
def a_deletion_kills_the_reported_runs_that_are_alive() -> Scene:
    """The purge ends the delegation."""
    cluster, job = _delegated(nodes=("n2",))
    ended, alive = cluster.tick(job), cluster.tick(job)
    cluster.do(DeleteJob, job_id=job.id, kill=True)
    _report(cluster, job, _entry(60), _entry(120), ended=(at(60),))
    assert cluster.look(alive.id).kill
    assert not cluster.look(ended.id).kill
    cluster.do(PurgeJobs, job_ids=(job.id,))
    assert not cluster.state.delegations
    return cluster


@scene
def a_restore_takes_back_the_losses_that_were_reported_since_the_deletion() -> Scene:
    """One run was unreported at the deletion. The other is lost afterward, and reconnects."""
    cluster, job = _delegated(nodes=("n2",))
    cluster.tick(job)
    cluster.wait(90)
    cluster.do(ExpireReports, limit=10)
    second = cluster.tick(job)
    cluster.do(DeleteJob, job_id=job.id)
    _report(cluster, job, _entry(60), _entry(120))
    cluster.conclude(second, RunState.LOST, Reason.NODE_DOWN)
    cluster.do(ReconnectRuns, node="n2", claims=(Claim(run_id=second.id, attempt=1),))
    assert cluster.look(second.id).reconnected
    restore(cluster, job)
    assert not cluster.state.failures
    return cluster


@scene
def a_manual_success_leaves_an_acknowledged_silence_open() -> Scene:
    cluster, job = _delegated(nodes=("n2",))
    lost = cluster.tick(job)
    cluster.wait(90)
    cluster.do(ExpireReports, limit=10)
    cluster.do(AcknowledgeFailure, job_id=job.id, run_id=lost.id)
    cluster.finish(cluster.start(cluster.run(job)))
    assert cluster.state.failures.of_run(lost.id).is_waived
    return cluster


@scene
def a_delegation_from_a_backup_lasts_until_its_node_has_joined() -> Scene:
    cluster, job = _delegated(nodes=("n2",))
    owner = cluster.state.delegations.of_job(job.id)["n2"]
    cluster.state.delegations.put(replace(owner, outlasts_node=True))
    cluster.begin_with()
    cluster.do(PutNode, node=node("n2", disk="new disk", joining=True))
    assert cluster.state.delegations
    cluster.do(PutNode, node=node("n2", disk="new disk"))
    assert cluster.state.delegations  # for the node's reports
    return cluster


@scene
def late_successes_of_an_every_node_job_count_as_its_last_success() -> Scene:
    """A success counts at once only if the job has no other node."""
    cluster, job = _delegated(every_node=True)
    single = cluster.job("single", autonomous=True, target=Target(every_node=True, nodes=("n2",)))
    cluster.tick(job, "n1", "n2", "n3")
    cluster.tick(single)
    cluster.wait(90)
    for each in (job, single):
        _report(cluster, each, _entry(60, business_date=DAY), until=at(60))
        assert cluster.finish(*cluster.state.runs_of_job(each.id, "n2")).late_report
    assert cluster.state.result_of(single.id).succeeded_at
    assert not cluster.state.result_of(job.id).succeeded_at
    return cluster


@scene
def a_restore_keeps_the_silence_of_the_nodes_that_have_not_reported() -> Scene:
    cluster, job = _delegated(every_node=True)
    cluster.tick(job, "n1", "n2", "n3")
    cluster.wait(90)
    cluster.do(ExpireReports, limit=10)
    cluster.tick(job, "n1", "n2", "n3")
    cluster.do(DeleteJob, job_id=job.id)
    _report(cluster, job, _entry(60), until=at(60))
    restore(cluster, job)
    assert sorted(it.work.node for it in cluster.state.failures.values()) == ["n1", "n3"]
    return cluster


@scene
def only_the_times_before_a_reclaim_are_lost() -> Scene:
    """One command decides both kinds. Its first decision also stands for an earlier time."""
    cluster, job = _delegated(nodes=("n2",))
    cluster.do(MarkNodes, down=("n2",))
    cluster.wait(150)
    cluster.do(ReclaimJob, job_id=job.id, nodes=("n2",))
    cluster.wait(30)
    lost, later = (
        Decision(
            run_id=_entry(seconds).run_id(job.id, ""),
            nominal_time=at(seconds),
            due_at=at(seconds),
            trigger=Trigger.SCHEDULE,
            state=RunState.PENDING,
        )
        for seconds in (120, 180)
    )
    cluster.decide(job, replace(lost, earlier=as_ranges([at(60)])), later, next_due=at(240))
    assert cluster.look(lost.run_id).state is RunState.LOST
    assert not cluster.look(later.run_id).delegated_to
    return cluster


@scene
def the_time_for_a_report_restarts_when_the_clock_is_set_back() -> Scene:
    cluster, job = _delegated(nodes=("n2",))
    run = cluster.tick(job)
    cluster.now = at(-3600)
    cluster.do(RescheduleJobs, noticed_at=cluster.now)
    assert cluster.look(run.id).report_by == at(-3540)
    return cluster
