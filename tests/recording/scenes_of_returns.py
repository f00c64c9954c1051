"""Nodes that join again and runs that started early."""

from croncord.domain.delegation import EARLY_MAX, Entry
from croncord.domain.model import Job, Target
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.state.cluster.nodes import PutNode, RemoveNode
from croncord.state.delegations.expecting import ExpireReports
from croncord.state.delegations.reports import JobReport, ReportRuns
from croncord.state.jobs import PauseJob
from tests.recording.scene import Scene, at, node, scene


def _delegated() -> tuple[Scene, Job]:
    cluster = Scene(*(node(name, level=7, disk=name) for name in ("n1", "n2")))
    return cluster, cluster.job("a", autonomous=True, target=Target(nodes=("n2",)))


def _report(cluster: Scene, job: Job, starts: list[int], until: int, **fields) -> None:
    report = JobReport(
        job_id=job.id,
        delegation=cluster.state.delegations.of_job(job.id)["n2"].terms.id,
        job_version=1,
        until=at(until),
        entries=tuple(
            Entry(time=at(it), at=at(it), action="started", job_version=1) for it in starts
        ),
        **fields,
    )
    cluster.do(ReportRuns, node="n2", instance="", member="n1", reports=(report,))


@scene
def a_removed_node_joins_again_and_reports_a_queued_time() -> Scene:
    cluster, job = _delegated()
    cluster.do(RemoveNode, name="n2")
    queued = cluster.tick(job)
    cluster.do(PutNode, node=node("n2", level=7, disk="new"))
    _report(cluster, job, [60], 60, is_final=True)
    assert cluster.look(queued.id).state is RunState.RUNNING
    assert cluster.state.delegations.of_job(job.id)["n2"].left_at is None
    return cluster


@scene
def a_node_reports_a_limited_number_of_early_runs() -> Scene:
    """None may be more than three hours early."""
    cluster, job = _delegated()
    _report(cluster, job, [4 * 3600], 0)
    assert not cluster.state.open_runs
    for first in (60, 1000):
        _report(cluster, job, [*range(first, first + EARLY_MAX + 1)], 0)
    assert len(cluster.state.open_runs) == EARLY_MAX
    return cluster


@scene
def a_failure_that_is_reported_after_a_later_success_is_not_listed() -> Scene:
    cluster, job = _delegated()
    first, second = cluster.tick(job), cluster.tick(job)
    _report(cluster, job, [60, 120], 120)
    cluster.finish(cluster.look(second.id))
    cluster.finish(cluster.look(first.id), RunState.FAILED, finished_at=at(61))
    assert cluster.look(first.id).state is RunState.FAILED
    assert not cluster.state.failures
    assert cluster.state.jobs[job.id].failures == 0
    return cluster


@scene
def a_success_with_other_values_leaves_a_lost_time_open() -> Scene:
    cluster, job = _delegated()
    lost = cluster.tick(job)
    cluster.wait(3600)
    cluster.do(ExpireReports, limit=10)
    manual = cluster.finish(cluster.start(cluster.run(job, environment={"SCOPE": "delta"})))
    assert manual.state is RunState.SUCCEEDED
    _report(cluster, job, [], 60)
    assert cluster.state.failures.of_run(lost.id)
    return cluster


@scene
def a_pause_holds_an_earlier_time_that_is_handed_back() -> Scene:
    cluster, job = _delegated()
    run = cluster.tick(job)
    cluster.wait(5)
    cluster.do(PauseJob, job_id=job.id, paused=True)
    _report(cluster, job, [], 0, is_final=True)
    assert cluster.state.open_runs[run.id].reason is Reason.PAUSED
    cluster.do(PauseJob, job_id=job.id, paused=False)
    return cluster
