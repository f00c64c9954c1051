"""Empty lists and `nothing` exit codes in workflows: which scripts run, and what the user sees."""

import pytest

from croncord.domain.auth.credentials import Grant
from croncord.domain.runs.record import Messages
from croncord.errors import Conflict
from croncord.operations import failures as ops
from croncord.service import Caller
from croncord.service.runs.failure_actions import FailureActions
from tests.support.backend.planner import planner_backend
from tests.support.backend.services import ADMIN

GATE = {"exit_codes": {"nothing": [99]}}
RETRIED = GATE | {"retries": {"count": 1, "delay_seconds": 0}}
EACH = {"after": ["prepare"], "for_each": {"from": "prepare"}}


@pytest.fixture
async def backend():
    async with planner_backend() as opened:
        yield opened


def always(*names):
    return [{"job": name, "on": "always"} for name in names]


async def finds_nothing(backend, name):
    return await backend.end(name, "failed", exit_code=99)


async def rest(backend):
    """Let every script succeed, and return the names of their jobs."""
    return sorted(run.job for run in await backend.end_all())


async def repeat(backend, how, run_id):
    await getattr(backend.services.reruns, how)(ADMIN, run_id)
    await backend.wait(1)


def kinds(backend, name):
    return [it.kind for it in backend.notifications(name)]


async def failures(backend):
    return [
        it.run for it in (await backend.services.failures.list(ADMIN, ops.FailuresQuery())).items
    ]


async def diamond(backend, refunds, further=0, **publish):
    """Start `prepare`, after which `orders` and a chain from `refunds` lead to a join."""
    await backend.job("prepare", parameters=[{"name": "DAY", "default": "1"}])
    await backend.job("orders", after=["prepare"], **GATE)
    await backend.job(last := "refunds", **refunds)
    for number in range(further):
        await backend.job(f"sum{number}", after=[last])
        last = f"sum{number}"
    await backend.job("publish", after=["orders", last], after_mode="all", **publish)
    await backend.job("cleanup", after=always("publish"))
    first = await backend.start("prepare")
    await backend.end("prepare")
    return first


@pytest.mark.parametrize("further", [0, 2])
async def test_a_join_starts_after_an_empty_branch(backend, further):
    first = await diamond(backend, EACH, further)
    publish = (await backend.services.flows.get(ADMIN, first)).parts[-2]
    assert (publish.state, publish.text) == ("waiting", "waiting for orders")
    assert await rest(backend) == ["cleanup", "orders", "publish"]
    outcome, summary = await backend.outcome(first)
    assert outcome == "succeeded"
    assert summary.startswith(f"5 of {5 + further} steps succeeded, 1 with nothing to do")
    assert ("sum0, sum1 did not run because refunds had" in summary) == bool(further)


@pytest.mark.parametrize("further", [0, 2])
@pytest.mark.parametrize("is_evicted", [False, True])
async def test_a_failed_branch_stops_the_join_until_it_is_resumed(backend, further, is_evicted):
    first = await diamond(backend, EACH, further)
    failed = await backend.end("orders", "failed")
    assert (await rest(backend), (await backend.outcome(first))[0]) == (["cleanup"], "failed")
    if is_evicted:
        backend.state.flows.clear()
    await repeat(backend, "resume", failed.id)
    assert await rest(backend) == ["cleanup", "orders", "publish"]


async def test_a_rerun_that_lists_items_fills_the_empty_branch(backend):
    first = await diamond(backend, EACH, 1)
    await rest(backend)
    with pytest.raises(Conflict, match="had nothing to do"):
        await repeat(backend, "resume", backend.runs("sum0")[0].id)
    await repeat(backend, "rerun", first)
    await backend.end("prepare", messages=Messages(items=("a",)))
    assert await rest(backend) == ["cleanup", "orders", "publish", "refunds", "sum0"]
    assert await backend.outcome(first) == ("succeeded", "6 of 6 steps succeeded")


async def test_a_join_after_a_repeated_empty_branch_waits_for_approval(backend):
    await diamond(backend, EACH, 1, approver="operator")
    await rest(backend)
    await backend.wait(1)
    await repeat(backend, "rerun", backend.runs("refunds")[0].id)
    assert [it.awaits_approval for it in backend.runs("publish")] == [False, True]


async def test_a_join_after_an_empty_branch_keeps_its_deadline(backend):
    await diamond(backend, EACH, 1, must_end_by="1m")
    await backend.wait(120)
    await backend.raise_alarms()
    assert kinds(backend, "publish") == ["too_long"]


async def test_a_join_that_was_skipped_for_a_lost_branch_can_be_resumed(backend):
    first = await diamond(backend, EACH)
    [orders] = backend.running()
    await backend.lose(orders.id)
    await backend.finish(orders.id, node=orders.node)
    await backend.schedule()
    await rest(backend)
    flow = await backend.services.flows.get(ADMIN, first)
    assert (flow.outcome, flow.parts[-2].go_on_from) == ("failed", [backend.runs("publish")[0].id])


async def test_a_join_of_empty_branches_is_an_empty_branch(backend):
    await backend.job("prepare")
    for name in ("left", "right"):
        await backend.job(name, **EACH)
    await backend.job("both", after=["left", "right"], after_mode="all")
    await backend.job("orders", after=["prepare"])
    await backend.job("publish", after=["both", "orders"], after_mode="all")
    await backend.start("prepare")
    assert await rest(backend) == ["orders", "prepare", "publish"]


@pytest.mark.parametrize("refunds", [EACH, {"after": ["prepare"]}])
async def test_an_exit_code_stops_a_join_and_the_workflow_names_it(backend, refunds):
    first = await diamond(backend, refunds)
    await finds_nothing(backend, "orders")
    assert [it for it in await rest(backend) if it != "refunds"] == ["cleanup"]
    flow = await backend.services.flows.get(ADMIN, first)
    assert (flow.outcome, flow.parts[-2].text) == ("succeeded", "orders had nothing to do")
    assert flow.summary.startswith("4 of 5 steps succeeded")
    assert flow.summary.endswith("; publish did not run because orders had nothing to do")


async def test_the_summary_names_no_hidden_job(backend):
    await backend.job("start", tags=["shop"])
    await backend.job("payroll", after=["start"], **GATE)
    await backend.job("report", after=["payroll"], tags=["shop"])
    first = await backend.start("start")
    await backend.end("start")
    await finds_nothing(backend, "payroll")
    caller = Caller("user:tina", "", "", grants=(Grant(role="viewer", tags=("shop",)),))
    assert (await backend.services.flows.get(caller, first)).summary == (
        "1 of 2 steps succeeded; report did not run because an earlier step had nothing to do"
    )


@pytest.mark.parametrize("mode", ["any", "all"])
@pytest.mark.parametrize("is_gate", [False, True])
async def test_cleanup_follows_omitted_steps_if_an_earlier_step_did_work(backend, mode, is_gate):
    await backend.job("prepare")
    await backend.job("copy", **({"after": ["prepare"], **GATE} if is_gate else EACH))
    await backend.job("merge", after=["copy"])
    await backend.job("check", after=["merge"])
    await backend.job("umount", after=always("check"), after_mode=mode)
    await backend.job("undo", after=[{"job": "merge", "on": "failure"}])
    await backend.job("report_undo", after=always("undo"))
    first = await backend.start("prepare")
    await backend.end("prepare")
    if is_gate:
        await finds_nothing(backend, "copy")
    assert await rest(backend) == ["umount"]
    assert await backend.outcome(first) == (
        "succeeded",
        (
            "3 of 5 steps succeeded, 1 with nothing to do, 2 not needed; "
            "check, merge did not run because copy had nothing to do"
        ),
    )


@pytest.mark.parametrize("mode", ["any", "all"])
async def test_nothing_starts_if_the_first_step_has_nothing_to_do(backend, mode):
    await backend.job("check", **GATE)
    await backend.job("load", after=["check"])
    await backend.job("notify", after=always("load"), after_mode=mode)
    first = await backend.start("check")
    await finds_nothing(backend, "check")
    assert (await rest(backend), backend.runs("load")) == ([], [])
    assert (await backend.outcome(first))[0] == "succeeded"


async def test_a_retry_that_finds_nothing_is_a_notified_warning(backend):
    await backend.job("fetch", **RETRIED)
    await backend.job("load", after=["fetch"], must_end_by="1m")
    await backend.job("cleanup", after=always("load"))
    first = await backend.start("fetch")
    await backend.end("fetch", "failed")
    await finds_nothing(backend, "fetch")
    assert await rest(backend) == ["cleanup"]
    [notice] = backend.notifications("fetch")
    assert (notice.kind, "after it had failed" in notice.detail) == ("warning", True)
    assert await backend.outcome(first) == (
        "incomplete",
        (
            "2 of 3 steps succeeded, 1 with a warning; "
            "load did not run because fetch had nothing to do after a failure"
        ),
    )
    assert (await backend.services.flows.get(ADMIN, first)).parts[1].is_needed
    await backend.wait(120)
    await backend.raise_alarms()
    assert [(it.kind, it.detail) for it in backend.notifications("load")] == [
        (
            "too_long",
            "The job has not run, because the earlier step fetch found nothing to do after it had failed.",
        )
    ]


async def test_a_script_that_never_started_has_taken_no_input(backend):
    await backend.job("fetch", **RETRIED)
    await backend.start("fetch")
    await backend.end("fetch", "failed", reason="start_failed")
    await finds_nothing(backend, "fetch")
    assert (backend.runs("fetch")[0].reason, kinds(backend, "fetch")) == ("nothing_to_do", [])


@pytest.mark.parametrize("other_has_work", [False, True])
async def test_a_group_warns_of_such_a_retry_and_passes_on_its_work(backend, other_has_work):
    await backend.job("fetch", for_each=["a", "b"], rollout={"batch": 1}, **RETRIED)
    await backend.job("load", after=["fetch"])
    first = await backend.start("fetch")
    await backend.end("fetch", "failed")
    await finds_nothing(backend, "fetch")
    await (backend.end("fetch") if other_has_work else finds_nothing(backend, "fetch"))
    assert (await rest(backend), kinds(backend, "fetch")) == (
        ["load"] * other_has_work,
        ["warning"],
    )
    assert (await backend.outcome(first))[0] == ("succeeded" if other_has_work else "incomplete")


@pytest.mark.parametrize("fields", [{}, {"for_each": ["a"]}])
async def test_a_rerun_that_finds_nothing_leaves_its_failure_open(backend, fields):
    await backend.job("fetch", **GATE, **fields)
    first = await backend.start("fetch")
    await backend.end("fetch", "failed")
    await repeat(backend, "resume", first)
    rerun = await finds_nothing(backend, "fetch")
    assert (await failures(backend), kinds(backend, "fetch")) == ([first], ["failure", "warning"])
    again = ops.FailureRerun(body=ops.FailureRerunBody(run=first))
    report = await backend.services.get(FailureActions).rerun(ADMIN, again)
    assert f"croncord run rerun {rerun.id}" in report.results[0].error
    await repeat(backend, "rerun", rerun.id)
    await backend.end("fetch")
    assert (await failures(backend), kinds(backend, "fetch")[2:]) == ([], ["recovery"])


async def test_a_lost_rerun_that_reports_nothing_late_leaves_its_failure_open(backend):
    await backend.job("fetch", **GATE)
    first = await backend.start("fetch")
    await backend.end("fetch", "failed")
    await repeat(backend, "resume", first)
    [rerun] = backend.running()
    await backend.lose(rerun.id)
    await backend.finish(rerun.id, "failed", node=rerun.node, exit_code=99)
    assert (backend.state.run(rerun.id).reason, await failures(backend)) == ("warning", [first])
    assert "recovery" not in kinds(backend, "fetch")
