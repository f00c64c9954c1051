"""A workflow run succeeds only if its work was done, and every step gets the inputs of that run."""

from datetime import timedelta

import pytest
from msgspec.structs import replace

from croncord.domain.auth.credentials import Grant
from croncord.domain.model import Target
from croncord.domain.runs.lifecycle import Reason
from croncord.errors import Conflict, Forbidden, Invalid
from croncord.features.backfills.operations import BackfillCancel, BackfillQuery
from croncord.operations.failures import FailureRerun, FailureRerunBody
from croncord.operations.runs import RunRef, RunRejection, RunsQuery
from croncord.service import Caller
from croncord.service.runs.approvals import ApprovalService
from croncord.service.runs.failure_actions import FailureActions
from croncord.service.runs.input_files import InputFile
from croncord.state.apply import apply
from croncord.state.cluster.nodes import RemoveNode
from croncord.state.jobs import PauseJob, PutJob
from croncord.state.runs import starting
from croncord.state.runs.scheduling import Assignment, AssignRuns
from croncord.state.workflows import joins
from tests.support.backend.planner import planner_backend
from tests.support.backend.services import ADMIN, OPERATOR
from tests.support.builders import NOON
from tests.support.state.snapshots import through_snapshot

pytestmark = pytest.mark.heavy

EVERY_NODE = {"every_node": True}
DRY_RUN = [{"name": "DRY_RUN", "kind": "boolean", "default": False}]


@pytest.fixture
async def backend():
    async with planner_backend() as backend:
        yield backend


def after(*names, on="success"):
    return [{"job": name, "on": on} for name in names]


async def diamond(backend, **branch):
    await backend.job("start")
    for name in ("left", "right"):
        await backend.job(name, after=after("start"), **branch)
    await backend.job("join", after=after("left", "right"), after_mode="all")


def states(backend, name):
    return [f"{run.state} {run.reason or ''}".strip() for run in backend.runs(name)]


async def backfill_a_week(backend, **downstream):
    await backend.job("extract", schedule="0 2 * * *")
    await backend.job("load", after=after("extract"), **downstream)
    period = {"since": NOON - timedelta(days=7), "until": NOON}
    backfill = await backend.backfills.start(ADMIN, "extract", **period, fire_dependents=True)
    await backend.schedule()
    days = [(await backend.end("extract")).nominal_time for _ in range(7)]
    return backfill.id, days


# Queues


@pytest.mark.parametrize("overlap", ["skip", "queue_one", "replace"])
async def test_a_backfill_reaches_a_slow_downstream_job_for_every_day(backend, overlap):
    _, days = await backfill_a_week(backend, overlap=overlap)
    assert all(run.kill is None for run in backend.runs("load"))
    assert [run.nominal_time for run in await backend.end_all()] == days
    assert states(backend, "load") == ["succeeded"] * 7


async def test_a_newer_run_does_not_replace_the_steps_of_a_backfill(backend):
    await backfill_a_week(backend, overlap="replace")
    await backend.start("load")
    assert all(run.kill is None for run in backend.runs("load"))
    await backend.end_all()
    assert states(backend, "load") == ["succeeded"] * 8


async def test_canceling_a_backfill_cancels_its_queued_steps(backend):
    backfill_id, _ = await backfill_a_week(backend)
    await backend.job("page", after=after("load", on="failure"))
    other = await backend.start("load", environment={"A": "1"})
    (listed,) = (await backend.backfills.list_active(ADMIN, BackfillQuery(job="extract"))).items
    assert (listed.job, listed.waiting, listed.running) == ("extract", 6, 1)
    await backend.backfills.cancel(ADMIN, BackfillCancel(job="extract", backfill=backfill_id))
    assert states(backend, "load") == ["running", *["killed requested"] * 6, "pending"]
    assert backend.runs("load")[-1].id == other
    assert backend.runs("page") == []


async def test_a_join_does_not_start_with_the_nodes_that_ran_before_a_backfill_was_canceled(
    backend,
):
    await backend.job("collect", schedule="0 2 * * *", target=EVERY_NODE)
    await backend.job("merge", after=after("collect"), after_mode="all")
    period = {"since": NOON - timedelta(days=1), "until": NOON}
    backfills = backend.backfills
    backfill = await backfills.start(ADMIN, "collect", **period, fire_dependents=True)
    await backend.schedule()
    await backfills.cancel(ADMIN, BackfillCancel(job="collect", backfill=backfill.id))
    assert [run.job for run in await backend.end_all()] == ["collect"]
    assert backend.runs("merge") == []


async def test_branches_that_share_a_lock_run_in_turn_and_the_join_follows(backend):
    await diamond(backend, locks=["warehouse"])
    run = await backend.start("start")
    await backend.end("start")
    assert len(backend.running()) == 1
    assert len(await backend.end_all()) == 3
    assert await backend.outcome(run) == ("succeeded", "4 of 4 steps succeeded")


async def test_jobs_with_the_same_lock_and_schedule_both_run_every_time(backend):
    for name in ("vacuum", "dump"):
        await backend.job(name, schedule="*/5 * * * *", locks=["db"])
    for _ in range(4):
        await backend.wait(300)
        assert len(backend.running()) == 1
        await backend.end_all()
    assert states(backend, "vacuum") == states(backend, "dump") == ["succeeded"] * 4


async def test_an_every_node_job_with_a_lock_visits_one_node_after_another(backend):
    await backend.job("roll", target=EVERY_NODE, locks=["one"], schedule="5 12 * * *")
    await backend.wait(300)
    assert len(backend.running()) == 1
    assert sorted(run.node for run in await backend.end_all()) == ["n1", "n2", "n3"]


async def test_a_full_queue_refuses_requests_and_reports_a_dropped_step(backend, monkeypatch):
    monkeypatch.setattr(starting, "QUEUE_MAX", 2)
    await backend.job("first")
    await backend.job("second", after=after("first"))
    for number in "12":
        await backend.start("second", environment={"N": number})
    with pytest.raises(Conflict, match="queued or running runs"):
        await backend.start("second", environment={"N": "3"})
    run = await backend.start("first")
    await backend.end("first")
    assert states(backend, "second")[-1] == "skipped queue_full"
    assert [it.reason for it in backend.notifications("second")] == ["queue_full"]
    assert (await backend.outcome(run))[0] == "incomplete"


async def test_a_node_that_restored_a_snapshot_ends_queued_steps_in_the_same_order(backend):
    await backfill_a_week(backend)
    first, second, *_ = backend.runs("load")
    await backend.finish(first.id, node=first.node)
    now, assignment = backend.clock.now(), Assignment(run_id=second.id, attempt=1, node="n2")
    await backend.do(AssignRuns(at=now, term=backend.state.term, assignments=(assignment,)))
    restored = through_snapshot(backend.state)
    pause = PauseJob(at=now, job_id=first.job_id, paused=True)
    spec = replace(backend.state.jobs[first.job_id].spec, target=Target(nodes=("n1",)))
    edit = PutJob(at=now, job_id=first.job_id, spec=spec, next_due=None, keeps_paused=True)
    for command in (pause, edit):
        await backend.do(command)
        apply(restored, command)
    assert backend.notifications("load")
    assert restored.digest() == backend.state.digest()


# Status


async def test_a_step_whose_record_was_deleted_counts_unless_its_dependency_is_newer(backend):
    await backend.job("first")
    await backend.job("second", after=after("first"))
    await backend.job("third")
    run = await backend.start("first")
    await backend.end("first")
    failed = await backend.end("second", "failed")
    await backend.run_history.flush()
    await backend.run_history.delete([failed.id])
    await backend.wait(60)
    await backend.services.jobs.patch(ADMIN, "second", {"owner": "ops"})
    await backend.services.jobs.patch(ADMIN, "third", {"after": after("first")})
    assert await backend.outcome(run) == ("incomplete", "1 of 2 steps succeeded")


async def test_a_workflow_whose_join_cannot_start_is_incomplete(backend):
    await diamond(backend)
    run = await backend.start("left")
    await backend.end("left")
    assert await backend.outcome(run) == ("incomplete", "1 of 2 steps succeeded")
    assert (await backend.services.flows.get(ADMIN, run)).state == "failed"


async def test_a_workflow_with_a_skipped_step_is_incomplete(backend):
    await diamond(backend)
    await backend.services.jobs.patch(ADMIN, "left", {"paused": True})
    run = await backend.start("start")
    await backend.end_all()
    assert [it.state for it in backend.runs("left")] == ["skipped"]
    assert await backend.outcome(run) == ("incomplete", "2 of 4 steps succeeded")


async def test_a_workflow_whose_first_run_was_rejected_is_incomplete(backend):
    await diamond(backend)
    await backend.services.jobs.patch(ADMIN, "start", {"approver": "operator"})
    run = await backend.start("start")
    await backend.services.get(ApprovalService).reject(OPERATOR, RunRejection(run=run))
    assert await backend.outcome(run) == ("incomplete", "0 of 4 steps succeeded")


async def test_an_unused_failure_handler_and_its_dependents_did_not_have_to_run(backend):
    await backend.job("work")
    await backend.job("page", after=after("work", on="failure"))
    await backend.job("ticket", after=after("page", "work"), after_mode="all")
    run = await backend.start("work")
    await backend.end("work")
    assert await backend.outcome(run) == ("succeeded", "1 of 1 step succeeded, 2 not needed")


async def test_a_failed_handler_stops_counting_when_the_step_is_repaired(backend):
    await backend.job("work")
    await backend.job("page", after=after("work", on="failure"))
    run = await backend.start("work")
    await backend.end("work", "failed")
    await backend.end("page", "failed")
    await backend.services.reruns.resume(ADMIN, run)
    await backend.schedule()
    await backend.end("work")
    assert (await backend.outcome(run))[0] == "succeeded"


async def test_a_limited_account_sees_the_true_status_without_hidden_names(backend):
    await backend.job("mine", tags=["team"])
    await backend.job("theirs", after=after("mine"))
    run = await backend.start("mine")
    await backend.end("mine")
    await backend.end("theirs", "failed")
    caller = Caller("user:tim", "viewer", "127.0.0.1", grants=(Grant(tags=("team",)),))
    flow = await backend.services.flows.get(caller, run)
    assert flow.state == "failed"
    assert "theirs" not in str(flow)


async def test_a_retried_step_and_its_alert_do_not_reveal_a_hidden_upstream_run(backend):
    await backend.job("theirs")
    await backend.job("mine", tags=["team"], after=after("theirs"), paused=True)
    hidden = await backend.start("theirs")
    await backend.end("theirs")
    assert "theirs" not in str(backend.notifications("mine")[0])
    grants = (Grant(role="operator", tags=("team",)),)
    caller = Caller("user:tim", "operator", "127.0.0.1", grants=grants)
    retried = await backend.services.reruns.resume(caller, backend.runs("mine")[0].id)
    assert hidden not in str([retried, await backend.services.runs.list(caller, RunsQuery())])


async def test_a_later_success_of_a_step_does_not_hide_its_failure_for_another_node(backend):
    await backend.job("collect", target=EVERY_NODE)
    await backend.job("load", after=after("collect"))
    await backend.job("publish", after=after("load"), after_mode="all")
    run = await backend.start("collect")
    for node, state in (("n1", "failed"), ("n2", "succeeded")):
        await backend.end("collect", on=node)
        await backend.end("load", state)
        assert states(backend, "publish") == []
    await backend.end_all()
    assert states(backend, "publish") == ["skipped dependency_failed"]
    assert backend.services.flows.group(backend.runs("load")[-1].id).text == "failed in 1 of 3 runs"
    await backend.services.reruns.rerun(ADMIN, backend.runs("load")[1].id)
    await backend.schedule()
    await backend.end_all()
    assert states(backend, "publish") == ["skipped dependency_failed"] * 2
    await backend.services.reruns.resume(ADMIN, backend.runs("load")[0].id)
    await backend.schedule()
    assert len((await backend.end_all())[-1].joined) == 3
    assert await backend.outcome(run) == ("succeeded", "3 of 3 steps succeeded")


async def test_a_join_does_not_start_without_the_node_whose_run_was_skipped(backend):
    await backend.job("collect", target=EVERY_NODE)
    await backend.job("merge", after=after("collect"), after_mode="all")
    await backend.start("collect", node="n2", fire_dependents=False)
    run = await backend.start("collect")
    await backend.end_all()
    assert states(backend, "merge") == []
    assert (await backend.outcome(run))[0] == "incomplete"
    skipped = next(it for it in backend.runs("collect") if it.reason is Reason.OVERLAP)
    await backend.services.reruns.resume(ADMIN, skipped.id)
    await backend.schedule()
    merge = (await backend.end_all())[-1]
    assert [backend.run_history.get(it).node for it in merge.joined] == ["n1", "n2", "n3"]


async def test_a_skipped_step_stops_counting_when_its_reruns_on_all_nodes_succeed(backend):
    await backend.job("build")
    await backend.job("fetch", target=EVERY_NODE, after=after("build"))
    await backend.job("log", after=after("fetch"))
    run = await backend.start("build")
    await backend.end("build", "failed")
    await backend.services.reruns.resume(ADMIN, run)
    await backend.schedule()
    await backend.end_all()
    for name in ("fetch", "log"):
        assert (await backend.services.jobs.get(ADMIN, name)).state == "succeeded"
    assert (await backend.outcome(run))[0] == "succeeded"


async def test_each_node_continues_with_its_own_next_step(backend):
    await backend.job("fetch", target=EVERY_NODE)
    await backend.job("install", target=EVERY_NODE, after=after("fetch"))
    run = await backend.start("fetch")
    await backend.end_all()
    pairs = [(backend.run_history.get(it.upstream).node, it.node) for it in backend.runs("install")]
    assert sorted(pairs) == [(node, node) for node in ("n1", "n2", "n3")]
    assert (await backend.outcome(run))[0] == "succeeded"


async def test_an_every_node_failure_handler_runs_on_all_nodes_after_one_failure(backend):
    await backend.job("install", target=EVERY_NODE)
    await backend.job("roll-back", target=EVERY_NODE, after=after("install", on="failure"))
    await backend.start("install")
    await backend.end("install", "failed", on="n2")
    await backend.end_all()
    assert sorted(run.node for run in backend.runs("roll-back")) == ["n1", "n2", "n3"]
    assert (await backend.services.jobs.get(ADMIN, "roll-back")).state == "succeeded"


# Rerun


async def test_a_rerun_keeps_its_upstream_run_and_time_and_the_join_follows(backend):
    await diamond(backend)
    run = await backend.start("start")
    await backend.end_all()
    (first,) = backend.runs("left")
    await backend.wait(16 * 86400)
    await backend.services.reruns.rerun(ADMIN, first.id)
    await backend.schedule()
    assert await backend.outcome(run) == ("running", "2 of 4 steps succeeded")
    left, join = await backend.end_all()
    assert (left.upstream, left.nominal_time, left.rerun_of) == (run, first.nominal_time, first.id)
    assert join.joined == (left.id, backend.runs("right")[0].id)
    assert await backend.outcome(run) == ("succeeded", "4 of 4 steps succeeded")


async def test_a_workflow_is_running_while_a_superseded_run_is_still_active(backend):
    await backend.job("first")
    await backend.job("second", after=after("first"), overlap="allow")
    run = await backend.start("first")
    await backend.end("first")
    await backend.services.reruns.rerun(ADMIN, run)
    await backend.schedule()
    await backend.end("first")
    newer = backend.running("second")[-1]
    await backend.finish(newer.id, node=newer.node)
    assert (await backend.outcome(run))[0] == "running"
    await backend.end("second", "failed")
    assert (await backend.outcome(run))[0] == "incomplete"
    (failure,) = backend.state.failures.values()
    change = FailureRerun(body=FailureRerunBody(run=failure.run.id))
    await backend.services.get(FailureActions).rerun(ADMIN, change)
    await backend.wait(1)
    await backend.end_all()
    assert (await backend.outcome(run))[0] == "succeeded"


async def test_a_join_follows_a_resume_after_the_state_forgot_the_workflow(backend, monkeypatch):
    monkeypatch.setattr(joins, "FLOWS_KEPT", 1)
    await diamond(backend)
    run = await backend.start("start")
    await backend.end("start")
    failed = await backend.end("left", "failed")
    await backend.end("right")
    await backend.start("start")
    await backend.end_all()
    assert run not in backend.state.flows
    await backend.services.reruns.resume(ADMIN, failed.id)
    await backend.schedule()
    assert [it.job for it in await backend.end_all()] == ["left", "join"]
    assert (await backend.outcome(run))[0] == "succeeded"


async def test_an_active_workflow_is_not_forgotten_for_newer_ones(backend, monkeypatch):
    monkeypatch.setattr(joins, "FLOWS_KEPT", 1)
    await diamond(backend)
    await backend.job("quick")
    await backend.job("quick-join", after=after("quick"), after_mode="all")
    run = await backend.start("start")
    for name in ("start", "left"):
        await backend.end(name)
    await backend.start("quick")
    await backend.end("quick")
    await backend.end_all()
    assert (await backend.outcome(run))[0] == "succeeded"


async def test_a_second_resume_with_other_values_is_refused(backend):
    await backend.job("work", parameters=[{"name": "X"}])
    run = await backend.start("work")
    await backend.end("work", "failed")
    first = await backend.services.reruns.resume(ADMIN, run, parameters={"X": "a"})
    assert await backend.services.reruns.resume(ADMIN, run, parameters={"X": "a"}) == first
    with pytest.raises(Conflict, match=first.id):
        await backend.services.reruns.resume(ADMIN, run, parameters={"X": "b"})


@pytest.mark.parametrize("limit", [1, 2, 4])
async def test_pages_of_a_jobs_runs_list_reruns_newest_first(backend, limit):
    await backend.job("work")
    for _ in range(2):
        run = await backend.start("work")
        for _ in range(4):
            await backend.end("work")
            await backend.services.reruns.rerun(ADMIN, run)
            await backend.schedule()
        await backend.end("work")
    listed, cursor = [], ""
    while cursor is not None:
        page = await backend.services.runs.list(
            ADMIN, RunsQuery(job="work", limit=limit, cursor=cursor)
        )
        listed, cursor = [*listed, *(it.id for it in page.items)], page.next_cursor
    assert listed == [run.id for run in reversed(backend.runs("work"))]


async def test_a_rerun_supersedes_the_earlier_run_after_the_clock_was_set_back(backend):
    await diamond(backend)
    run = await backend.start("start")
    await backend.wait(600)
    await backend.end("start")
    await backend.end_all()
    backend.clock.step(-300)
    await backend.services.reruns.rerun(ADMIN, backend.runs("left")[0].id)
    await backend.schedule()
    await backend.end("left", "failed")
    assert sorted(states(backend, "join")) == ["skipped dependency_failed", "succeeded"]
    assert (await backend.outcome(run))[0] == "failed"
    assert (await backend.services.jobs.get(ADMIN, "left")).state == "failed"


async def test_the_step_of_a_removed_node_is_not_rerun_on_the_other_nodes(backend):
    await backend.job("fetch", target=EVERY_NODE)
    await backend.job("install", target=EVERY_NODE, after=after("fetch"))
    await backend.start("fetch")
    step = next(it for it in await backend.end_all() if (it.job, it.node) == ("install", "n3"))
    await backend.do(RemoveNode(at=backend.clock.now(), name="n3", force=True))
    with pytest.raises(Conflict, match="no longer in the cluster"):
        await backend.services.reruns.rerun(ADMIN, step.id)


async def test_a_rerun_of_a_workflow_repeats_its_failures_with_its_values(backend):
    await backend.job("start", parameters=DRY_RUN)
    for name in ("left", "right"):
        await backend.job(name, after=after("start"))
    await backend.job("either", after=after("left", "right"), parameters=DRY_RUN)
    run = await backend.start("start", parameters={"DRY_RUN": True})
    for name in ("start", "left"):
        await backend.end(name)
    await backend.end("either", "failed")
    await backend.end_all()
    assert (await backend.outcome(run))[0] == "failed"
    await backend.services.reruns.rerun(ADMIN, run)
    await backend.schedule()
    assert (await backend.end_all())[-1].environment == {"DRY_RUN": "true"}
    assert (await backend.outcome(run))[0] == "succeeded"
    assert (await backend.services.jobs.get(ADMIN, "either")).state == "succeeded"


# Parameters, approval and names


@pytest.mark.parametrize("order", [("left", "right"), ("right", "left")])
async def test_a_join_gets_the_value_that_a_resume_changed_whichever_branch_ends_last(
    backend, order
):
    declared = [{"name": "X"}]
    await diamond(backend, parameters=declared)
    for name in ("start", "join"):
        await backend.services.jobs.patch(ADMIN, name, {"parameters": declared})
    await backend.start("start", parameters={"X": "old"})
    await backend.end("start")
    left, right = [await backend.end(name, "failed") for name in ("left", "right")]
    await backend.services.reruns.resume(ADMIN, left.id, parameters={"X": "new"})
    await backend.services.reruns.resume(ADMIN, right.id)
    await backend.schedule()
    for name in order:
        await backend.end(name)
    assert backend.running("join")[0].environment == {"X": "new"}


async def test_a_rerun_passes_on_the_files_that_only_a_later_step_declares(backend):
    async def content():
        yield b"a,b\n"

    first, second = ({"name": name, "kind": "file"} for name in "AB")
    await backend.job("start", parameters=[first, second])
    await backend.job("middle", parameters=[first], after=after("start"))
    await backend.job("last", parameters=[second], after=after("middle"))
    await backend.start("start", files={name: InputFile(name, content()) for name in "AB"})
    _, middle, last = await backend.end_all()
    await backend.services.reruns.rerun(ADMIN, middle.id)
    await backend.schedule()
    assert (await backend.end_all())[-1].given == last.given
    assert last.given.names == {"B": "B"}


async def test_a_given_value_reaches_every_step_that_declares_it(backend):
    await backend.job("export", parameters=DRY_RUN)
    await backend.job("between", after=after("export"))
    await backend.job("archive", after=after("between"), after_mode="all", parameters=DRY_RUN)
    await backend.start("export", parameters={"DRY_RUN": True})
    dry = {"DRY_RUN": "true"}
    assert [run.environment for run in await backend.end_all()] == [dry, {}, dry]
    await backend.services.reruns.rerun(ADMIN, backend.runs("between")[0].id)
    await backend.schedule()
    assert [run.environment for run in await backend.end_all()] == [{}, dry]


async def test_a_value_that_a_resume_changes_reaches_later_steps_but_a_default_does_not(backend):
    for name, default, upstream in (("first", "a", ()), ("second", "b", ("first",))):
        await backend.job(
            name, parameters=[{"name": "X", "default": default}], after=after(*upstream)
        )
    await backend.start("first")
    assert [run.environment["X"] for run in await backend.end_all()] == ["a", "b"]
    run = await backend.start("first")
    await backend.end("first", "failed")
    await backend.services.reruns.resume(ADMIN, run, parameters={"X": "c"})
    await backend.schedule()
    assert [run.environment["X"] for run in await backend.end_all()] == ["c", "c"]


async def test_secret_and_file_parameters_reach_only_jobs_that_share_a_tag(backend):
    async def content():
        yield b"a,b\n"

    declared = [{"name": "KEY", "kind": "secret"}, {"name": "DATA", "kind": "file"}]
    await backend.job("first", parameters=declared, tags=["team"])
    await backend.job("ours", parameters=declared, tags=["team"], after=after("first"))
    await backend.job("theirs", parameters=declared, tags=["other"], after=after("first"))
    files = {"DATA": InputFile("data.csv", content())}
    await backend.start("first", parameters={"KEY": "hunter22"}, files=files)
    first = await backend.end("first")
    (ours,), (theirs,) = backend.runs("ours"), backend.runs("theirs")
    assert (ours.secrets, ours.given) == (first.secrets, first.given)
    assert (theirs.secrets, theirs.given) == ((), None)


async def test_the_user_who_started_a_workflow_cannot_approve_its_step(backend):
    await backend.job("build")
    await backend.job("test", after=after("build"))
    await backend.job("deploy", after=after("test"), approver="operator", approve_in_workflow=True)
    run = await backend.start("build")
    await backend.end_all()
    (deploy,) = backend.runs("deploy")
    assert [it.kind for it in backend.notifications("deploy")] == ["approval"]
    with pytest.raises(Forbidden):
        await backend.services.get(ApprovalService).approve(ADMIN, RunRef(run=deploy.id))
    await backend.services.get(ApprovalService).approve(OPERATOR, RunRef(run=deploy.id))
    await backend.schedule()
    await backend.end("deploy")
    assert (await backend.outcome(run))[0] == "succeeded"


async def test_a_rerun_cancels_the_approval_request_that_it_makes_outdated(backend):
    await backend.job("build")
    await backend.job("deploy", after=after("build"), approver="operator", approve_in_workflow=True)
    run = await backend.start("build")
    await backend.end("build")
    await backend.services.reruns.rerun(ADMIN, run)
    await backend.schedule()
    await backend.end("build")
    assert states(backend, "deploy") == ["skipped refused", "pending"]


async def test_dependents_follow_a_rename_during_a_workflow_run(backend):
    await diamond(backend)
    run = await backend.start("start")
    await backend.end("start")
    await backend.services.jobs.patch(ADMIN, "left", {"name": "west"})
    join = await backend.services.jobs.get(ADMIN, "join")
    assert ([it.job for it in join.after], join.version) == (["west", "right"], 2)
    await backend.end_all()
    assert await backend.outcome(run) == ("succeeded", "4 of 4 steps succeeded")


async def test_a_rename_cannot_hide_a_dependency_cycle(backend):
    await diamond(backend)
    with pytest.raises(Invalid, match="cycle"):
        await backend.services.jobs.patch(ADMIN, "start", {"name": "new", "after": after("join")})
