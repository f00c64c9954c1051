"""The API and the pages show the outcome of a job on all nodes, and of its workflow."""

import asyncio
from unittest import mock

import pytest

from croncord.domain.auth.credentials import Grant
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.operations.jobs import JobsQuery
from croncord.service import Caller
from croncord.service.problems.rows import ProblemRows
from croncord.state.runs.results import ConcludeRuns, Conclusion
from croncord.web.pages.jobs import history
from croncord.web.pages.problems.details import details_of
from croncord.web.pages.problems.rows import Filters, RowViews
from tests.support.backend.services import ADMIN, Backend, fast_directory
from tests.support.waiting import eventually
from tests.support.web.page_client import check_html
from tests.support.web.problem_list import details, heading, rows, text_of
from tests.unit.web.pages.test_failure_pages import form

NODES = tuple(f"n{number}" for number in range(1, 9))


@pytest.fixture
async def backend(monkeypatch):
    monkeypatch.setattr("croncord.web.api.waiting._PAUSE_SECONDS", 0.01)
    with fast_directory() as path:
        backend = await Backend.open(path, nodes=NODES)
        yield backend
        await backend.close()


def active(backend):
    return sorted(backend.replica.state.open_runs.values(), key=lambda run: run.id)


async def finish(backend, run, state="succeeded"):
    await backend.launch(run.id, node=run.target or "n1")
    await backend.finish(run.id, state, node=run.target or "n1")


async def rollout(backend):
    """Run a job on all nodes. The run with the lowest id fails, and is returned."""
    await backend.job("rollout", target={"every_node": True})
    await backend.run("rollout")
    failed, *others = active(backend)
    await finish(backend, failed, "failed")
    for run in others:
        await finish(backend, run)
    return failed


async def a_request_waits(backend):
    runs = backend.services.runs
    with mock.patch.object(runs, "has_ended", wraps=runs.has_ended) as has_ended:
        await eventually(lambda: has_ended.call_count > 1, "a request that waits")


async def test_the_api_reports_a_failure_on_one_node(api):
    events = []
    api.backend.services.watch(events.append)
    failed = await rollout(api.backend)
    listed = await api.get("/api/v1/jobs?state=failed")
    last = listed["items"][0]["last_run"]
    assert (last["id"], last["summary"]) == (failed.id, "failed on 1 of 8 nodes")
    assert listed["states"] == (await api.get("/api/v1/jobs"))["states"] == {"failed": 1}
    assert (events[-1]["state"], events[-1]["job_state"]) == ("succeeded", "failed")
    health = (await api.get("/api/v1/cluster"))["health"]
    assert "rollout (failed on 1 of 8 nodes) has not recovered" in health["detail"]
    metrics = await (await api.ask("GET", "/metrics")).text()
    assert 'croncord_job_consecutive_failures{job_name="rollout"} 1' in metrics
    assert "croncord_job_last_success_timestamp_seconds{" not in metrics


async def test_the_last_run_has_not_succeeded_while_other_nodes_are_active(api):
    await api.backend.job("rollout", target={"every_node": True})
    await api.backend.run("rollout")
    await finish(api.backend, active(api.backend)[0])
    last = (await api.get("/api/v1/jobs/rollout"))["last_run"]
    assert (last["state"], last["summary"]) == ("pending", "pending on 7 of 8 nodes")


async def test_the_pages_show_a_failure_on_one_node(page_client):
    failed = await rollout(page_client.backend)
    await page_client.sign_in()
    overview = await page_client.text("/")
    check_html(overview)
    (row,) = rows(overview)
    assert row.startswith("rollout failed on 1 of 8 nodes")
    assert f"{failed.target}: Exit code 1" in row
    assert "Recovered" not in overview
    jobs = await page_client.text("/jobs")
    assert "Last 1 run: 1 failed" in jobs
    assert "on 1 of 8 nodes" in jobs
    assert "failed on 1 of 8 nodes" in (await page_client.text("/jobs/rollout")).lower()
    good = next(run for run in page_client.backend.replica.state.recent[failed.job_id])
    page = await page_client.text(f"/runs/{good.id}")
    assert "Overall: failed on 1 of 8 nodes" in page
    assert f'href="/runs/{failed.id}">{failed.target}</a>' in page


async def test_the_strip_shows_a_failure_among_more_nodes_than_it_reads(backend, monkeypatch):
    monkeypatch.setattr(history, "_RUNS_MAX", 4)
    failed = await rollout(backend)
    recent = (await backend.services.runs.recent(ADMIN, [failed.job_id], 3))[failed.job_id]
    rows = await history.history(backend.services, ADMIN, failed.job_id, recent, 3)
    assert [(row["id"], row["state"]) for row in rows] == [(failed.id, "failed")]


async def test_a_job_succeeds_when_its_retry_does_whatever_the_ids(api):
    for number in range(8):
        job = await api.backend.job(f"job{number}")
        failed = await api.backend.ran(job.name, state="failed")
        retry = await api.backend.services.reruns.resume(ADMIN, failed)
        await finish(api.backend, *active(api.backend))
        runs = await api.get(f"/api/v1/runs?job={job.name}")
        assert [run["id"] for run in runs["items"]] == [retry.id, failed]
    assert (await api.get("/api/v1/jobs"))["states"] == {"succeeded": 8}
    assert (await api.get("/api/v1/cluster"))["troubled_jobs"] == []


async def test_a_request_waits_for_all_nodes_and_returns_the_worst_run(api):
    await api.backend.job("rollout", target={"every_node": True})
    asked = asyncio.create_task(api.ask("POST", "/api/v1/jobs/rollout/run?wait=600"))
    await a_request_waits(api.backend)
    *others, last = sorted(active(api.backend), key=lambda run: run.shard_index)
    for run in others:
        await finish(api.backend, run)
    await a_request_waits(api.backend)
    await finish(api.backend, last, "failed")
    answer = await asked
    run = await answer.json()
    assert (answer.status, run["id"], run["state"]) == (200, last.id, "failed")
    first = await api.get(answer.headers["Location"])
    assert (first["state"], first["outcome"]["summary"]) == ("succeeded", "failed on 1 of 8 nodes")


async def workflow(backend):
    """Start start → (orders, users) → join → load, and let `start` succeed."""
    await backend.job("start", tags=["other"])
    for name in ("orders", "users"):
        await backend.job(name, after=[{"job": "start"}], tags=["mine"])
    after = [{"job": "orders"}, {"job": "users"}]
    await backend.job("join", after=after, after_mode="all", tags=["mine"])
    await backend.job("load", after=[{"job": "join"}], tags=["other"])
    await backend.job("page", after=[{"job": "start", "on": "failure"}])
    return await backend.ran("start")


async def finish_workflow(backend, failing=""):
    while runs := active(backend):
        await finish(backend, runs[0], "failed" if runs[0].job == failing else "succeeded")


async def test_a_request_waits_for_a_whole_workflow(api):
    first = await workflow(api.backend)
    asked = asyncio.create_task(api.get(f"/api/v1/flows/{first}?wait=600"))
    await a_request_waits(api.backend)
    await finish_workflow(api.backend, failing="load")
    assert (await asked)["outcome"] == "failed"


async def test_the_overview_names_a_broken_workflow_and_reruns_it_from_the_step(page_client):
    backend = page_client.backend
    first = await workflow(backend)
    await finish_workflow(backend, failing="orders")
    await page_client.sign_in()
    page = await details(page_client)
    check_html(page)
    assert "Workflow start stopped at orders. Waiting: join, load." in text_of(page)
    await page_client.post(*await form(page_client, "rerun"))
    await finish_workflow(backend)
    assert backend.services.flows.workflow(first).state == "succeeded"
    assert heading(await page_client.text("/")) == "No problems"
    jobs = (await backend.services.jobs.list(ADMIN, JobsQuery(state=("succeeded",)))).items
    assert [job.name for job in jobs] == ["join", "load", "orders", "start", "users"]


async def test_the_overview_does_not_name_the_steps_of_other_teams(backend):
    await workflow(backend)
    await finish_workflow(backend, failing="orders")
    grants = (Grant(role="operator", tags=("mine",)),)
    bob = Caller("user:bob", "operator", "", grants=grants)
    (row,) = (await backend.services.get(ProblemRows).of(bob)).open
    views = RowViews(backend.services, bob, Filters())
    shown = await details_of(backend.services, bob, views, row, row.failures)
    assert shown.workflow.name in ("orders", "users")
    assert shown.workflow.blocked == "join"


async def test_a_dropped_request_needs_attention_until_the_job_succeeds(page_client):
    backend = page_client.backend
    await backend.job("deploy")
    run = await backend.run("deploy")
    skip = Conclusion(run_id=run.id, attempt=1, state=RunState.SKIPPED, reason=Reason.OVERLAP)
    term = backend.replica.state.term
    await backend.do(ConcludeRuns(at=backend.clock.now(), term=term, conclusions=(skip,)))
    await page_client.sign_in()
    page = await page_client.text("/")
    assert heading(page) == "1 problem"
    assert rows(page)[0].startswith("deploy was skipped")
    await backend.ran("deploy")
    assert heading(await page_client.text("/")) == "No problems"
