"""Failures on the overview and on `/failures`: reruns, acknowledgment and tags."""

import asyncio
import html
import re
from datetime import UTC, datetime
from unittest import mock

import pytest

from croncord.domain.auth.credentials import Grant
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.errors import NotFound
from croncord.operations import failures as ops
from croncord.operations.runs import RunKill
from croncord.service import Caller
from croncord.service.problems.summary import failing_jobs
from croncord.service.runs.failure_actions import FailureActions
from croncord.state.runs.results import ConcludeRuns, Conclusion
from tests.support.backend.services import ADMIN, Backend, fast_directory
from tests.support.manual_clock import ManualClock
from tests.support.state.snapshots import through_snapshot
from tests.support.web.page_client import check_html
from tests.support.web.problem_list import details, heading, link, rows
from tests.unit.web.pages.test_overview_page import card

pytestmark = pytest.mark.heavy

ERROR = "cannot connect to <db>"


@pytest.fixture
async def backend():
    with fast_directory() as path:
        clock = ManualClock(datetime(2026, 12, 17, 12, tzinfo=UTC))
        backend = await Backend.open(path, clock=clock, nodes=("n1", "n2", "n3"))
        yield backend
        await backend.close()


def active(backend):
    return sorted(backend.replica.state.open_runs.values(), key=lambda run: (run.job, run.target))


async def finish(backend, runs, error=""):
    for run in runs:
        await backend.clock.advance(0.01)
        node, state = run.target or "n1", "failed" if error else "succeeded"
        await backend.launch(run.id, node=node)
        await backend.finish(run.id, state, node=node, excerpt=error)


async def fail(backend, *names, error=ERROR, **fields):
    for name in names:
        if not backend.replica.state.job_named(name):
            await backend.job(name, **fields)
        await finish(backend, [await backend.run(name, environment={"WHO": name})], error)


async def form(page_client, action, path="/", base="/failures"):
    return form_in(await page_client.text(path), f"{base}/{action}")


def form_in(page, action):
    """Return the arguments that submit the page's first form for this action."""
    check_html(page)
    found = re.search(rf'action="{action}"[^>]*>(.*?)</form>', page, re.DOTALL)[1]
    pairs = re.findall(r'type="hidden" name="(\w+)" value="([^"]*)"', found)
    return action, [(name, html.unescape(value)) for name, value in pairs[1:]]


async def groups(backend, caller=ADMIN, **query):
    return (await backend.services.failures.groups(caller, ops.FailuresQuery(**query))).items


async def rerun(backend, caller=ADMIN):
    (group,) = await groups(backend)
    change = ops.FailureRerun(body=ops.FailureRerunBody(group=group.id))
    return (await backend.services.get(FailureActions).rerun(caller, change)).results


async def acknowledge(backend, job, caller=ADMIN):
    change = ops.FailureChange(body=ops.FailureSelection(job=job))
    return await backend.services.get(FailureActions).acknowledge(caller, change)


async def test_jobs_with_the_same_error_share_a_row(page_client):
    await fail(page_client.backend, "crm", "mail")
    await fail(page_client.backend, "dump", error="disk full")
    await page_client.sign_in()
    page = await page_client.text("/")
    assert heading(page) == "2 problems"
    assert rows(page) == [
        f"crm and mail failed · since 12:00 {ERROR} Rerun 2 Acknowledge",
        "dump failed · since 12:00 · WHO=… disk full Rerun Acknowledge",
    ]
    assert "<db>" not in page
    assert rows(await details(page_client), "run") == [
        f"{name} · WHO=… · 12:00 Rerun Acknowledge" for name in ("mail", "crm")
    ]


async def test_rerun_all_starts_each_failure_once_with_its_inputs(page_client):
    backend = page_client.backend
    await fail(backend, "crm", "mail")
    await page_client.sign_in()
    submit = await form(page_client, "rerun")
    await asyncio.gather(page_client.post(*submit), page_client.post(*submit))
    assert "A rerun is already queued or running." in await (await page_client.post(*submit)).text()
    assert [run.environment for run in active(backend)] == [{"WHO": "crm"}, {"WHO": "mail"}]
    assert "rerun in progress" in await page_client.text("/")
    await finish(backend, active(backend), ERROR)
    assert "0 reruns created" in await (await page_client.post(*submit)).text()
    assert not active(backend)
    await page_client.post(*await form(page_client, "rerun"))
    await finish(backend, active(backend))
    assert heading(await page_client.text("/")) == "No problems"


async def test_a_canceled_rerun_does_not_block_the_next(backend):
    await fail(backend, "crm")
    for _ in range(3):
        (result,) = await rerun(backend)
        assert [run.id for run in active(backend)] == [result.rerun]
        await backend.services.runs.kill(ADMIN, RunKill(run=result.rerun))
        await backend.clock.advance(1)


async def test_rerun_all_completes_a_workflow_and_repeats_only_failed_nodes(backend):
    await backend.job("start")
    await backend.job("copy", after=[{"job": "start"}], target={"every_node": True})
    await backend.job("dump", after=[{"job": "start"}])
    await backend.job("join", after=[{"job": "copy"}, {"job": "dump"}], after_mode="all")
    first = await backend.ran("start")
    await finish(backend, active(backend)[:1])
    await finish(backend, active(backend), ERROR)
    assert [it.error for it in await rerun(backend)] == ["", "", ""]
    reruns = [(run.job, run.target) for run in active(backend)]
    assert reruns == [("copy", "n2"), ("copy", "n3"), ("dump", "")]
    while active(backend):
        await finish(backend, active(backend))
    assert backend.services.flows.workflow(first).state == "succeeded"


async def test_rerun_all_reports_approvals_and_invalid_parameters(page_client):
    backend = page_client.backend
    await fail(backend, "crm", "mail")
    await backend.services.jobs.patch(ADMIN, "crm", {"approver": "operator"})
    await backend.services.jobs.patch(
        ADMIN, "mail", {"parameters": [{"name": "WHO", "kind": "number"}]}
    )
    await page_client.sign_in()
    page = await (await page_client.post(*await form(page_client, "rerun"))).text()
    check_html(page)
    assert "crm" in card(page, "Waiting for approval")
    assert re.search("mail .*WHO", card(page, "Not started"))
    (run,) = active(backend)
    assert run.awaits_approval


async def test_grants_limit_what_a_user_counts_and_changes(backend):
    for name in ("mine", "seen", "hidden"):
        await fail(backend, name, tags=[name])
    grants = (
        Grant(role="operator", tags=("mine",), run_as=("*",)),
        Grant(role="viewer", tags=("seen",)),
    )
    bob = Caller("user:bob", "operator", "", grants=grants)
    (group,) = await groups(backend, bob)
    assert (group.jobs, await groups(backend, bob, tag=("hidden",))) == (2, [])
    change = ops.FailureChange(body=ops.FailureSelection(group=group.id))
    for results in (
        await rerun(backend, bob),
        (await backend.services.get(FailureActions).acknowledge(bob, change)).results,
    ):
        assert [(it.job, bool(it.error)) for it in results] == [("mine", False), ("seen", True)]
    with pytest.raises(NotFound):
        await acknowledge(backend, "hidden", bob)


async def test_an_acknowledged_failure_stays_failing_and_can_be_restored(page_client):
    backend, audited = page_client.backend, []
    await fail(backend, "crm")
    await page_client.sign_in()
    backend.replica.subscribe(
        lambda _index, _command, outcome: audited.extend(outcome.audit_entries)
    )
    await page_client.post(*await form(page_client, "acknowledge"))
    page = await page_client.text("/")
    assert (heading(page), rows(page)) == ("No new problems", [])
    assert "1 acknowledged: crm</summary>" in page
    assert rows(page, "acknowledged")[0].endswith("Rerun Unacknowledge")
    assert (await backend.services.jobs.get(ADMIN, "crm")).state == "failed"
    assert len(failing_jobs(backend.replica.state, ADMIN, backend.clock.now())) == 1
    assert "Acknowledged by the-admin" in await page_client.text("/failures?acknowledged=true")
    await page_client.post(*await form(page_client, "unacknowledge", "/failures?acknowledged=true"))
    assert heading(await page_client.text("/")) == "1 problem"
    assert [(it.by, it.action, it.subject) for it in audited] == [
        ("user:the-admin", "failure.acknowledge", "job:crm"),
        ("user:the-admin", "failure.unacknowledge", "job:crm"),
    ]


async def test_a_form_leaves_later_failures_and_other_tags_alone(page_client):
    await fail(page_client.backend, "other")
    await fail(page_client.backend, "crm", tags=["sales"])
    await page_client.sign_in()
    submit = await form(page_client, "acknowledge", "/?tag=sales")
    await fail(page_client.backend, "later", tags=["sales"])
    assert (await page_client.post(*submit)).headers["Location"] == "/?tag=sales"
    (group,) = await groups(page_client.backend)
    assert [it.job for it in group.failures] == ["later", "other"]


async def test_an_acknowledgment_ends_with_its_cause_or_job(backend):
    await fail(backend, "again", "fixed", "deleted", error="no space left on device")
    await backend.job("lost")
    lost = (await backend.run("lost")).id
    await backend.launch(lost)
    await backend.lose(lost)
    for job in ("again", "fixed", "deleted", "lost"):
        await acknowledge(backend, job)
    assert not await groups(backend)
    await fail(backend, "again")
    await backend.ran("fixed")
    await backend.services.jobs.delete(ADMIN, "deleted")
    await backend.finish(lost, "failed", excerpt=ERROR)
    (group,) = await groups(backend)
    assert {it.job for it in group.failures} == {"again", "lost"}


async def test_an_acknowledgment_does_not_hide_later_dropped_runs(backend):
    await fail(backend, "crm")
    await acknowledge(backend, "crm")
    run = await backend.run("crm")
    skip = Conclusion(run_id=run.id, attempt=1, state=RunState.SKIPPED, reason=Reason.OVERLAP)
    term = backend.replica.state.term
    await backend.do(ConcludeRuns(at=backend.clock.now(), term=term, conclusions=(skip,)))
    assert [it.summary for it in await groups(backend)] == ["skipped"]


async def test_a_snapshot_keeps_acknowledgments(backend):
    await fail(backend, "crm")
    await acknowledge(backend, "crm")
    restored = through_snapshot(backend.replica.state)
    assert restored.failures.acknowledged_counts.total() == 1
    assert restored.digest() == backend.replica.state.digest()


async def test_a_large_selection_continues_in_a_second_request(page_client, monkeypatch):
    monkeypatch.setattr(ops, "CHANGES_MAX", 2)
    await fail(page_client.backend, "crm", "dump", "mail")
    await page_client.sign_in()
    submit = await form(page_client, "rerun")
    assert "1 failure was not processed yet" in await (await page_client.post(*submit)).text()
    await page_client.post(*submit)
    assert len(active(page_client.backend)) == 3


async def test_every_failure_is_reachable_and_its_record_is_read_once(page_client):
    backend = page_client.backend
    await fail(backend, *(f"job-{number}" for number in range(55)))
    (large,) = await groups(backend)
    for number in range(17):
        await fail(backend, f"single-{number}", error=f"no table t{number}")
    await page_client.sign_in()
    assert link(await page_client.text("/"), "All 18 problems") == "/problems"
    runs, todo = set(), ["/failures", f"/failures?group={large.id}"]
    while todo:
        page = await page_client.text(todo.pop())
        check_html(page)
        runs.update(re.findall(r'href="/runs/(\w+)"', page))
        todo += map(html.unescape, re.findall(r'rel="next" href="([^"]+)"', page))
    assert len(runs) == 72
    with mock.patch.object(backend.run_history, "get") as get:
        await groups(backend)
    get.assert_not_called()


async def test_tags_narrow_every_part_of_the_overview(page_client):
    backend = page_client.backend
    await fail(backend, "crm", tags=["sales", "eu"], schedule="@daily")
    await fail(backend, "outside", tags=["sales"], schedule="@hourly")
    await backend.launch((await backend.run("outside")).id)
    await page_client.sign_in()
    assert "2 failed" in card(await page_client.text("/"), "Last 24 hours")
    page = await page_client.text("/?tag=sales&tag=eu")
    assert "outside" not in page
    assert rows(page)[0].startswith("crm failed")
    assert "1 failed" in card(page, "Last 24 hours")
    assert 'href="/schedule?tag=sales&amp;tag=eu"' in page
    assert "No jobs tagged typo" in await page_client.text("/?tag=typo")


@pytest.mark.parametrize(
    "fields", [{}, {"group": "a", "until": "soon"}, {"group": "a", "until": "2026-12-17T12:00:00"}]
)
async def test_an_invalid_selection_is_rejected(page_client, fields):
    await page_client.sign_in()
    assert (await page_client.post("/failures/acknowledge", fields)).status == 422
