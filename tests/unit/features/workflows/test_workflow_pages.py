"""Workflows in the web UI and the API: status, history, timeline and permissions."""

import re
from datetime import UTC, datetime, timedelta
from html import unescape

import pytest

from croncord.domain.auth.credentials import Grant
from croncord.features.workflows.service import WorkflowCatalog
from croncord.features.workflows.timeline import Span, Timeline, timeline_of
from croncord.operations.jobs import JobQuery
from tests.support.backend.services import ADMIN, PASSWORD, Backend, fast_directory
from tests.support.manual_clock import ManualClock
from tests.support.web.page_client import check_html

pytestmark = pytest.mark.heavy

ALL_LEVELS = pytest.mark.parametrize("backend", [3, 4], indirect=True)


@pytest.fixture
async def backend():
    with fast_directory() as path:
        backend = await Backend.open(path, clock=ManualClock(datetime(2026, 3, 2, tzinfo=UTC)))
        yield backend
        await backend.close()


async def add(backend, name, *after, on="success", **fields):
    return await backend.job(name, after=[{"job": it, "on": on} for it in after], **fields)


async def diamond(backend):
    await add(backend, "start", tags=["data"])
    await add(backend, "left", "start")
    await add(backend, "right", "start", tags=["eu"])
    await add(backend, "join", "left", "right", after_mode="all")


async def drain(backend, failing=""):
    """Finish all runs in name order, each after 5 s. `failing` is a job or a node."""
    while active := backend.replica.state.open_runs.values():
        run = min(active, key=lambda it: it.job)
        node = run.target or "n1"
        await backend.launch(run.id, node=node)
        backend.clock.step(5)
        state = "failed" if failing in (run.job, node) else "succeeded"
        await backend.finish(
            run.id, state, node=node, attempt=run.attempt, took=timedelta(seconds=5)
        )


async def execute(backend, name, failing="", **options):
    run = await backend.run(name, **options)
    await drain(backend, failing)
    return run.id


async def workflow(backend, job="start"):
    return await backend.services.get(WorkflowCatalog).get(ADMIN, JobQuery(job=job))


async def page(page_client, path, status=200):
    text = await page_client.text(path, status)
    check_html(text)
    return unescape(text)


async def test_the_list_is_searched_and_paginated(backend, api):
    await diamond(backend)
    await add(backend, "alone", "misspelled")
    await add(backend, "build", tags=["eu"])
    await add(backend, "deploy", "build")

    async def names(query):
        return [it["name"] for it in (await api.get(f"/api/v1/workflows?{query}"))["items"]]

    assert await names("") == await names("tag=eu") == ["build", "start"]
    assert await names("tag=eu&tag=data") == await names("q=JOIN+data") == ["start"]
    first = await api.get("/api/v1/workflows?limit=1")
    assert await names(f"cursor={first['next_cursor']}") == ["start"]


@ALL_LEVELS
async def test_a_partial_run_does_not_hide_a_failure(backend):
    await diamond(backend)
    failed = await execute(backend, "start", "left")
    await execute(backend, "join")
    await execute(backend, "start", fire_dependents=False)
    found = await workflow(backend)
    assert [it.outcome for it in found.runs] == ["succeeded", "succeeded", "failed"]
    assert (found.status.run, found.status.outcome) == (failed, "failed")


async def test_a_full_run_clears_a_failure_although_its_handler_does_not_run_again(backend):
    await diamond(backend)
    await add(backend, "alert", "left", on="failure")
    await execute(backend, "start", "left")
    await execute(backend, "start")
    await backend.run("start", at="2026-03-03T00:00:00Z")
    assert (await workflow(backend)).status.outcome == "succeeded"


@pytest.mark.full
async def test_each_first_step_counts_toward_the_status(backend, page_client):
    await add(backend, "start")
    await add(backend, "frequent")
    await add(backend, "load", "start", "frequent")
    failed = await execute(backend, "start", "start")
    later = [await execute(backend, "frequent") for _ in range(31)]
    found = await workflow(backend)
    assert found.status.run == failed
    assert [it.run for it in found.runs] == later[:0:-1]
    await page_client.sign_in()
    assert re.findall(r"Run from (\w+)", await page(page_client, "/workflows/load")) == [
        "frequent",
        "start",
    ]


@ALL_LEVELS
async def test_a_step_shows_a_failure_on_one_node(backend, page_client):
    job = await add(backend, "start", target={"every_node": True})
    await execute(backend, "start", "n2")
    (run,) = (await workflow(backend)).runs
    assert backend.run_history.get(run.steps[job.id].run).target == "n2"
    await page_client.sign_in()
    assert "<p>failed on 1 of 2 nodes</p>" in await page(page_client, "/workflows/start")


@ALL_LEVELS
async def test_a_success_on_another_node_does_not_hide_a_failure(backend):
    await add(backend, "start", target={"every_node": True})
    await add(backend, "report", "start")
    await execute(backend, "start", "n2")
    await execute(backend, "start", node="n1")
    assert (await workflow(backend)).status.outcome == "failed"
    await execute(backend, "start", node="n2")
    assert (await workflow(backend)).status.outcome == "succeeded"


async def test_the_list_neither_follows_each_run_nor_evicts_cached_histories(
    backend, page_client, monkeypatch
):
    await diamond(backend)
    await execute(backend, "start")
    await page_client.sign_in()
    monkeypatch.delattr(type(backend.run_history), "newest")
    assert 'data-live-jobs=""' in await page(page_client, "/workflows")


async def test_steps_are_added_from_the_graph(backend, page_client):
    await page_client.sign_in()
    assert "No workflows yet" in await page(page_client, "/workflows")
    await diamond(backend)
    await add(backend, "a&b <c>", "start")
    await add(backend, "alert", "join", on="failure")
    await add(backend, "ticket", "alert")
    assert 'value="strat"' in await page(page_client, "/workflows/new?job=strat", 422)
    text = await page(
        page_client, (await page_client.get("/workflows/new?job=start")).headers["Location"]
    )
    assert "/jobs/new?after=left&next=%2Fworkflows%2Fstart" in text
    assert "/jobs/new?after=a%26b+%3Cc%3E&after=join&after_mode=all&next=" in text
    await page_client.sign_in("viewer")
    assert not re.search("Add a step|Run workflow", await page(page_client, "/workflows/start"))


def retry_actions(text):
    return set(re.findall(r'action="(/runs/\w+/continue)"', text))


@ALL_LEVELS
async def test_a_workflow_is_run_and_retried_from_its_page(backend, page_client):
    await diamond(backend)
    await page_client.sign_in()
    path = (await page_client.post("/workflows/start/run")).headers["Location"]
    assert "waiting for left, right" in await page(page_client, path)
    await drain(backend, "left")
    (retry,) = retry_actions(await page(page_client, path))
    assert (await page_client.post(retry, next=path)).headers["Location"] == path
    await drain(backend)
    assert "waited 5 s for left" in await page(page_client, path)
    assert "4 of 4 steps succeeded" in await page(page_client, path)
    assert 'aria-label="Succeeded"' in await page(page_client, "/workflows?tag=eu&tag=data")


async def test_the_timeline_shows_the_wait_of_a_join(backend):
    await diamond(backend)
    flow = await backend.services.flows.get(ADMIN, await execute(backend, "start"))
    timeline = await timeline_of(flow.parts, backend.clock.now())
    join = flow.parts[-1].runs[0].id
    assert (timeline.seconds, timeline.waits[join].job) == (20, "right")
    assert [*timeline.bars(join)] == [(50, 25, "waiting"), (75, 25, "succeeded")]


def test_the_timeline_shortens_the_night_before_a_retry():
    timeline = Timeline({"a": [Span(0, 60, "failed"), Span(30_000, 30_060, "succeeded")]}, {})
    assert [*timeline.bars("a")] == [(0, 47.6, "failed"), (52.4, 47.6, "succeeded")]
    assert timeline.cuts == [50]


@ALL_LEVELS
async def test_hidden_jobs_affect_only_the_status(backend, page_client):
    first = await add(backend, "payroll-start")
    await add(backend, "ours", "payroll-start", tags=["team"])
    await add(backend, "ours-too", "ours", tags=["team"])
    last = await add(backend, "payroll-end", "ours-too")
    hidden = await execute(backend, "payroll-start", "payroll-end")
    await backend.add_user("tim", grants=(Grant(role="operator", tags=("team",)),))
    await page_client.post("/login", name="tim", password=PASSWORD)
    (listed,) = (await (await page_client.get("/api/v1/workflows")).json())["items"]
    assert (listed["jobs"], listed["status"]["outcome"]) == (["ours", "ours-too"], "failed")
    flow = f"/flows/{listed['status']['run']}"
    for path in (
        "/workflows",
        "/workflows/new",
        "/workflows/ours",
        "/api/v1/workflows/ours",
        flow,
        "/jobs/ours",
        "/jobs/ours-too",
    ):
        text = await page_client.text(path)
        assert not re.search(f"payroll|{first.id}|{last.id}|{hidden}|4 steps", text), path
    await page_client.text(f"/workflows/ours?run={hidden}", 404)
    assert "No workflow matches" in await page_client.text("/workflows?q=payroll")


async def test_the_run_of_a_deleted_job_keeps_its_page(backend, page_client):
    await add(backend, "start")
    run = await execute(backend, "start")
    await backend.services.jobs.delete(ADMIN, "start")
    await page_client.sign_in()
    assert "1 of 1 step succeeded" in await page(page_client, f"/flows/{run}")


@pytest.mark.full
async def test_a_large_workflow_states_its_limits_and_stays_small(backend, page_client):
    await add(backend, "start")
    for number in range(104):
        last = await add(backend, f"export-customer-accounts-{number:02}", "start")
    for _ in range(8):
        await execute(backend, "start", "start")
    await execute(backend, "start", last.name)
    await page_client.sign_in()
    text = await (await page_client.get("/workflows/start")).text()
    assert "nearest 100 of 105 steps" in text
    assert "Showing 15 of 105 rows" in text
    assert f"Rerun: {last.name}" in text
    grid = await (await page_client.get("/workflows/start?tab=runs")).text()
    assert "Showing 15 of 105 steps" in grid
    assert f'<th scope="row">{last.name}</th>' in grid
    assert max(len(text.encode()), len(grid.encode())) < 150_000


async def test_the_job_page_names_its_neighbors_and_what_prevents_deletion(backend, page_client):
    await diamond(backend)
    await page_client.sign_in()
    text = await page(page_client, "/jobs/left?tab=settings")
    card = re.search(r'<h2 id="workflow">.*?</section>', text)[0]
    assert re.findall('href="(.*?)"', card) == ["/workflows/left", "/jobs/start", "/jobs/join"]
    text = await page(page_client, "/jobs/left/delete")
    assert 'href="/jobs/join">join<' in text
    assert not re.search('action="[^"]*/delete"', text)
    assert "Job join depends on" in await (await page_client.post("/jobs/left/delete")).text()
    join = backend.replica.state.job_named("join")
    assert f'/jobs/{join.id}/delete"' in await page(page_client, "/jobs/join/delete")


async def test_an_upstream_job_named_like_a_page_has_no_dead_link(backend, page_client):
    job = await add(backend, "new")
    await add(backend, "report", "new")
    await page_client.sign_in()
    links = re.findall('href="([^"]+)">new<', await page(page_client, "/jobs/report"))
    assert links == ["/jobs?q=new", f"/jobs/{job.id}"]


async def test_a_late_retry_on_one_node_runs_once_and_adds_no_duration(backend, page_client):
    job = await add(backend, "start", target={"every_node": True})
    await execute(backend, "start", "n2")
    retry = f"/runs/{(await workflow(backend)).status.steps[job.id].run}/continue"
    backend.clock.step(20)
    await page_client.sign_in()
    await page_client.post(retry)
    await drain(backend)
    assert (await workflow(backend)).status.steps[job.id].duration_ms == 5000
    path = (await page_client.post(retry)).headers["Location"]
    assert "has already finished: succeeded" in await page(page_client, path)


async def test_a_workflow_can_continue_after_its_lost_step_is_closed(backend, page_client):
    await add(backend, "start")
    await add(backend, "load", "start")
    await add(backend, "report", "load")
    run = await backend.run("start")
    await backend.launch(run.id)
    await backend.lose(run.id)
    await page_client.sign_in()
    await page_client.post(f"/runs/{run.id}/resolve", state="succeeded")
    (retry,) = retry_actions(await page(page_client, "/workflows/start"))
    await page_client.post(retry)
    await drain(backend)
    assert (await workflow(backend)).status.summary == "3 of 3 steps succeeded"


async def test_a_step_skipped_for_a_lost_run_needs_attention_after_that_run_succeeds(
    backend, page_client
):
    async def failing():
        found = await backend.services.failures.current(ADMIN, ())
        return [(it.job.name, it.run.state) for it in found]

    await add(backend, "start")
    await add(backend, "load", "start")
    await add(backend, "report", "load")
    run = await backend.run("start")
    await backend.launch(run.id)
    await backend.lose(run.id)
    assert await failing() == [("start", "lost")]
    await page_client.sign_in()
    await page_client.post(f"/runs/{run.id}/resolve", state="succeeded")
    assert await failing() == [("load", "skipped")]
    overview = await page(page_client, "/")
    assert "load was skipped" in overview
    (form,) = re.findall(r'action="/failures/rerun".*?</form>', overview)
    await page_client.post("/failures/rerun", re.findall(r'name="(\w+)" value="(.*?)"', form))
    await drain(backend)
    assert await failing() == []
    assert (await workflow(backend)).status.summary == "3 of 3 steps succeeded"


async def test_start_with_nothing_to_do_does_not_hide_a_failed_step(backend):
    await add(backend, "start", exit_codes={"nothing": [1]})
    await add(backend, "load", "start")
    await add(backend, "join", "load", after_mode="all")
    await execute(backend, "start", failing="start")
    steps = [*(await workflow(backend)).status.steps.values()]
    assert [it.state for it in steps] == ["nothing_to_do", "not_needed", "not_needed"]
    for step in ("load", "join"):
        await execute(backend, "start", failing=step)
        await execute(backend, "start", failing="start")
        assert (await workflow(backend)).status.outcome == "failed"


async def test_retry_is_beside_the_error_and_the_newest_run_is_last(page_client, backend):
    await diamond(backend)
    await page_client.sign_in()
    for failing in ((), ("left",)):
        run = await backend.run("start")
        await drain(backend, *failing)
    for path in ("/workflows/start", f"/flows/{run.id}"):
        above_graph = (await page_client.text(path)).partition('id="picture"')[0]
        assert len(retry_actions(above_graph.partition("Stopped at")[2])) == 1
    for path in ("/workflows", "/workflows/start?tab=runs"):
        text = await page_client.text(path)
        assert re.findall(r'wf-cell t-(\w+)" href="[^"]+\?run=', text) == ["ok", "bad"]
