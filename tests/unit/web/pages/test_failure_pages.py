"""Failure groups on the overview and on `/failures`: reruns, acknowledgment and tags."""

import asyncio
import html
import re
from datetime import UTC, datetime
from unittest import mock

import pytest
from manual_clock import ManualClock
from page_visitor import check_html
from sample_services import ADMIN, Office, fast_directory
from test_overview_page import card

from croncord.domain.auth.credentials import Grant
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.errors import Conflict, NotFound
from croncord.operations import failures as ops
from croncord.operations.runs import RunKill
from croncord.service import Caller
from croncord.state.runs.results import ConcludeRuns, Conclusion
from croncord.state.snapshot import decode_state, encode_state

ERROR = "cannot connect to <db>"


@pytest.fixture
async def office():
    with fast_directory() as path:
        clock = ManualClock(datetime(2026, 12, 17, 12, tzinfo=UTC))
        office = await Office.open(path, clock=clock, nodes=("n1", "n2", "n3"))
        yield office
        await office.close()


def active(office):
    return sorted(office.replica.state.open_runs.values(), key=lambda run: (run.job, run.target))


async def finish(office, runs, error=""):
    for run in runs:
        await office.clock.advance(0.01)
        node, state = run.target or "n1", "failed" if error else "succeeded"
        await office.launch(run.id, node=node)
        await office.finish(run.id, state, node=node, excerpt=error)


async def fail(office, *names, error=ERROR, **fields):
    for name in names:
        if not office.replica.state.job_named(name):
            await office.job(name, **fields)
        await finish(office, [await office.run(name, environment={"WHO": name})], error)


async def form(visitor, action, path="/"):
    """Return the arguments that submit the page's first form for this action."""
    page = await visitor.text(path)
    check_html(page)
    found = re.search(rf'action="/failures/{action}">(.*?)</form>', page, re.DOTALL)[1]
    pairs = re.findall(r'name="(\w+)" value="([^"]*)"', found)
    return f"/failures/{action}", [(name, html.unescape(value)) for name, value in pairs[1:]]


async def groups(office, caller=ADMIN, **query):
    return (await office.services.failures.groups(caller, ops.FailuresQuery(**query))).items


async def rerun(office, caller=ADMIN):
    (group,) = await groups(office)
    change = ops.FailureRerun(body=ops.FailureRerunBody(group=group.id))
    return (await office.services.failure_actions.rerun(caller, change)).results


async def acknowledge(office, job, caller=ADMIN):
    change = ops.FailureChange(body=ops.FailureSelection(job=job))
    return await office.services.failure_actions.acknowledge(caller, change)


async def test_jobs_with_the_same_error_share_a_row(visitor):
    await fail(visitor.office, "crm", "mail")
    await fail(visitor.office, "dump", error="disk full")
    await visitor.sign_in()
    page = await visitor.text("/")
    assert "3 jobs need attention" in page
    assert re.search(
        "dump: disk full .* 2 jobs: cannot connect to &lt;db&gt; .* Show 2 jobs mail crm",
        card(page, "Needs attention"),
    )


async def test_rerun_all_starts_each_failure_once_with_its_inputs(visitor):
    office = visitor.office
    await fail(office, "crm", "mail")
    await visitor.sign_in()
    submit = await form(visitor, "rerun")
    await asyncio.gather(visitor.post(*submit), visitor.post(*submit))
    assert "A rerun is already queued or running." in await (await visitor.post(*submit)).text()
    assert [run.environment for run in active(office)] == [{"WHO": "crm"}, {"WHO": "mail"}]
    assert "Rerun in progress" in await visitor.text("/")
    await finish(office, active(office), ERROR)
    assert "0 reruns created" in await (await visitor.post(*submit)).text()
    assert not active(office)
    await visitor.post(*await form(visitor, "rerun"))
    await finish(office, active(office))
    assert "Nothing needs attention" in await visitor.text("/")


@pytest.mark.parametrize("level", [3, 4])
async def test_a_canceled_rerun_does_not_block_the_next(office, level):
    office.replica.state.level = level
    await fail(office, "crm")
    for _ in range(3):
        (result,) = await rerun(office)
        assert [run.id for run in active(office)] == [result.rerun]
        await office.services.runs.kill(ADMIN, RunKill(run=result.rerun))
        await office.clock.advance(1)


async def test_rerun_all_completes_a_workflow_and_repeats_only_failed_nodes(office):
    await office.job("start")
    await office.job("copy", after=[{"job": "start"}], target={"every_node": True})
    await office.job("dump", after=[{"job": "start"}])
    await office.job("join", after=[{"job": "copy"}, {"job": "dump"}], after_mode="all")
    first = await office.ran("start")
    await finish(office, active(office)[:1])
    await finish(office, active(office), ERROR)
    assert [it.error for it in await rerun(office)] == ["", "", ""]
    reruns = [(run.job, run.target) for run in active(office)]
    assert reruns == [("copy", "n2"), ("copy", "n3"), ("dump", "")]
    while active(office):
        await finish(office, active(office))
    assert office.services.flows.workflow(first).state == "succeeded"


async def test_rerun_all_reports_approvals_and_invalid_parameters(visitor):
    office = visitor.office
    await fail(office, "crm", "mail")
    await office.services.jobs.patch(ADMIN, "crm", {"approver": "operator"})
    await office.services.jobs.patch(
        ADMIN, "mail", {"parameters": [{"name": "WHO", "kind": "number"}]}
    )
    await visitor.sign_in()
    page = await (await visitor.post(*await form(visitor, "rerun"))).text()
    check_html(page)
    assert "crm" in card(page, "Waiting for approval")
    assert re.search("mail .*WHO", card(page, "Not started"))
    (run,) = active(office)
    assert run.awaits_approval


async def test_grants_limit_what_a_user_counts_and_changes(office):
    for name in ("mine", "seen", "hidden"):
        await fail(office, name, tags=[name])
    grants = (
        Grant(role="operator", tags=("mine",), run_as=("*",)),
        Grant(role="viewer", tags=("seen",)),
    )
    bob = Caller("user:bob", "operator", "", grants=grants)
    (group,) = await groups(office, bob)
    assert (group.jobs, await groups(office, bob, tag=("hidden",))) == (2, [])
    change = ops.FailureChange(body=ops.FailureSelection(group=group.id))
    for results in (
        await rerun(office, bob),
        (await office.services.failure_actions.acknowledge(bob, change)).results,
    ):
        assert [(it.job, bool(it.error)) for it in results] == [("mine", False), ("seen", True)]
    with pytest.raises(NotFound):
        await acknowledge(office, "hidden", bob)


async def test_an_acknowledged_failure_stays_failing_and_can_be_restored(visitor):
    office, audited = visitor.office, []
    await fail(office, "crm")
    await visitor.sign_in()
    office.replica.subscribe(
        lambda _index, _command, outcome: audited.extend(outcome.audit_entries)
    )
    await visitor.post(*await form(visitor, "acknowledge"))
    page = await visitor.text("/")
    assert "<h1>1 job is still failing</h1>" in page
    assert card(page, "Needs attention").endswith("attention 1 job acknowledged and still failing")
    assert (await office.services.jobs.get(ADMIN, "crm")).state == "failed"
    assert len(office.services.cluster.failing_jobs.of(ADMIN)) == 1
    assert "Acknowledged by the-admin" in await visitor.text("/failures?acknowledged=true")
    await visitor.post(*await form(visitor, "unacknowledge", "/failures?acknowledged=true"))
    assert "1 job needs attention" in await visitor.text("/")
    assert [(it.by, it.action, it.subject) for it in audited] == [
        ("user:the-admin", "failure.acknowledge", "job:crm"),
        ("user:the-admin", "failure.unacknowledge", "job:crm"),
    ]


async def test_a_form_leaves_later_failures_and_other_tags_alone(visitor):
    await fail(visitor.office, "other")
    await fail(visitor.office, "crm", tags=["sales"])
    await visitor.sign_in()
    submit = await form(visitor, "acknowledge", "/?tag=sales")
    await fail(visitor.office, "later", tags=["sales"])
    assert (await visitor.post(*submit)).headers["Location"] == "/?tag=sales"
    (group,) = await groups(visitor.office)
    assert [it.job for it in group.failures] == ["later", "other"]


async def test_an_acknowledgment_ends_with_its_run_or_job(office):
    await fail(office, "again", "fixed", "deleted")
    await office.job("lost")
    lost = (await office.run("lost")).id
    await office.launch(lost)
    await office.lose(lost)
    for job in ("again", "fixed", "deleted", "lost"):
        await acknowledge(office, job)
    assert not await groups(office)
    await fail(office, "again")
    await office.ran("fixed")
    await office.services.jobs.delete(ADMIN, "deleted")
    await office.finish(lost, "failed", excerpt=ERROR)
    assert not office.replica.state.acknowledgments
    (group,) = await groups(office)
    assert {it.job for it in group.failures} == {"again", "lost"}


async def test_an_acknowledgment_does_not_hide_later_dropped_runs(office):
    await fail(office, "crm")
    await acknowledge(office, "crm")
    run = await office.run("crm")
    skip = Conclusion(run_id=run.id, attempt=1, state=RunState.SKIPPED, reason=Reason.OVERLAP)
    term = office.replica.state.term
    await office.do(ConcludeRuns(at=office.clock.now(), term=term, conclusions=(skip,)))
    assert [it.summary for it in await groups(office)] == ["skipped"]


async def test_a_snapshot_keeps_acknowledgments(office):
    await fail(office, "crm")
    await acknowledge(office, "crm")
    restored = decode_state(encode_state(office.replica.state))
    assert len(restored.acknowledgments) == 1
    assert restored.digest() == office.replica.state.digest()


async def test_acknowledging_needs_feature_level_4(visitor):
    office = visitor.office
    office.replica.state.level = 3
    await fail(office, "crm")
    await visitor.sign_in()
    assert "Acknowledge" not in await visitor.text("/")
    with pytest.raises(Conflict, match="level"):
        await acknowledge(office, "crm")
    office.replica.state.level = 4
    await acknowledge(office, "crm")
    assert not await groups(office)


async def test_a_large_selection_continues_in_a_second_request(visitor, monkeypatch):
    monkeypatch.setattr(ops, "CHANGES_MAX", 2)
    await fail(visitor.office, "crm", "dump", "mail")
    await visitor.sign_in()
    submit = await form(visitor, "rerun")
    assert "1 failure was not processed yet" in await (await visitor.post(*submit)).text()
    await visitor.post(*submit)
    assert len(active(visitor.office)) == 3


async def test_every_failure_is_reachable_and_its_record_is_read_once(visitor):
    office = visitor.office
    await fail(office, *(f"job-{number}" for number in range(55)))
    (large,) = await groups(office)
    for number in range(12):
        await fail(office, f"single-{number}", error=f"no table t{number}")
    await visitor.sign_in()
    assert "All 13 causes" in await visitor.text("/")
    runs, todo = set(), ["/failures", f"/failures?group={large.id}"]
    while todo:
        page = await visitor.text(todo.pop())
        check_html(page)
        runs.update(re.findall(r'href="/runs/(\w+)"', page))
        todo += map(html.unescape, re.findall(r'rel="next" href="([^"]+)"', page))
    assert len(runs) == 67
    with mock.patch.object(office.ledger, "get") as get:
        await groups(office)
    get.assert_not_called()


async def test_tags_narrow_every_part_of_the_overview(visitor):
    office = visitor.office
    await fail(office, "crm", tags=["sales", "eu"], schedule="@daily")
    await fail(office, "outside", tags=["sales"], schedule="@hourly")
    await office.launch((await office.run("outside")).id)
    await visitor.sign_in()
    assert "2 failed" in card(await visitor.text("/"), "Last and next 12 hours")
    page = await visitor.text("/?tag=sales&tag=eu")
    assert "outside" not in page
    assert "1 job needs attention" in page
    assert "1 failed" in card(page, "Last and next 12 hours")
    assert 'href="/schedule?tag=sales&amp;tag=eu"' in page
    assert "No jobs tagged typo" in await visitor.text("/?tag=typo")


@pytest.mark.parametrize(
    "fields", [{}, {"group": "a", "until": "soon"}, {"group": "a", "until": "2026-12-17T12:00:00"}]
)
async def test_an_invalid_selection_is_rejected(visitor, fields):
    await visitor.sign_in()
    assert (await visitor.post("/failures/acknowledge", fields)).status == 422
