"""Runs that wait for files."""

from datetime import date

from croncord.domain.model import ForEach, WaitCondition
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.wait import ReceivedFile
from croncord.state.waiting.commands import BeginWaits, WaitPlan
from croncord.state.waiting.file_conditions import Finding, ReportFiles
from croncord.state.workflows.reruns import ContinueFlow
from tests.recording.scene import Scene, scene

DAY = date(2025, 12, 31)


@scene
def each_new_file_goes_to_one_run() -> Scene:
    """A used file and a path of another date are ignored; a file with the same ctime is not."""
    cluster = Scene()
    job = cluster.job("load", wait_for=(WaitCondition(file="/in/{date:%y%m%d}-*", new=True),))
    for _ in range(2):
        cluster.wait(1)
        run = cluster.run(job, business_date=DAY)
        plan = WaitPlan(run_id=run.id, business_date=DAY, days=(None,), until=None)
        cluster.do(BeginWaits, plans=(plan,))
        for path in ("/in/251230-a", "/in/251231-b", "/in/251231-a"):
            finding = Finding(run_id=run.id, files=((1, path),))
            cluster.do(ReportFiles, node="n1", findings=(finding,))
    return cluster


def _report_file(cluster: Scene, run_id: str) -> None:
    new = sorted(cluster.state.waits.new)
    plans = (WaitPlan(run_id=it, business_date=DAY, days=(None,), until=None) for it in new)
    cluster.do(BeginWaits, plans=tuple(plans))
    cluster.do(ReportFiles, node="n2", findings=(Finding(run_id=run_id, files=((1, "/in/a"),)),))


@scene
def a_new_file_goes_to_all_members_of_one_group() -> Scene:
    cluster = Scene()
    wait_for, items = (WaitCondition(file="/in/*", new=True),), ForEach(items=("a", "b"))
    job = cluster.job("load", wait_for=wait_for, for_each=items, overlap="allow")
    first, second = cluster.run(job, "first"), cluster.run(job, "second")
    _report_file(cluster, first.id)
    waiting = [it.group for it in cluster.state.runs_of_job(job.id) if it.is_waiting]
    assert waiting == [second.group] * 2
    return cluster


@scene
def a_rerun_gets_the_file_that_its_run_has_used() -> Scene:
    """The request does not say which version that was."""
    cluster = Scene()
    job = cluster.job("load", wait_for=(WaitCondition(file="/in/*", new=True),))
    run = cluster.run(job)
    _report_file(cluster, run.id)
    failed = cluster.finish(cluster.start(run), RunState.FAILED)
    file = ReceivedFile(path="/in/a", node="n2")
    same = {"job_id": job.id, "flow": failed.flow_id, "nominal_time": failed.nominal_time}
    rerun = cluster.do(
        ContinueFlow, failed_run=failed.id, new_files={failed.id: file}, **same
    ).value
    _report_file(cluster, rerun.id)
    assert not cluster.look(rerun.id).is_waiting
    return cluster
