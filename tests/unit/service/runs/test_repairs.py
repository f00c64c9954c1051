"""A repair works also after an earlier one has failed, was killed, or found nothing to do."""

from datetime import timedelta

import pytest

from croncord.domain.runs.lifecycle import Reason
from croncord.domain.runs.record import Messages
from croncord.errors import Conflict
from croncord.features.backfills.operations import BackfillQuery
from croncord.features.backfills.tasks import BackfillRecorder
from croncord.operations import failures as ops
from croncord.operations.runs import RunKill
from croncord.service.runs.failure_actions import FailureActions
from croncord.service.state_client import has_caller_left
from tests.support.backend.absent_nodes import abandon
from tests.support.backend.planner import planner_backend
from tests.support.backend.services import ADMIN
from tests.support.builders import NOON

pytestmark = pytest.mark.heavy

IDLE = {"exit_codes": {"nothing": [3]}}
AFTER_EXTRACT = {"after": [{"job": "extract"}]}
SHAPES = [{}, {"for_each": {"items": ["a"]}}, {"target": {"every_node": True, "nodes": ["n2"]}}]


@pytest.fixture
async def backend():
    async with planner_backend() as it:
        yield it


async def rerun_all(backend, job="load"):
    change = ops.FailureRerun(body=ops.FailureRerunBody(job=job))
    report = await backend.services.get(FailureActions).rerun(ADMIN, change)
    await backend.wait(1)
    return [it.error for it in report.results]


async def acknowledge(backend, job="load"):
    change = ops.FailureChange(body=ops.FailureSelection(job=job))
    await backend.services.get(FailureActions).acknowledge(ADMIN, change)


async def run_again(backend, run_id):
    await backend.services.reruns.rerun(ADMIN, run_id)
    await backend.wait(1)


async def end(backend, job, how):
    if how == "nothing":
        return await backend.end(job, "failed", exit_code=3)
    if how == "killed":
        await backend.services.runs.kill(ADMIN, RunKill(run=backend.running(job)[0].id))
    return await backend.end(job, how)


async def repair(backend, job="load"):
    """Rerun the job's failures, let everything succeed, and return the jobs that ran."""
    assert set(await rerun_all(backend, job)) == {""}
    return [it.job for it in await backend.end_all()]


@pytest.mark.parametrize("shape", SHAPES)
@pytest.mark.parametrize("how", ["failed", "killed"])
async def test_rerun_all_runs_the_work_after_reruns_that_did_not_succeed(backend, shape, how):
    await backend.job("load", **shape)
    first = await backend.start("load")
    await end(backend, "load", "failed")
    await run_again(backend, first)
    for _ in range(2):
        await end(backend, "load", how)
        assert await rerun_all(backend) == [""]
    assert len(await backend.end_all()) == 1
    assert not backend.state.failures
    assert (await backend.outcome(first))[0] == "succeeded"


@pytest.mark.parametrize("shape", SHAPES)
async def test_a_failed_rerun_is_retried_exactly_once(backend, shape):
    await backend.job("load", **shape)
    await backend.start("load")
    await run_again(backend, (await end(backend, "load", "failed")).id)
    rerun = await end(backend, "load", "failed")
    answers = [await backend.services.reruns.resume(ADMIN, rerun.id) for _ in range(2)]
    await backend.wait(1)
    retry = await end(backend, "load", "failed")
    backend.state.keys.clear()  # as after months of other requests
    answers.append(await backend.services.reruns.resume(ADMIN, rerun.id))
    assert {it.id for it in answers} == {retry.id}
    assert not backend.state.open_runs


async def test_a_failure_is_rerun_after_the_record_of_its_killed_retry_has_expired(backend):
    await backend.job("load")
    await backend.start("load", environment={"REGION": "eu"})
    await end(backend, "load", "failed")
    await rerun_all(backend)
    killed = await end(backend, "load", "killed")
    while backend.state.run(killed.id):
        await backend.start("load")
        await backend.end("load")
    await backend.run_history.delete([killed.id])
    assert await repair(backend) == ["load"]
    assert not backend.state.failures


async def test_retrying_a_run_that_a_rerun_repairs_starts_nothing(backend):
    await backend.job("load", overlap="allow")
    first = await backend.start("load")
    await end(backend, "load", "failed")
    await run_again(backend, first)
    during = await backend.services.reruns.resume(ADMIN, first)
    (rerun,) = await backend.end_all()
    after = await backend.services.reruns.resume(ADMIN, first)
    assert during.id == after.id == rerun.id
    assert not backend.state.open_runs


async def test_a_step_is_rerun_from_its_killed_rerun(backend):
    await backend.job("extract")
    await backend.job("load", **AFTER_EXTRACT)
    await backend.start("extract")
    await end(backend, "extract", "failed")
    await rerun_all(backend, "extract")
    killed = await end(backend, "extract", "killed")
    assert await rerun_all(backend, "extract") == [""]
    (rerun,) = backend.state.open_runs.values()
    assert (rerun.rerun_of, rerun.flow_id) == (killed.id, killed.flow_id)


async def test_an_upstream_rerun_that_lists_nothing_hides_no_failed_item(backend):
    await backend.job("extract")
    await backend.job("load", **AFTER_EXTRACT, for_each={"from": "extract"})
    await backend.job("publish", after=[{"job": "load"}, {"job": "extract"}], after_mode="all")
    first = await backend.start("extract")
    await backend.end("extract", messages=Messages(items=("a",)))
    failed = await end(backend, "load", "failed")
    await run_again(backend, first)
    await backend.end_all()
    assert (await backend.outcome(first))[0] == "failed"
    await backend.services.reruns.resume(ADMIN, failed.id)
    await backend.wait(1)
    assert [it.job for it in await backend.end_all()] == ["load", "publish"]
    assert (await backend.outcome(first))[0] == "succeeded"


async def test_rerun_all_stops_when_its_caller_has_left(backend):
    await backend.job("load")
    for region in "abc":
        await backend.start("load", environment={"REGION": region})
        await end(backend, "load", "failed")
    has_caller_left.set(lambda: bool(backend.state.open_runs))
    assert await rerun_all(backend) == [""]
    assert len(backend.state.open_runs) == 1


@pytest.mark.parametrize("shape", SHAPES[:2])
async def test_a_run_for_one_node_is_rerun_where_its_job_runs_now(backend, shape):
    await backend.job("load", **shape)
    await backend.start("load", node="n2")
    await end(backend, "load", "failed")
    await backend.services.jobs.patch(ADMIN, "load", {"target": {"nodes": ["n3"]}})
    assert await rerun_all(backend) == [""]
    assert [it.node for it in await backend.end_all()] == ["n3"]
    assert not backend.state.failures


@pytest.mark.parametrize("rollout", [{}, {"first": 1}])
async def test_a_former_every_node_job_is_rerun_once(backend, rollout):
    await backend.job("load", target={"every_node": True}, rollout=rollout)
    first = await backend.start("load")
    edit = {"target": {"every_node": False, "nodes": ["n2"]}, "rollout": None}
    await backend.services.jobs.patch(ADMIN, "load", edit)
    while backend.running():
        await end(backend, "load", "failed")
    assert await repair(backend) == ["load"]
    assert not backend.state.failures
    assert (await backend.outcome(first))[0] == "succeeded"


async def test_a_step_is_repaired_by_an_upstream_rerun_on_another_node(backend):
    await backend.job("extract")
    await backend.job("load", **AFTER_EXTRACT)
    first = await backend.start("extract", node="n2")
    await backend.end("extract")
    await end(backend, "load", "failed")
    await backend.services.jobs.patch(ADMIN, "extract", {"target": {"nodes": ["n3"]}})
    await run_again(backend, first)
    assert [it.job for it in await backend.end_all()] == ["extract", "load"]
    assert not backend.state.failures


async def test_a_rollout_continues_without_a_failed_node_that_left_the_target(backend):
    await backend.job("extract", target={"every_node": True}, rollout={"first": 1})
    await backend.job("load", **AFTER_EXTRACT)
    await backend.start("extract")
    canary = await end(backend, "extract", "failed")
    await backend.services.jobs.patch(ADMIN, "extract", {"target": {"nodes": ["n2", "n3"]}})
    with pytest.raises(Conflict, match="n1 is no longer in the job's target"):
        await run_again(backend, canary.id)
    assert await repair(backend, "extract") == ["extract", "extract", "load"]


async def test_the_failure_of_an_awaited_node_stays_and_is_not_rerun_on_other_nodes(backend):
    await backend.job("load", target={"every_node": True})
    await backend.start("load")
    failed = await backend.end("load", "failed", on="n1")
    await backend.end_all()
    await abandon(backend, "n1")
    with pytest.raises(Conflict, match="n1 has not returned"):
        await run_again(backend, failed.id)
    [error] = await rerun_all(backend)
    assert "`croncord cluster join-token --name n1`" in error
    assert await backend.end_all() == []


@pytest.mark.parametrize("shape", [{}, {"for_each": {"from": "extract"}}])
@pytest.mark.parametrize("how", ["nothing", "killed", "failed"])
async def test_an_upstream_rerun_without_work_leaves_a_failed_step_owed(backend, how, shape):
    await backend.job("extract", **IDLE)
    await backend.job("load", **AFTER_EXTRACT, **shape)
    first = await backend.start("extract")
    await backend.end("extract", messages=Messages(items=("a",)))
    await end(backend, "load", "failed")
    await run_again(backend, first)
    assert "Wait for the workflow" in (await rerun_all(backend))[0]
    await end(backend, "extract", how)
    assert (await backend.outcome(first))[0] == "failed"
    assert await rerun_all(backend) == [""]
    assert [it.upstream for it in await backend.end_all()] == [first]
    assert await rerun_all(backend) == []
    assert (await backend.outcome(first))[0] == ("succeeded" if how == "nothing" else "failed")


@pytest.mark.parametrize("other", ["extract", "clean"])
async def test_a_join_follows_a_step_that_is_repaired_after_an_idle_rerun(backend, other):
    await backend.job("extract", **IDLE)
    await backend.job("clean", **AFTER_EXTRACT)
    await backend.job("load", **AFTER_EXTRACT)
    await backend.job("publish", after=[{"job": other}, {"job": "load"}], after_mode="all")
    first = await backend.start("extract")
    for job, how in ("extract", "succeeded"), ("clean", "succeeded"), ("load", "failed"):
        await end(backend, job, how)
    await run_again(backend, first)
    await end(backend, "extract", "nothing")
    assert await repair(backend) == ["load", "publish"]
    summary = "4 of 4 steps succeeded, 1 with nothing to do"
    assert await backend.outcome(first) == ("succeeded", summary)


async def test_a_step_that_an_idle_rerun_has_detached_can_start_its_later_steps(backend):
    await backend.job("extract", **IDLE)
    await backend.job("load", **AFTER_EXTRACT)
    await backend.job("publish", after=[{"job": "load"}])
    first = await backend.start("extract")
    await backend.end("extract")
    await run_again(backend, first)
    await end(backend, "extract", "nothing")
    (load,) = await backend.end_all()
    assert (await backend.outcome(first))[0] == "incomplete"
    await run_again(backend, load.id)
    assert [it.job for it in await backend.end_all()] == ["load", "publish"]


async def test_a_step_is_repaired_through_its_newest_run(backend):
    await backend.job("extract")
    await backend.job("load", **AFTER_EXTRACT)
    first = await backend.start("extract")
    await backend.end("extract")
    await end(backend, "load", "failed")
    await run_again(backend, first)
    newer = await backend.end("extract")
    await end(backend, "load", "killed")
    assert await rerun_all(backend) == [""]
    assert [it.upstream for it in await backend.end_all()] == [newer.id]
    assert not backend.state.failures


async def test_a_repaired_group_closes_an_item_that_its_new_list_lacks(backend):
    await backend.job("extract")
    await backend.job("load", **AFTER_EXTRACT, for_each={"from": "extract"})
    first = await backend.start("extract")
    await backend.end("extract", messages=Messages(items=("typo",)))
    await end(backend, "load", "failed")
    await run_again(backend, first)
    await backend.end("extract", messages=Messages(items=("a",)))
    await end(backend, "load", "failed")
    await rerun_all(backend)
    assert [it.item for it in await backend.end_all()] == ["a"]
    assert not backend.state.failures


async def test_a_step_runs_after_its_lost_upstream_run_has_reported_a_success(backend):
    await backend.job("extract", target={"nodes": ["n2"]})
    await backend.job("load", **AFTER_EXTRACT)
    lost = await backend.start("extract")
    await backend.lose(lost)
    await run_again(backend, lost)
    await end(backend, "extract", "failed")
    await backend.finish(lost, node="n2")
    assert await repair(backend) == ["load"]
    assert not backend.state.failures


async def test_a_job_that_became_a_join_keeps_its_record_for_a_loss(backend):
    await backend.job("extract", target={"nodes": ["n2"]})
    await backend.job("load", after=[{"job": "extract", "on": "always"}])
    lost = await backend.start("extract")
    await backend.lose(lost)
    await backend.wait(1)
    first = await end(backend, "load", "failed")
    await backend.services.jobs.patch(ADMIN, "load", {"after_mode": "all"})
    await backend.finish(lost, node="n2")
    await backend.wait(1)
    await backend.end_all()
    assert backend.run_history.get(first.id).state == "failed"


async def test_a_workflow_is_incomplete_until_an_unsuccessful_rerun_is_acknowledged(backend):
    await backend.job("extract")
    await backend.job("load", **AFTER_EXTRACT, **IDLE)
    first = await backend.start("extract")
    await backend.end("extract")
    await run_again(backend, (await end(backend, "load", "failed")).id)
    await end(backend, "load", "nothing")
    state, summary = await backend.outcome(first)
    assert state == "incomplete"
    assert summary.endswith("the failure of load is still open")
    await acknowledge(backend)
    assert (await backend.outcome(first))[0] == "succeeded"


async def test_a_failed_rollback_is_not_repeated_after_the_repair(backend):
    await backend.job("load")
    await backend.job("rollback", after=[{"job": "load", "on": "failure"}])
    await backend.start("load")
    await end(backend, "load", "failed")
    await end(backend, "rollback", "failed")
    assert await repair(backend) == ["load"]
    assert "acknowledge its failure" in (await rerun_all(backend, "rollback"))[0]
    assert not backend.state.open_runs


async def backfill(backend, *results, job="load", **options):
    await backend.backfills.start(ADMIN, job, since=NOON - timedelta(days=2), until=NOON, **options)
    await backend.wait(1)
    return [await end(backend, job, how) for how in results]


async def backfills(backend, job="load"):
    found = await backend.backfills.list_active(ADMIN, BackfillQuery(job=job))
    return [(it.state, it.succeeded, it.failed, it.canceled) for it in reversed(found.finished)]


@pytest.mark.parametrize("shape", SHAPES)
async def test_a_repair_counts_for_every_backfill_of_that_time(backend, shape):
    await backend.job("load", schedule="@daily", **shape)
    for _ in range(2):
        await backfill(backend, "failed", "failed")
    assert await backfills(backend) == [("failed", 0, 2, 0)] * 2
    await repair(backend)
    assert await backfills(backend) == [("succeeded", 2, 0, 0)] * 2


@pytest.mark.parametrize("deleted", [slice(None), slice(2, None), slice(1)])
async def test_a_backfill_keeps_its_repaired_result_when_records_expire(backend, deleted):
    await backend.job("load", schedule="@daily")
    _, hung = await backfill(backend, "succeeded", "killed")
    assert await backfills(backend) == [("incomplete", 1, 0, 1)]
    await run_again(backend, hung.id)
    await backend.end_all()
    assert await backfills(backend) == [("succeeded", 2, 0, 0)]
    await BackfillRecorder(backend.services).run_once()
    await backend.run_history.delete([it.id for it in backend.runs("load")[deleted]])
    assert await backfills(backend) == [("succeeded", 2, 0, 0)]


async def test_only_a_success_for_its_date_repairs_an_acknowledged_backfill(backend):
    await backend.job("load", schedule="@daily")
    failed, _ = await backfill(backend, "failed", "succeeded")
    await acknowledge(backend)
    for day, result in ("", ("failed", 1, 1, 0)), (failed.business_date, ("succeeded", 2, 0, 0)):
        await backend.start("load", business_date=str(day))
        await backend.end_all()
        assert await backfills(backend) == [result]


async def test_a_backfill_without_steps_does_not_complete_one_with_steps(backend):
    await backend.job("extract", schedule="@daily")
    await backend.job("load", **AFTER_EXTRACT)
    await backfill(backend, "failed", "failed", job="extract", fire_dependents=True)
    recorder = BackfillRecorder(backend.services)
    await recorder.run_once()
    await backfill(backend, "succeeded", "succeeded", job="extract")
    await recorder.run_once()
    await backend.run_history.delete([it.id for it in backend.runs("extract")])
    assert (await backfills(backend, "extract"))[0] == ("incomplete", 2, 0, 2)


@pytest.mark.parametrize("shape", SHAPES)
async def test_a_second_backfill_with_nothing_to_do_repairs_nothing(backend, shape):
    await backend.job("load", schedule="@daily", **IDLE, **shape)
    failed, _ = await backfill(backend, "failed", "succeeded")
    repeated = await backfill(backend, "nothing", "nothing")
    assert [backend.run_history.get(it.id).reason for it in repeated] == [
        "warning",
        "nothing_to_do",
    ]
    assert [it.run.id for it in backend.state.failures.values()] == [failed.id]
    assert await backfills(backend) == [("failed", 1, 1, 0)] * 2
    assert await repair(backend) == ["load"]
    assert await backfills(backend) == [("succeeded", 2, 0, 0)] * 2


async def test_an_empty_list_closes_no_failure_of_an_item(backend):
    await backend.job("extract")
    await backend.job("load", for_each={"from": "extract"}, **AFTER_EXTRACT)
    await backend.start("extract")
    await backend.end("extract", messages=Messages(items=("a",)))
    await backend.end("load", "failed")
    await backend.start("extract")
    await backend.end("extract")
    assert backend.runs("load")[-1].reason == "nothing_to_do"
    assert [it.work.item for it in backend.state.failures.values()] == ["a"]


async def test_a_rerun_with_nothing_to_do_does_not_repair_a_run_that_never_started(backend):
    await backend.job("load", **IDLE)
    await backend.start("load")
    await backend.end("load", "failed", exit_code=None, reason=Reason.START_FAILED)
    await rerun_all(backend)
    await end(backend, "load", "nothing")
    assert "stays open" in backend.runs("load")[-1].detail
    (error,) = await rerun_all(backend)
    assert "Acknowledge the failure" in error


async def test_a_run_for_a_failed_date_with_nothing_to_do_repairs_nothing(backend):
    await backend.job("load", schedule="@daily", **IDLE)
    failed, done = await backfill(backend, "failed", "succeeded")
    for run, reason in (done, "nothing_to_do"), (failed, "warning"):
        await backend.start("load", business_date=str(run.business_date))
        idle = await end(backend, "load", "nothing")
        assert backend.run_history.get(idle.id).reason == reason
        assert await backfills(backend) == [("failed", 1, 1, 0)]


async def test_an_idle_item_stays_owed_although_its_group_succeeds(backend):
    await backend.job("load", for_each={"items": ["a", "b"]}, rollout={"batch": 1}, **IDLE)
    for results in ("failed", "failed"), ("nothing", "succeeded"):
        await backend.start("load", business_date=str(NOON.date()))
        for how in results:
            await end(backend, "load", how)
    assert [it.work.item for it in backend.state.failures.values()] == ["a"]


@pytest.mark.parametrize("is_rerun", [False, True])
async def test_an_empty_list_for_a_failed_date_repairs_no_item(backend, is_rerun):
    await backend.job("extract")
    await backend.job("load", for_each={"from": "extract"}, **AFTER_EXTRACT)
    first = await backend.start("extract", business_date=str(NOON.date()))
    await backend.end("extract", messages=Messages(items=("a",)))
    await end(backend, "load", "failed")
    if is_rerun:
        await run_again(backend, first)
    else:
        await backend.start("extract", business_date=str(NOON.date()))
    await backend.end("extract")
    assert [it.work.item for it in backend.state.failures.values()] == ["a"]
    assert await repair(backend) == ["load"]
    assert not backend.state.failures


@pytest.mark.parametrize(
    ("upstream", "mode"), [(["clean"], "any"), (["clean"], "all"), (["extract", "clean"], "all")]
)
async def test_an_idle_rerun_during_a_step_does_not_excuse_the_next_one(backend, upstream, mode):
    await backend.job("extract", schedule="@daily", **IDLE)
    await backend.job("clean", **AFTER_EXTRACT)
    await backend.job("load", after=[{"job": it} for it in upstream], after_mode=mode)
    first, _ = await backfill(backend, "succeeded", "nothing", job="extract", fire_dependents=True)
    await run_again(backend, first.id)
    await end(backend, "extract", "nothing")
    [clean] = await backend.end_all()
    assert (await backend.outcome(first.id))[0] == "incomplete"
    assert (await backfills(backend, "extract"))[0][0] == "incomplete"
    await run_again(backend, clean.id)
    assert [it.job for it in await backend.end_all()] == ["clean", "load"]
    assert (await backend.outcome(first.id))[0] == "succeeded"
    assert (await backfills(backend, "extract"))[0][0] == "succeeded"


async def test_an_idle_backfill_needs_the_steps_that_it_did_not_start(backend):
    await backend.job("extract", schedule="@daily", **IDLE)
    await backend.job("load", **AFTER_EXTRACT)
    for how in "failed", "nothing":
        await backfill(backend, how, how, job="extract", fire_dependents=True)
    for has_steps, result in (False, "incomplete"), (True, "succeeded"):
        await backfill(backend, job="extract", fire_dependents=has_steps)
        await backend.end_all()
        assert [it[0] for it in await backfills(backend, "extract")][:2] == [result] * 2
    await expire(backend, "load")
    assert (await backfills(backend, "extract"))[:2] == [("succeeded", 4, 0, 0)] * 2


async def test_a_later_failure_does_not_undo_the_repair_of_an_idle_backfill(backend):
    await backend.job("load", schedule="@daily", **IDLE)
    for how in "failed", "nothing", "succeeded", "failed":
        await backfill(backend, how, how)
    assert [it[0] for it in await backfills(backend)] == ["succeeded"] * 3 + ["failed"]


async def test_a_backfill_waits_for_a_cleanup_after_nothing_to_do(backend):
    await backend.job("extract", schedule="@daily", **IDLE)
    await backend.job("load", **AFTER_EXTRACT)
    after = [{"job": it, "on": "always"} for it in ("extract", "load")]
    await backend.job("cleanup", after=after, after_mode="all")
    await backfill(backend, "nothing", "nothing", job="extract", fire_dependents=True)
    assert await backfills(backend, "extract") == []
    await end(backend, "cleanup", "failed")
    await end(backend, "cleanup", "succeeded")
    assert len(backend.state.failures) == 1
    assert await backfills(backend, "extract") == [("failed", 3, 1, 0)]


async def test_an_idle_rerun_after_a_repair_without_steps_completes_no_backfill(backend):
    await backend.job("extract", schedule="@daily", **IDLE)
    await backend.job("load", **AFTER_EXTRACT)
    failed, _ = await backfill(backend, "failed", "nothing", job="extract", fire_dependents=True)
    await backfill(backend, "succeeded", "nothing", job="extract")
    await run_again(backend, failed.id)
    await end(backend, "extract", "nothing")
    assert (await backfills(backend, "extract"))[0] == ("incomplete", 2, 0, 1)
    state, summary = await backend.outcome(failed.id)
    assert state == "incomplete"
    assert "load did not run because extract had nothing to do after a failure" in summary


async def expire(backend, *jobs):
    """Delete the records that no open failure keeps."""
    await BackfillRecorder(backend.services).run_once()
    ids = (it.id for job in jobs for it in backend.runs(job))
    await backend.run_history.delete([it for it in ids if not backend.state.failures.of_run(it)])


@pytest.mark.parametrize("has_steps", [False, True])
async def test_a_backfill_still_needs_its_skipped_steps_after_their_records_expire(
    backend, has_steps
):
    await backend.job("extract", schedule="@daily")
    await backend.job("load", **AFTER_EXTRACT)
    await backfill(backend, "failed", "failed", job="extract", fire_dependents=True)
    await expire(backend, "load")
    if has_steps:
        await repair(backend, "extract")
    else:
        await backfill(backend, "succeeded", "succeeded", job="extract")
    result = ("succeeded", 4, 0, 0) if has_steps else ("incomplete", 2, 0, 2)
    assert (await backfills(backend, "extract"))[0] == result


async def test_the_record_of_a_rerun_does_not_make_up_for_an_expired_one(backend):
    await backend.job("load", schedule="@daily")
    await backfill(backend, "failed", "killed")
    await expire(backend, "load")
    await repair(backend)
    assert await backfills(backend) == [("incomplete", 1, 0, 1)]
