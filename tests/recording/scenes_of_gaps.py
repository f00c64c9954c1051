"""The run that decides a business date, and the gaps of that date."""

from msgspec.structs import replace

from croncord.domain.model import Dependency, ExitCodes, Job, Target
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.record import Messages, Run
from croncord.state.runs.backfills import Backfill
from croncord.state.runs.delayed import BeginLaterRuns
from croncord.state.waiting.commands import ExpireWaits
from croncord.state.waiting.date_results import DateResult, date_result
from croncord.state.workflows.reruns import ContinueFlow
from tests.recording.scene import Scene, at, scene
from tests.recording.scenes_of_changed_files import NEW, find
from tests.recording.scenes_of_dates import DAY, LOAD, _begin, _run
from tests.recording.scenes_of_edge_cases import add_requester
from tests.recording.scenes_of_notifications import listened

EVERY_NODE = Target(every_node=True)


def _awaited(**fields) -> tuple[Scene, Job]:
    cluster = Scene()
    load = cluster.job("load", overlap="allow", **fields)
    cluster.job("report", wait_for=LOAD)
    return cluster, load


def _result(cluster: Scene) -> DateResult:
    return date_result(cluster.state, "id-load", DAY)


def _scheduled(cluster: Scene, job: Job, state: RunState) -> Run:
    return cluster.finish(cluster.claim(cluster.tick(job, "n2", business_date=DAY)), state)


def rerun(cluster: Scene, run: Run, **fields) -> Run:
    """Request a rerun in the next generation of its workflow run."""
    cluster.wait(1)
    names = ("job_id", "nominal_time", "business_date", "target", "shard_index", "shard_count")
    usual = {name: getattr(run, name) for name in (*names, "upstream")} | {
        "flow": run.flow_id,
        "failed_run": run.id,
        "rerun_id": f"{run.id[:-4]}{len(cluster.steps):04}",
        "inherited": replace(run.inherited, generation=run.inherited.generation + 1),
    }
    return cluster.do(ContinueFlow, **usual | fields).value


@scene
def a_gap_is_filled_by_its_rerun_or_by_a_request_for_its_date() -> Scene:
    """A skipped run, an idle rerun and a request with other values fill none."""
    cluster, load = _awaited(exit_codes=ExitCodes(nothing=(99,)))
    first, second = (_scheduled(cluster, load, RunState.FAILED) for _ in range(2))
    cluster.tick(load, state=RunState.SKIPPED, reason=Reason.CALENDAR, business_date=DAY)
    cluster.finish(cluster.start(rerun(cluster, first)))
    assert [it.run for it in _result(cluster).gaps] == [second.id]
    cluster.finish(cluster.start(rerun(cluster, second)), RunState.FAILED, exit_code=99)
    _run(cluster, load, environment={"DRY": "true"})
    assert _result(cluster).gaps
    _run(cluster, load)
    assert not _result(cluster).gaps
    return cluster


@scene
def a_job_that_recovers_by_any_success_has_no_gaps() -> Scene:
    cluster, load = _awaited(recovery="any_success")
    _scheduled(cluster, load, RunState.FAILED)
    assert not _result(cluster).gaps
    return cluster


@scene
def a_run_for_one_node_repairs_only_that_node() -> Scene:
    """It does not count until the job has run on all nodes."""
    cluster, load = _awaited(target=EVERY_NODE)
    cluster.finish(cluster.start(cluster.run(load, node="n2", business_date=DAY)))
    assert _result(cluster).ignored
    cluster.run(load, "all", business_date=DAY)
    for run in cluster.state.in_order(cluster.state.runs_of_job(load.id)):
        cluster.finish(cluster.start(run, run.target), RunState.FAILED)
    cluster.finish(cluster.start(cluster.run(load, "repair", node="n2", business_date=DAY)))
    assert sorted(_result(cluster).problems) == ["n1", "n3"]
    return cluster


@scene
def the_rerun_of_a_run_without_nodes_has_a_result_for_each_node() -> Scene:
    cluster, load = _awaited(target=EVERY_NODE)
    missed = cluster.tick(load, state=RunState.MISSED, reason=Reason.NO_TARGET, business_date=DAY)
    assert [*_result(cluster).problems] == [""]
    rerun(cluster, missed)
    for run in cluster.state.in_order(cluster.state.runs_of_job(load.id)):
        cluster.finish(cluster.start(run, run.target))
    assert _result(cluster).successful_run
    return cluster


@scene
def a_slow_run_decides_only_if_it_is_for_a_later_scheduled_time() -> Scene:
    """A delayed run counts as created at its start time."""
    cluster, load = _awaited()
    add_requester(cluster)
    slow = cluster.start(cluster.run(load, "slow", business_date=DAY))
    cluster.do(Backfill, job_id=load.id, backfill_id="b", ticks=(at(30),), business_dates=(DAY,))
    [backfill] = [it for it in cluster.state.runs_of_job(load.id) if it.backfill]
    delayed = cluster.run(load, "delayed", business_date=DAY, run_at=at(50))
    newer = _run(cluster, load)
    cluster.finish(slow, RunState.FAILED)
    assert _result(cluster).successful_run == newer.id
    cluster.wait(49)
    cluster.finish(cluster.start(backfill))
    assert _result(cluster).successful_run == backfill.id
    cluster.do(BeginLaterRuns, run_ids=(delayed.id,))
    cluster.finish(cluster.start(delayed))
    assert _result(cluster).created_at == at(50)
    return cluster


@scene
def a_handled_upstream_failure_does_not_block_a_date() -> Scene:
    """The warning names no job of another team, and includes the script's own warning."""
    cluster = listened("chat", on=("warning",))
    extract = cluster.job("extract")
    load = cluster.job("load", after=(Dependency(job="extract", on="always"),))
    report = cluster.job("report", wait_for=LOAD, tags=("sales",), wait_expired="run")
    expired = _begin(cluster, cluster.run(report), load)
    cluster.do(ExpireWaits, run_ids=(expired.id,))
    cluster.finish(cluster.start(expired))
    _run(cluster, extract, RunState.FAILED)
    cluster.finish(cluster.start(*cluster.state.runs_of_job(load.id)))
    run = cluster.start(_begin(cluster, cluster.run(report), load))
    cluster.finish(run, messages=Messages(warnings=("few rows",)))
    first, second = (it.notice.detail for it in cluster.state.deliveries.values())
    assert "another job" in first
    assert "a run" in second
    assert second.endswith("few rows")
    return cluster


@scene
def a_run_that_became_upstream_does_not_block_its_own_wait() -> Scene:
    cluster, load = _awaited()
    run = cluster.run(cluster.state.job_named("report"))
    _run(cluster, load)
    cluster.job("report")
    load = cluster.job("load", after=(Dependency(job="report"),))
    assert not _begin(cluster, run, load).is_waiting
    return cluster


@scene
def a_node_fills_only_its_own_gap() -> Scene:
    cluster, load = _awaited(target=EVERY_NODE)
    cluster.do(Backfill, job_id=load.id, backfill_id="b", ticks=(at(-60),), business_dates=(DAY,))
    runs = cluster.state.in_order(cluster.state.runs_of_job(load.id))
    failed = [cluster.finish(cluster.start(it, it.target), RunState.FAILED) for it in runs]
    cluster.finish(cluster.start(rerun(cluster, failed[0]), failed[0].target))
    assert [it.run for it in _result(cluster).gaps] == [it.id for it in failed[1:]]
    return cluster


@scene
def a_later_run_for_the_same_file_fills_a_gap() -> Scene:
    cluster, load = _awaited(wait_for=NEW)
    for ctime, state in enumerate((RunState.FAILED, RunState.SUCCEEDED)):
        run = find(cluster, cluster.tick(load), ctime)
        cluster.finish(cluster.start(run, "n1"), state)
        gaps = date_result(cluster.state, load.id, run.business_date).gaps
        assert bool(gaps) == (state is RunState.FAILED)
    return cluster


@scene
def an_older_backfill_of_the_same_time_does_not_decide() -> Scene:
    cluster, load = _awaited()
    for name in ("older", "newer"):
        cluster.wait(1)
        cluster.do(
            Backfill, job_id=load.id, backfill_id=name, ticks=(at(-60),), business_dates=(DAY,)
        )
    older, newer = sorted(cluster.state.runs_of_job(load.id), key=lambda it: it.decided_at)
    cluster.finish(cluster.start(newer))
    cluster.finish(cluster.start(older), RunState.FAILED)
    assert _result(cluster).successful_run == newer.id
    return cluster


@scene
def a_run_that_waits_for_a_further_file_does_not_block_a_date() -> Scene:
    """An `@after-end` job always has such a run, and no next scheduled time meanwhile."""
    cluster, load = _awaited(wait_for=NEW, schedule=("@after-end 1m",))
    first = cluster.finish(cluster.start(find(cluster, cluster.tick(load), 1), "n1"))
    assert find(cluster, cluster.tick(load), 1).is_waiting
    cluster.wait(60)
    run = cluster.run(cluster.state.job_named("report"))
    assert not _begin(cluster, run, load, first.business_date).is_waiting
    return cluster
