"""Workflow steps without work."""

from croncord.domain.model import Dependency, ExitCodes, ForEach, Retries
from croncord.domain.runs.lifecycle import RunState
from croncord.state.workflows.reruns import ContinueFlow
from tests.recording.scene import Scene, scene
from tests.recording.scenes_of_notifications import listened

CODES = ExitCodes(nothing=(99,))


def after(*names: str, on: str = "success") -> tuple[Dependency, ...]:
    return tuple(Dependency(job=name, on=on) for name in names)


def finish_all(cluster: Scene) -> None:
    while runs := cluster.state.in_order(cluster.state.open_runs.values()):
        cluster.finish(cluster.start(runs[0]))


@scene
def an_empty_list_ends_only_its_branch() -> Scene:
    """A join and a cleanup step start. An exit code stops the join, but not the cleanup."""
    cluster = listened("chat")
    first = cluster.job("prepare")
    orders = cluster.job("orders", after=after("prepare"), exit_codes=CODES)
    cluster.job("refunds", after=after("prepare"), for_each=ForEach(from_job="prepare"))
    cluster.job("sum", after=after("refunds"))
    cluster.job("publish", after=after("orders", "sum"), after_mode="all")
    cluster.job("cleanup", after=after("publish", on="always"))
    for exit_code in (0, 99):
        cluster.wait(1)
        cluster.finish(cluster.start(cluster.run(first)))
        [run] = cluster.state.runs_of_job(orders.id)
        state = RunState.FAILED if exit_code else RunState.SUCCEEDED
        cluster.finish(cluster.start(run), state, exit_code=exit_code)
        finish_all(cluster)
    return cluster


@scene
def nothing_to_do_after_a_failure_is_a_warning() -> Scene:
    """After a retry of one item, and after a rerun, whose failure stays open."""
    cluster = listened("chat")
    items = ForEach(items=("a", "b"))
    job = cluster.job("fetch", exit_codes=CODES, retries=Retries(count=1), for_each=items)
    cluster.job("load", after=after("fetch"))
    run = cluster.finish(cluster.start(cluster.run(job)), RunState.FAILED)
    cluster.wait(600)
    cluster.finish(cluster.start(run), RunState.FAILED, exit_code=99)
    finish_all(cluster)
    job = cluster.job("poll", exit_codes=CODES)
    run = cluster.finish(cluster.start(cluster.run(job)), RunState.FAILED)
    same = {"job_id": job.id, "flow": run.flow_id, "nominal_time": run.nominal_time}
    rerun = cluster.do(ContinueFlow, failed_run=run.id, **same).value
    cluster.finish(cluster.start(rerun), RunState.FAILED, exit_code=99)
    return cluster


@scene
def an_omitted_last_step_gets_no_record() -> Scene:
    """No later step could start from it, although the first step has done work."""
    cluster = Scene()
    first = cluster.job("prepare")
    orders = cluster.job("orders", after=after("prepare"), exit_codes=CODES)
    last = cluster.job("publish", after=after("orders"))
    cluster.finish(cluster.start(cluster.run(first)))
    run = cluster.start(*cluster.state.runs_of_job(orders.id))
    assert cluster.finish(run, RunState.FAILED, exit_code=99).needs_cleanup
    assert last.id not in cluster.state.recent
    return cluster


@scene
def a_join_is_omitted_if_no_branch_had_work() -> Scene:
    """One follows only an empty list. A cleanup follows only a step that was not needed."""
    cluster = Scene()
    first = cluster.job("list")
    cluster.job("each", after=after("list"), for_each=ForEach(from_job="list"))
    merge = cluster.job("merge", after=after("each"), after_mode="all")
    cluster.finish(cluster.start(cluster.run(first)))
    assert [it.variant for it in cluster.state.recent[merge.id]] == ["empty_list"]
    poll = cluster.job("poll", exit_codes=CODES)
    cluster.job("load", after=after("poll"))
    cleanup = cluster.job("cleanup", after=after("load", on="always"), after_mode="all")
    cluster.finish(cluster.start(cluster.run(poll)), RunState.FAILED, exit_code=99)
    assert [it.state for it in cluster.state.recent[cleanup.id]] == [RunState.SKIPPED]
    return cluster
