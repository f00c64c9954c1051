"""A workflow run succeeds only if its work was done, and every step gets the inputs of that run."""

from datetime import timedelta

import pytest
from builders import NOON
from planned_office import planned_office
from sample_services import ADMIN, OPERATOR

from croncord.domain.auth.credentials import Grant
from croncord.domain.runs.lifecycle import Reason
from croncord.errors import Conflict, Forbidden, Invalid
from croncord.features.backfills.operations import BackfillCancel, BackfillQuery
from croncord.operations.runs import RunRef, RunRejection, RunsQuery
from croncord.service import Caller
from croncord.service.runs.input_files import InputFile
from croncord.state.apply import apply
from croncord.state.cluster.nodes import RemoveNode
from croncord.state.jobs import PauseJob
from croncord.state.runs import starting
from croncord.state.runs.scheduling import Assignment, AssignRuns
from croncord.state.snapshot import decode_state, encode_state
from croncord.state.workflows import joins

EVERY_NODE = {"every_node": True}
DRY_RUN = [{"name": "DRY_RUN", "kind": "boolean", "default": False}]


@pytest.fixture
async def office():
    async with planned_office() as office:
        yield office


def after(*names, on="success"):
    return [{"job": name, "on": on} for name in names]


async def diamond(office, **branch):
    await office.job("start")
    for name in ("left", "right"):
        await office.job(name, after=after("start"), **branch)
    await office.job("join", after=after("left", "right"), after_mode="all")


def states(office, name):
    return [f"{run.state} {run.reason or ''}".strip() for run in office.runs(name)]


async def backfill_a_week(office, **downstream):
    await office.job("extract", schedule="0 2 * * *")
    await office.job("load", after=after("extract"), **downstream)
    period = {"since": NOON - timedelta(days=7), "until": NOON}
    backfill = await office.backfills.start(ADMIN, "extract", **period, fire_dependents=True)
    await office.schedule()
    days = [(await office.end("extract")).nominal_time for _ in range(7)]
    return backfill.id, days


# Queues


@pytest.mark.parametrize("overlap", ["skip", "queue_one", "replace"])
async def test_a_backfill_reaches_a_slow_downstream_job_for_every_day(office, overlap):
    _, days = await backfill_a_week(office, overlap=overlap)
    assert all(run.kill is None for run in office.runs("load"))
    assert [run.nominal_time for run in await office.end_all()] == days
    assert states(office, "load") == ["succeeded"] * 7


async def test_a_newer_run_does_not_replace_the_steps_of_a_backfill(office):
    await backfill_a_week(office, overlap="replace")
    await office.start("load")
    assert all(run.kill is None for run in office.runs("load"))
    await office.end_all()
    assert states(office, "load") == ["succeeded"] * 8


async def test_canceling_a_backfill_cancels_its_queued_steps(office):
    backfill_id, _ = await backfill_a_week(office)
    await office.job("page", after=after("load", on="failure"))
    other = await office.start("load", environment={"A": "1"})
    (listed,) = (await office.backfills.list_active(ADMIN, BackfillQuery(job="extract"))).items
    assert (listed.job, listed.waiting, listed.running) == ("extract", 6, 1)
    await office.backfills.cancel(ADMIN, BackfillCancel(job="extract", backfill=backfill_id))
    assert states(office, "load") == ["running", *["killed requested"] * 6, "pending"]
    assert office.runs("load")[-1].id == other
    assert office.runs("page") == []


async def test_a_join_does_not_start_with_the_nodes_that_ran_before_a_backfill_was_canceled(office):
    await office.job("collect", schedule="0 2 * * *", target=EVERY_NODE)
    await office.job("merge", after=after("collect"), after_mode="all")
    period = {"since": NOON - timedelta(days=1), "until": NOON}
    backfills = office.backfills
    backfill = await backfills.start(ADMIN, "collect", **period, fire_dependents=True)
    await office.schedule()
    await backfills.cancel(ADMIN, BackfillCancel(job="collect", backfill=backfill.id))
    assert [run.job for run in await office.end_all()] == ["collect"]
    assert office.runs("merge") == []


async def test_branches_that_share_a_lock_run_in_turn_and_the_join_follows(office):
    await diamond(office, locks=["warehouse"])
    run = await office.start("start")
    await office.end("start")
    assert len(office.running()) == 1
    assert len(await office.end_all()) == 3
    assert await office.outcome(run) == ("succeeded", "4 of 4 steps succeeded")


async def test_jobs_with_the_same_lock_and_schedule_both_run_every_time(office):
    for name in ("vacuum", "dump"):
        await office.job(name, schedule="*/5 * * * *", locks=["db"])
    for _ in range(4):
        await office.wait(300)
        assert len(office.running()) == 1
        await office.end_all()
    assert states(office, "vacuum") == states(office, "dump") == ["succeeded"] * 4


async def test_an_every_node_job_with_a_lock_visits_one_node_after_another(office):
    await office.job("roll", target=EVERY_NODE, locks=["one"], schedule="5 12 * * *")
    await office.wait(300)
    assert len(office.running()) == 1
    assert sorted(run.node for run in await office.end_all()) == ["n1", "n2", "n3"]


async def test_a_full_queue_refuses_requests_and_reports_a_dropped_step(office, monkeypatch):
    monkeypatch.setattr(starting, "QUEUE_MAX", 2)
    await office.job("first")
    await office.job("second", after=after("first"))
    for number in "12":
        await office.start("second", environment={"N": number})
    with pytest.raises(Conflict, match="queued or running runs"):
        await office.start("second", environment={"N": "3"})
    run = await office.start("first")
    await office.end("first")
    assert states(office, "second")[-1] == "skipped queue_full"
    assert [it.reason for it in office.notifications("second")] == ["queue_full"]
    assert (await office.outcome(run))[0] == "incomplete"


async def test_a_node_that_restored_a_snapshot_skips_queued_steps_in_the_same_order(office):
    await backfill_a_week(office)
    first, second, *_ = office.runs("load")
    await office.finish(first.id, node=first.node)
    now, assignment = office.clock.now(), Assignment(run_id=second.id, attempt=1, node="n2")
    await office.do(AssignRuns(at=now, term=office.state.term, assignments=(assignment,)))
    restored = decode_state(encode_state(office.state))
    pause = PauseJob(at=now, job_id=first.job_id, paused=True)
    await office.do(pause)
    apply(restored, pause)
    assert office.notifications("load")
    assert restored.digest() == office.state.digest()


# Status


async def test_a_step_whose_record_was_deleted_counts_unless_its_dependency_is_newer(office):
    await office.job("first")
    await office.job("second", after=after("first"))
    await office.job("third")
    run = await office.start("first")
    await office.end("first")
    failed = await office.end("second", "failed")
    await office.ledger.flush()
    await office.ledger.delete([failed.id])
    await office.wait(60)
    await office.services.jobs.patch(ADMIN, "second", {"owner": "ops"})
    await office.services.jobs.patch(ADMIN, "third", {"after": after("first")})
    assert await office.outcome(run) == ("incomplete", "1 of 2 steps succeeded")


async def test_a_workflow_whose_join_cannot_start_is_incomplete(office):
    await diamond(office)
    run = await office.start("left")
    await office.end("left")
    assert await office.outcome(run) == ("incomplete", "1 of 2 steps succeeded")
    assert (await office.services.flows.get(ADMIN, run)).state == "failed"


async def test_a_workflow_whose_first_run_was_rejected_is_incomplete(office):
    await diamond(office)
    await office.services.jobs.patch(ADMIN, "start", {"approver": "operator"})
    run = await office.start("start")
    await office.services.approvals.reject(OPERATOR, RunRejection(run=run))
    assert await office.outcome(run) == ("incomplete", "0 of 4 steps succeeded")


async def test_an_unused_failure_handler_and_its_dependents_did_not_have_to_run(office):
    await office.job("work")
    await office.job("page", after=after("work", on="failure"))
    await office.job("ticket", after=after("page", "work"), after_mode="all")
    run = await office.start("work")
    await office.end("work")
    assert await office.outcome(run) == ("succeeded", "1 of 1 step succeeded, 2 not needed")


async def test_a_failed_handler_stops_counting_when_the_step_is_repaired(office):
    await office.job("work")
    await office.job("page", after=after("work", on="failure"))
    run = await office.start("work")
    await office.end("work", "failed")
    await office.end("page", "failed")
    await office.services.reruns.resume(ADMIN, run)
    await office.schedule()
    await office.end("work")
    assert (await office.outcome(run))[0] == "succeeded"


async def test_a_limited_account_sees_the_true_status_without_hidden_names(office):
    await office.job("mine", tags=["team"])
    await office.job("theirs", after=after("mine"))
    run = await office.start("mine")
    await office.end("mine")
    await office.end("theirs", "failed")
    caller = Caller("user:tim", "viewer", "127.0.0.1", grants=(Grant(tags=("team",)),))
    flow = await office.services.flows.get(caller, run)
    assert flow.state == "failed"
    assert "theirs" not in str(flow)


async def test_a_retried_step_and_its_alert_do_not_reveal_a_hidden_upstream_run(office):
    await office.job("theirs")
    await office.job("mine", tags=["team"], after=after("theirs"), paused=True)
    hidden = await office.start("theirs")
    await office.end("theirs")
    assert "theirs" not in str(office.notifications("mine")[0])
    grants = (Grant(role="operator", tags=("team",)),)
    caller = Caller("user:tim", "operator", "127.0.0.1", grants=grants)
    retried = await office.services.reruns.resume(caller, office.runs("mine")[0].id)
    assert hidden not in str([retried, await office.services.runs.list(caller, RunsQuery())])


async def test_a_later_success_of_a_step_does_not_hide_its_failure_for_another_node(office):
    await office.job("collect", target=EVERY_NODE)
    await office.job("load", after=after("collect"))
    await office.job("publish", after=after("load"), after_mode="all")
    run = await office.start("collect")
    for node, state in (("n1", "failed"), ("n2", "succeeded")):
        await office.end("collect", on=node)
        await office.end("load", state)
        assert states(office, "publish") == []
    await office.end_all()
    assert states(office, "publish") == ["skipped dependency_failed"]
    assert office.services.flows.group(office.runs("load")[-1].id).text == "failed in 1 of 3 runs"
    await office.services.reruns.rerun(ADMIN, office.runs("load")[1].id)
    await office.schedule()
    await office.end_all()
    assert states(office, "publish") == ["skipped dependency_failed"] * 2
    await office.services.reruns.resume(ADMIN, office.runs("load")[0].id)
    await office.schedule()
    assert len((await office.end_all())[-1].joined) == 3
    assert await office.outcome(run) == ("succeeded", "3 of 3 steps succeeded")


async def test_a_join_does_not_start_without_the_node_whose_run_was_skipped(office):
    await office.job("collect", target=EVERY_NODE)
    await office.job("merge", after=after("collect"), after_mode="all")
    await office.start("collect", node="n2", fire_dependents=False)
    run = await office.start("collect")
    await office.end_all()
    assert states(office, "merge") == []
    assert (await office.outcome(run))[0] == "incomplete"
    skipped = next(it for it in office.runs("collect") if it.reason is Reason.OVERLAP)
    await office.services.reruns.resume(ADMIN, skipped.id)
    await office.schedule()
    merge = (await office.end_all())[-1]
    assert [office.ledger.get(it).node for it in merge.joined] == ["n1", "n2", "n3"]


async def test_a_skipped_step_stops_counting_when_its_reruns_on_all_nodes_succeed(office):
    await office.job("build")
    await office.job("fetch", target=EVERY_NODE, after=after("build"))
    await office.job("log", after=after("fetch"))
    run = await office.start("build")
    await office.end("build", "failed")
    await office.services.reruns.resume(ADMIN, run)
    await office.schedule()
    await office.end_all()
    for name in ("fetch", "log"):
        assert (await office.services.jobs.get(ADMIN, name)).state == "succeeded"
    assert (await office.outcome(run))[0] == "succeeded"


async def test_each_node_continues_with_its_own_next_step(office):
    await office.job("fetch", target=EVERY_NODE)
    await office.job("install", target=EVERY_NODE, after=after("fetch"))
    run = await office.start("fetch")
    await office.end_all()
    pairs = [(office.ledger.get(it.upstream).node, it.node) for it in office.runs("install")]
    assert sorted(pairs) == [(node, node) for node in ("n1", "n2", "n3")]
    assert (await office.outcome(run))[0] == "succeeded"


async def test_an_every_node_failure_handler_runs_on_all_nodes_after_one_failure(office):
    await office.job("install", target=EVERY_NODE)
    await office.job("roll-back", target=EVERY_NODE, after=after("install", on="failure"))
    await office.start("install")
    await office.end("install", "failed", on="n2")
    await office.end_all()
    assert sorted(run.node for run in office.runs("roll-back")) == ["n1", "n2", "n3"]
    assert (await office.services.jobs.get(ADMIN, "roll-back")).state == "succeeded"


# Rerun


async def test_a_rerun_keeps_its_upstream_run_and_time_and_the_join_follows(office):
    await diamond(office)
    run = await office.start("start")
    await office.end_all()
    (first,) = office.runs("left")
    await office.wait(16 * 86400)
    await office.services.reruns.rerun(ADMIN, first.id)
    await office.schedule()
    assert await office.outcome(run) == ("running", "2 of 4 steps succeeded")
    left, join = await office.end_all()
    assert (left.upstream, left.nominal_time, left.rerun_of) == (run, first.nominal_time, first.id)
    assert join.joined == (left.id, office.runs("right")[0].id)
    assert await office.outcome(run) == ("succeeded", "4 of 4 steps succeeded")


async def test_a_workflow_is_running_while_a_superseded_run_is_still_active(office):
    await office.job("first")
    await office.job("second", after=after("first"), overlap="allow")
    run = await office.start("first")
    await office.end("first")
    await office.services.reruns.rerun(ADMIN, run)
    await office.schedule()
    await office.end("first")
    newer = office.running("second")[-1]
    await office.finish(newer.id, node=newer.node)
    assert (await office.outcome(run))[0] == "running"
    await office.end("second", "failed")
    assert (await office.outcome(run))[0] == "succeeded"


async def test_a_join_follows_a_resume_after_the_state_forgot_the_workflow(office, monkeypatch):
    monkeypatch.setattr(joins, "FLOWS_KEPT", 1)
    await diamond(office)
    run = await office.start("start")
    await office.end("start")
    failed = await office.end("left", "failed")
    await office.end("right")
    await office.start("start")
    await office.end_all()
    assert run not in office.state.flows
    await office.services.reruns.resume(ADMIN, failed.id)
    await office.schedule()
    assert [it.job for it in await office.end_all()] == ["left", "join"]
    assert (await office.outcome(run))[0] == "succeeded"


async def test_an_active_workflow_is_not_forgotten_for_newer_ones(office, monkeypatch):
    monkeypatch.setattr(joins, "FLOWS_KEPT", 1)
    await diamond(office)
    await office.job("quick")
    await office.job("quick-join", after=after("quick"), after_mode="all")
    run = await office.start("start")
    for name in ("start", "left"):
        await office.end(name)
    await office.start("quick")
    await office.end("quick")
    await office.end_all()
    assert (await office.outcome(run))[0] == "succeeded"


async def test_a_second_resume_with_other_values_is_refused(office):
    await office.job("work", parameters=[{"name": "X"}])
    run = await office.start("work")
    await office.end("work", "failed")
    first = await office.services.reruns.resume(ADMIN, run, parameters={"X": "a"})
    assert await office.services.reruns.resume(ADMIN, run, parameters={"X": "a"}) == first
    with pytest.raises(Conflict, match=first.id):
        await office.services.reruns.resume(ADMIN, run, parameters={"X": "b"})


@pytest.mark.parametrize("limit", [1, 2, 4])
async def test_pages_of_a_jobs_runs_list_reruns_newest_first(office, limit):
    await office.job("work")
    for _ in range(2):
        run = await office.start("work")
        for _ in range(4):
            await office.end("work")
            await office.services.reruns.rerun(ADMIN, run)
            await office.schedule()
        await office.end("work")
    listed, cursor = [], ""
    while cursor is not None:
        page = await office.services.runs.list(
            ADMIN, RunsQuery(job="work", limit=limit, cursor=cursor)
        )
        listed, cursor = [*listed, *(it.id for it in page.items)], page.next_cursor
    assert listed == [run.id for run in reversed(office.runs("work"))]


async def test_a_rerun_supersedes_the_earlier_run_after_the_clock_was_set_back(office):
    await diamond(office)
    run = await office.start("start")
    await office.wait(600)
    await office.end("start")
    await office.end_all()
    office.clock.step(-300)
    await office.services.reruns.rerun(ADMIN, office.runs("left")[0].id)
    await office.schedule()
    await office.end("left", "failed")
    assert sorted(states(office, "join")) == ["skipped dependency_failed", "succeeded"]
    assert (await office.outcome(run))[0] == "failed"
    assert (await office.services.jobs.get(ADMIN, "left")).state == "failed"


async def test_the_step_of_a_removed_node_is_not_rerun_on_the_other_nodes(office):
    await office.job("fetch", target=EVERY_NODE)
    await office.job("install", target=EVERY_NODE, after=after("fetch"))
    await office.start("fetch")
    step = next(it for it in await office.end_all() if (it.job, it.node) == ("install", "n3"))
    await office.do(RemoveNode(at=office.clock.now(), name="n3", force=True))
    with pytest.raises(Conflict, match="no longer in the cluster"):
        await office.services.reruns.rerun(ADMIN, step.id)


async def test_a_workflow_from_before_the_upgrade_keeps_its_failures_and_values(office):
    office.state.level = 3
    await office.job("start", parameters=DRY_RUN)
    for name in ("left", "right"):
        await office.job(name, after=after("start"))
    await office.job("either", after=after("left", "right"), parameters=DRY_RUN)
    run = await office.start("start", parameters={"DRY_RUN": True})
    for name in ("start", "left"):
        await office.end(name)
    await office.end("either", "failed")
    await office.end_all()
    assert (await office.outcome(run))[0] == "failed"
    office.state.level = 4
    await office.services.reruns.rerun(ADMIN, run)
    await office.schedule()
    assert (await office.end_all())[-1].environment == {"DRY_RUN": "true"}
    assert (await office.outcome(run))[0] == "succeeded"
    assert (await office.services.jobs.get(ADMIN, "either")).state == "succeeded"


# Parameters, approval and names


@pytest.mark.parametrize("order", [("left", "right"), ("right", "left")])
async def test_a_join_gets_the_value_that_a_resume_changed_whichever_branch_ends_last(
    office, order
):
    declared = [{"name": "X"}]
    await diamond(office, parameters=declared)
    for name in ("start", "join"):
        await office.services.jobs.patch(ADMIN, name, {"parameters": declared})
    await office.start("start", parameters={"X": "old"})
    await office.end("start")
    left, right = [await office.end(name, "failed") for name in ("left", "right")]
    await office.services.reruns.resume(ADMIN, left.id, parameters={"X": "new"})
    await office.services.reruns.resume(ADMIN, right.id)
    await office.schedule()
    for name in order:
        await office.end(name)
    assert office.running("join")[0].environment == {"X": "new"}


async def test_a_rerun_passes_on_the_files_that_only_a_later_step_declares(office):
    async def content():
        yield b"a,b\n"

    first, second = ({"name": name, "kind": "file"} for name in "AB")
    await office.job("start", parameters=[first, second])
    await office.job("middle", parameters=[first], after=after("start"))
    await office.job("last", parameters=[second], after=after("middle"))
    await office.start("start", files={name: InputFile(name, content()) for name in "AB"})
    _, middle, last = await office.end_all()
    await office.services.reruns.rerun(ADMIN, middle.id)
    await office.schedule()
    assert (await office.end_all())[-1].given == last.given
    assert last.given.names == {"B": "B"}


async def test_a_given_value_reaches_every_step_that_declares_it(office):
    await office.job("export", parameters=DRY_RUN)
    await office.job("between", after=after("export"))
    await office.job("archive", after=after("between"), after_mode="all", parameters=DRY_RUN)
    await office.start("export", parameters={"DRY_RUN": True})
    dry = {"DRY_RUN": "true"}
    assert [run.environment for run in await office.end_all()] == [dry, {}, dry]
    await office.services.reruns.rerun(ADMIN, office.runs("between")[0].id)
    await office.schedule()
    assert [run.environment for run in await office.end_all()] == [{}, dry]


async def test_a_value_that_a_resume_changes_reaches_later_steps_but_a_default_does_not(office):
    for name, default, upstream in (("first", "a", ()), ("second", "b", ("first",))):
        await office.job(
            name, parameters=[{"name": "X", "default": default}], after=after(*upstream)
        )
    await office.start("first")
    assert [run.environment["X"] for run in await office.end_all()] == ["a", "b"]
    run = await office.start("first")
    await office.end("first", "failed")
    await office.services.reruns.resume(ADMIN, run, parameters={"X": "c"})
    await office.schedule()
    assert [run.environment["X"] for run in await office.end_all()] == ["c", "c"]


async def test_secret_and_file_parameters_reach_only_jobs_that_share_a_tag(office):
    async def content():
        yield b"a,b\n"

    declared = [{"name": "KEY", "kind": "secret"}, {"name": "DATA", "kind": "file"}]
    await office.job("first", parameters=declared, tags=["team"])
    await office.job("ours", parameters=declared, tags=["team"], after=after("first"))
    await office.job("theirs", parameters=declared, tags=["other"], after=after("first"))
    files = {"DATA": InputFile("data.csv", content())}
    await office.start("first", parameters={"KEY": "hunter22"}, files=files)
    first = await office.end("first")
    (ours,), (theirs,) = office.runs("ours"), office.runs("theirs")
    assert (ours.secrets, ours.given) == (first.secrets, first.given)
    assert (theirs.secrets, theirs.given) == ((), None)


async def test_the_user_who_started_a_workflow_cannot_approve_its_step(office):
    await office.job("build")
    await office.job("test", after=after("build"))
    await office.job("deploy", after=after("test"), approver="operator", approve_in_workflow=True)
    run = await office.start("build")
    await office.end_all()
    (deploy,) = office.runs("deploy")
    assert [it.kind for it in office.notifications("deploy")] == ["approval"]
    with pytest.raises(Forbidden):
        await office.services.approvals.approve(ADMIN, RunRef(run=deploy.id))
    await office.services.approvals.approve(OPERATOR, RunRef(run=deploy.id))
    await office.schedule()
    await office.end("deploy")
    assert (await office.outcome(run))[0] == "succeeded"


async def test_a_rerun_cancels_the_approval_request_that_it_makes_outdated(office):
    await office.job("build")
    await office.job("deploy", after=after("build"), approver="operator", approve_in_workflow=True)
    run = await office.start("build")
    await office.end("build")
    await office.services.reruns.rerun(ADMIN, run)
    await office.schedule()
    await office.end("build")
    assert states(office, "deploy") == ["skipped refused", "pending"]


async def test_dependents_follow_a_rename_during_a_workflow_run(office):
    await diamond(office)
    run = await office.start("start")
    await office.end("start")
    await office.services.jobs.patch(ADMIN, "left", {"name": "west"})
    join = await office.services.jobs.get(ADMIN, "join")
    assert ([it.job for it in join.after], join.version) == (["west", "right"], 2)
    await office.end_all()
    assert await office.outcome(run) == ("succeeded", "4 of 4 steps succeeded")


async def test_a_rename_cannot_hide_a_dependency_cycle(office):
    await diamond(office)
    with pytest.raises(Invalid, match="cycle"):
        await office.services.jobs.patch(ADMIN, "start", {"name": "new", "after": after("join")})
