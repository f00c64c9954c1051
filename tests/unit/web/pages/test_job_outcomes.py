"""The API and the pages show the outcome of a job on all nodes, and of its workflow."""

import asyncio
from unittest import mock

import pytest
from page_visitor import check_html
from sample_services import ADMIN, Office, fast_directory
from test_overview_page import card
from waiting import eventually

from croncord.domain.auth.credentials import Grant
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.operations.failures import FailuresQuery
from croncord.operations.jobs import JobsQuery
from croncord.service import Caller
from croncord.state.runs.results import ConcludeRuns, Conclusion
from croncord.web.pages.attention import attention
from croncord.web.pages.jobs import history

NODES = tuple(f"n{number}" for number in range(1, 9))


@pytest.fixture
async def office(monkeypatch):
    monkeypatch.setattr("croncord.web.api.waiting._PAUSE_SECONDS", 0.01)
    with fast_directory() as path:
        office = await Office.open(path, nodes=NODES)
        yield office
        await office.close()


def active(office):
    return sorted(office.replica.state.open_runs.values(), key=lambda run: run.id)


async def finish(office, run, state="succeeded"):
    await office.launch(run.id, node=run.target or "n1")
    await office.finish(run.id, state, node=run.target or "n1")


async def rollout(office):
    """Run a job on all nodes. The run with the lowest id fails, and is returned."""
    await office.job("rollout", target={"every_node": True})
    await office.run("rollout")
    failed, *others = active(office)
    await finish(office, failed, "failed")
    for run in others:
        await finish(office, run)
    return failed


async def a_request_waits(office):
    runs = office.services.runs
    with mock.patch.object(runs, "has_ended", wraps=runs.has_ended) as has_ended:
        await eventually(lambda: has_ended.call_count > 1, "a request that waits")


async def test_the_api_reports_a_failure_on_one_node(door):
    events = []
    door.office.services.watch(events.append)
    failed = await rollout(door.office)
    listed = await door.get("/api/v1/jobs?state=failed")
    last = listed["items"][0]["last_run"]
    assert (last["id"], last["summary"]) == (failed.id, "failed on 1 of 8 nodes")
    assert listed["states"] == (await door.get("/api/v1/jobs"))["states"] == {"failed": 1}
    assert (events[-1]["state"], events[-1]["job_state"]) == ("succeeded", "failed")
    health = (await door.get("/api/v1/cluster"))["health"]
    assert "rollout (failed on 1 of 8 nodes) has not recovered" in health["detail"]
    metrics = await (await door.ask("GET", "/metrics")).text()
    assert 'croncord_job_consecutive_failures{job_name="rollout"} 1' in metrics
    assert "croncord_job_last_success_timestamp_seconds{" not in metrics


async def test_the_last_run_has_not_succeeded_while_other_nodes_are_active(door):
    await door.office.job("rollout", target={"every_node": True})
    await door.office.run("rollout")
    await finish(door.office, active(door.office)[0])
    last = (await door.get("/api/v1/jobs/rollout"))["last_run"]
    assert (last["state"], last["summary"]) == ("pending", "pending on 7 of 8 nodes")


async def test_the_pages_show_a_failure_on_one_node(visitor):
    failed = await rollout(visitor.office)
    await visitor.sign_in()
    overview = await visitor.text("/")
    check_html(overview)
    assert f"Failed on 1 of 8 nodes · {failed.target}: exit 1" in card(overview, "Needs attention")
    assert "Recovered" not in overview
    jobs = await visitor.text("/jobs")
    assert "Last 1 run: 1 failed" in jobs
    assert "on 1 of 8 nodes" in jobs
    assert "last run failed on 1 of 8 nodes" in await visitor.text("/jobs/rollout")
    good = next(run for run in visitor.office.replica.state.recent[failed.job_id])
    page = await visitor.text(f"/runs/{good.id}")
    assert "Overall: failed on 1 of 8 nodes" in page
    assert f'href="/runs/{failed.id}">{failed.target}</a>' in page


async def test_the_strip_shows_a_failure_among_more_nodes_than_it_reads(office, monkeypatch):
    monkeypatch.setattr(history, "_RUNS_MAX", 4)
    failed = await rollout(office)
    recent = (await office.services.runs.recent(ADMIN, [failed.job_id], 3))[failed.job_id]
    rows = await history.history(office.services, ADMIN, failed.job_id, recent, 3)
    assert [(row["id"], row["state"]) for row in rows] == [(failed.id, "failed")]


async def test_a_job_succeeds_when_its_retry_does_whatever_the_ids(door):
    for number in range(8):
        job = await door.office.job(f"job{number}")
        failed = await door.office.ran(job.name, state="failed")
        retry = await door.office.services.reruns.resume(ADMIN, failed)
        await finish(door.office, *active(door.office))
        runs = await door.get(f"/api/v1/runs?job={job.name}")
        assert [run["id"] for run in runs["items"]] == [retry.id, failed]
    assert (await door.get("/api/v1/jobs"))["states"] == {"succeeded": 8}
    assert (await door.get("/api/v1/cluster"))["troubled_jobs"] == []


async def test_a_request_waits_for_all_nodes_and_returns_the_worst_run(door):
    await door.office.job("rollout", target={"every_node": True})
    asked = asyncio.create_task(door.ask("POST", "/api/v1/jobs/rollout/run?wait=600"))
    await a_request_waits(door.office)
    *others, last = sorted(active(door.office), key=lambda run: run.shard_index)
    for run in others:
        await finish(door.office, run)
    await a_request_waits(door.office)
    await finish(door.office, last, "failed")
    answer = await asked
    run = await answer.json()
    assert (answer.status, run["id"], run["state"]) == (200, last.id, "failed")
    first = await door.get(answer.headers["Location"])
    assert (first["state"], first["outcome"]["summary"]) == ("succeeded", "failed on 1 of 8 nodes")


async def workflow(office):
    """Start start → (orders, users) → join → load, and let `start` succeed."""
    await office.job("start", tags=["other"])
    for name in ("orders", "users"):
        await office.job(name, after=[{"job": "start"}], tags=["mine"])
    after = [{"job": "orders"}, {"job": "users"}]
    await office.job("join", after=after, after_mode="all", tags=["mine"])
    await office.job("load", after=[{"job": "join"}], tags=["other"])
    await office.job("page", after=[{"job": "start", "on": "failure"}])
    return await office.ran("start")


async def finish_workflow(office, failing=""):
    while runs := active(office):
        await finish(office, runs[0], "failed" if runs[0].job == failing else "succeeded")


async def test_a_request_waits_for_a_whole_workflow(door):
    first = await workflow(door.office)
    asked = asyncio.create_task(door.get(f"/api/v1/flows/{first}?wait=600"))
    await a_request_waits(door.office)
    await finish_workflow(door.office, failing="load")
    assert (await asked)["outcome"] == "failed"


async def test_the_overview_names_a_broken_workflow_and_retries_it_from_the_step(visitor):
    office = visitor.office
    first = await workflow(office)
    await finish_workflow(office, failing="orders")
    (trouble,) = office.services.cluster.failing_jobs.of(ADMIN)
    await visitor.sign_in()
    page = await visitor.text("/")
    check_html(page)
    text = card(page, "Needs attention")
    assert "Workflow start stopped here. Waiting: join, load." in text
    assert "Retry from here" in text
    assert "Run again" not in page
    assert f'action="/runs/{trouble.run}/continue"' in page
    await visitor.post(f"/runs/{trouble.run}/continue")
    await finish_workflow(office)
    assert office.services.flows.workflow(first).state == "succeeded"
    assert "Nothing needs attention" in await visitor.text("/")
    jobs = (await office.services.jobs.list(ADMIN, JobsQuery(state=("succeeded",)))).items
    assert [job.name for job in jobs] == ["join", "load", "orders", "start", "users"]


async def test_the_overview_does_not_name_the_steps_of_other_teams(office):
    await workflow(office)
    await finish_workflow(office, failing="orders")
    grants = (Grant(role="operator", tags=("mine",)),)
    bob = Caller("user:bob", "operator", "", grants=grants)
    groups = await office.services.failures.groups(bob, FailuresQuery())
    (shown,) = await attention(office.services, bob, groups.items)
    assert shown.workflow.name in ("orders", "users")
    assert shown.workflow.blocked == "join"


async def test_a_dropped_request_needs_attention_until_the_job_succeeds(visitor):
    office = visitor.office
    await office.job("deploy")
    run = await office.run("deploy")
    skip = Conclusion(run_id=run.id, attempt=1, state=RunState.SKIPPED, reason=Reason.OVERLAP)
    term = office.replica.state.term
    await office.do(ConcludeRuns(at=office.clock.now(), term=term, conclusions=(skip,)))
    await visitor.sign_in()
    page = await visitor.text("/")
    assert "1 job needs attention" in page
    assert "deploy Skipped" in card(page, "Needs attention")
    await office.ran("deploy")
    assert "Nothing needs attention" in await visitor.text("/")
