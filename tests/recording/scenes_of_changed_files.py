"""Files that change or lose their node before the start."""

from datetime import date, timedelta

from croncord.domain.model import ForEach, Retries, Rollout, WaitCondition
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.record import Run
from croncord.state.waiting.commands import BeginWaits, WaitPlan
from croncord.state.waiting.file_conditions import Finding, ReportFiles
from croncord.state.waiting.lost_files import ChangedFiles, ReportChangedFiles, UnpinRuns
from croncord.state.waiting.used_files import USED_KEPT, UsedFiles, used_files
from croncord.state.workflows.reruns import ContinueFlow
from tests.recording.scene import Scene, scene

DAY = date(2025, 12, 31)
NEW = (WaitCondition(file="/in/*/*", new=True),)
PATH = "/in/a/1"


def begin_waits(cluster: Scene) -> None:
    new = sorted(cluster.state.waits.new)
    plans = (WaitPlan(run_id=it, business_date=DAY, days=(None,), until=None) for it in new)
    cluster.do(BeginWaits, plans=tuple(plans))


def find(cluster: Scene, run: Run, ctime: int, node: str = "n1", path: str = PATH) -> Run:
    cluster.wait(1)
    begin_waits(cluster)
    finding = Finding(run_id=run.id, files=((ctime, path),), sizes=(7,))
    cluster.do(ReportFiles, node=node, findings=(finding,))
    return cluster.look(run.id)


def report_change(cluster: Scene, run: Run) -> None:
    change = ChangedFiles(run_id=run.id, fence=cluster.assign(run, "n1").fence, positions=(0,))
    cluster.do(ReportChangedFiles, node="n2", changes=(change,))
    assert not cluster.look(run.id).is_waiting
    cluster.do(ReportChangedFiles, node="n1", changes=(change,))
    assert cluster.look(run.id).is_waiting


@scene
def a_run_and_its_retry_wait_again_for_a_changed_file() -> Scene:
    """The run gives its file back, and the retry keeps its path."""
    cluster = Scene()
    run = cluster.run(cluster.job("load", wait_for=NEW, retries=Retries(count=1)))
    report_change(cluster, find(cluster, run, 1))
    retry = cluster.finish(cluster.start(find(cluster, run, 2), "n1"), RunState.FAILED)
    report_change(cluster, retry)
    assert find(cluster, run, 3, path="/in/a/2").is_waiting
    assert not find(cluster, run, 3).is_waiting
    return cluster


@scene
def a_started_group_keeps_the_version_of_its_file() -> Scene:
    """Another node must have the same ctime, and a new version is left to the next group."""
    cluster = Scene()
    items, rollout = ForEach(items=("a", "b")), Rollout(batch=1)
    job = cluster.job("load", wait_for=NEW, for_each=items, rollout=rollout)
    cluster.finish(cluster.start(find(cluster, cluster.run(job), 1), "n1"))
    (second,) = cluster.state.runs_of_job(job.id)
    cluster.do(UnpinRuns, run_ids=(second.id,))
    assert find(cluster, second, 2, "n2").is_waiting
    assert find(cluster, second, 1, "n3").required_node == "n3"
    cluster.do(UnpinRuns, run_ids=(second.id,))
    assert find(cluster, second, 2, "n3").reason is Reason.FILE_REPLACED
    return cluster


@scene
def scheduled_runs_get_one_file_in_order() -> Scene:
    """The concurrency policy would let both start."""
    cluster = Scene()
    job = cluster.job("load", wait_for=(WaitCondition(file=PATH),), overlap="allow")
    runs = []
    for _ in range(2):
        cluster.wait(60)
        runs.append(cluster.tick(cluster.state.jobs[job.id]))
    first, second = runs
    first = find(cluster, first, 1)
    assert find(cluster, second, 1).is_waiting
    cluster.finish(cluster.start(first, "n1"))
    assert not find(cluster, second, 1).is_waiting
    return cluster


@scene
def old_files_are_new_in_another_directory() -> Scene:
    """The oldest used file becomes the limit of its own directory only."""
    cluster = Scene()
    job = cluster.job("load", wait_for=NEW)
    newest = tuple((10 + it, PATH) for it in range(USED_KEPT))
    cluster.begin_with(used_files={f"{job.id}/": UsedFiles(newest=newest)})
    find(cluster, cluster.run(job), 1000)
    second = cluster.run(job)
    assert find(cluster, second, 1, path="/in/a/2").is_waiting
    assert not find(cluster, second, 1, path="/in/b/1").is_waiting
    assert len(used_files(cluster.state, job, "n1").until_in_directories) == 2
    return cluster


@scene
def a_wait_gets_the_next_date_before_its_file() -> Scene:
    """A finding after the end of the date is ignored until the leader has set the next."""
    cluster = Scene()
    run = cluster.run(cluster.job("load", wait_for=NEW))
    for day, seconds in ((DAY, 1), (DAY + timedelta(days=1), 60)):
        ends_at = cluster.now + timedelta(seconds=seconds)
        plan = WaitPlan(
            run_id=run.id, business_date=day, days=(None,), until=None, date_ends_at=ends_at
        )
        cluster.do(BeginWaits, plans=(plan,))
        assert find(cluster, run, 1).is_waiting == (day == DAY)
    assert cluster.look(run.id).business_date > DAY
    return cluster


@scene
def the_file_of_a_rerun_is_reserved_for_it() -> Scene:
    """A new run gets another file, or the same path on another node."""
    cluster = Scene()
    job = cluster.job("load", wait_for=NEW, overlap="allow")
    failed = cluster.finish(
        cluster.start(find(cluster, cluster.run(job), 1), "n1"), RunState.FAILED
    )
    same = {"job_id": job.id, "flow": failed.flow_id, "nominal_time": failed.nominal_time}
    files = {failed.id: failed.wait.new_file}
    cluster.do(ContinueFlow, failed_run=failed.id, new_files=files, **same)
    first, second = cluster.run(job, "first"), cluster.run(job, "second")
    assert find(cluster, first, 2).is_waiting
    cluster.start(find(cluster, first, 2, path="/in/a/2"), "n1")
    assert not find(cluster, second, 2, "n2").is_waiting
    cluster.start(second, "n2")
    assert not find(cluster, cluster.run(job), 3, "n2").is_waiting
    return cluster


@scene
def a_rerun_that_lacks_another_file_reserves_none() -> Scene:
    cluster = Scene()
    job = cluster.job("load", wait_for=NEW)
    failed = cluster.finish(
        cluster.start(find(cluster, cluster.run(job), 1), "n1"), RunState.FAILED
    )
    run = cluster.run(job)
    cluster.job("load", wait_for=(WaitCondition(file="/in/ready"), *NEW))
    same = {"job_id": job.id, "flow": failed.flow_id, "nominal_time": failed.nominal_time}
    files = {failed.id: failed.wait.new_file}
    cluster.do(ContinueFlow, failed_run=failed.id, new_files=files, **same)
    plan = WaitPlan(run_id=run.id, business_date=DAY, days=(None,), until=None)
    cluster.do(BeginWaits, plans=(plan,))
    assert not find(cluster, run, 2).is_waiting
    return cluster
