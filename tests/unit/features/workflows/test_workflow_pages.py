"""Workflows in the web UI and the API: status, history, timeline and permissions."""

import re
from datetime import UTC, datetime, timedelta
from html import unescape

import pytest
from manual_clock import ManualClock
from page_visitor import check_html
from sample_services import ADMIN, PASSWORD, Office, fast_directory

from croncord.domain.auth.credentials import Grant
from croncord.features.workflows.service import WorkflowCatalog
from croncord.features.workflows.timeline import Span, Timeline, timeline_of
from croncord.operations.jobs import JobQuery

ALL_LEVELS = pytest.mark.parametrize("office", [3, 4], indirect=True)


@pytest.fixture
async def office(request):
    with fast_directory() as path:
        office = await Office.open(path, clock=ManualClock(datetime(2026, 3, 2, tzinfo=UTC)))
        office.replica.state.level = getattr(request, "param", office.replica.state.level)
        yield office
        await office.close()


async def add(office, name, *after, on="success", **fields):
    return await office.job(name, after=[{"job": it, "on": on} for it in after], **fields)


async def diamond(office):
    await add(office, "start", tags=["data"])
    await add(office, "left", "start")
    await add(office, "right", "start", tags=["eu"])
    await add(office, "join", "left", "right", after_mode="all")


async def drain(office, failing=""):
    """Finish all runs in name order, each after 5 s. `failing` is a job or a node."""
    while active := office.replica.state.open_runs.values():
        run = min(active, key=lambda it: it.job)
        node = run.target or "n1"
        await office.launch(run.id, node=node)
        office.clock.step(5)
        state = "failed" if failing in (run.job, node) else "succeeded"
        await office.finish(
            run.id, state, node=node, attempt=run.attempt, took=timedelta(seconds=5)
        )


async def execute(office, name, failing="", **options):
    run = await office.run(name, **options)
    await drain(office, failing)
    return run.id


async def workflow(office, job="start"):
    return await office.services.get(WorkflowCatalog).get(ADMIN, JobQuery(job=job))


async def page(visitor, path, status=200):
    text = await visitor.text(path, status)
    check_html(text)
    return unescape(text)


async def test_the_list_is_searched_and_paginated(office, door):
    await diamond(office)
    await add(office, "alone", "misspelled")
    await add(office, "build", tags=["eu"])
    await add(office, "deploy", "build")

    async def names(query):
        return [it["name"] for it in (await door.get(f"/api/v1/workflows?{query}"))["items"]]

    assert await names("") == await names("tag=eu") == ["build", "start"]
    assert await names("tag=eu&tag=data") == await names("q=JOIN+data") == ["start"]
    first = await door.get("/api/v1/workflows?limit=1")
    assert await names(f"cursor={first['next_cursor']}") == ["start"]


@ALL_LEVELS
async def test_a_partial_run_does_not_hide_a_failure(office):
    await diamond(office)
    failed = await execute(office, "start", "left")
    await execute(office, "join")
    await execute(office, "start", fire_dependents=False)
    found = await workflow(office)
    assert [it.outcome for it in found.runs] == ["succeeded", "succeeded", "failed"]
    assert (found.status.run, found.status.outcome) == (failed, "failed")


async def test_a_full_run_clears_a_failure_although_its_handler_does_not_run_again(office):
    await diamond(office)
    await add(office, "alert", "left", on="failure")
    await execute(office, "start", "left")
    await execute(office, "start")
    await office.run("start", at="2026-03-03T00:00:00Z")
    assert (await workflow(office)).status.outcome == "succeeded"


async def test_each_first_step_counts_toward_the_status(office, visitor):
    await add(office, "start")
    await add(office, "frequent")
    await add(office, "load", "start", "frequent")
    failed = await execute(office, "start", "start")
    later = [await execute(office, "frequent") for _ in range(31)]
    found = await workflow(office)
    assert found.status.run == failed
    assert [it.run for it in found.runs] == later[:0:-1]
    await visitor.sign_in()
    assert re.findall(r"Run from (\w+)", await page(visitor, "/workflows/load")) == [
        "frequent",
        "start",
    ]


@ALL_LEVELS
async def test_a_step_shows_a_failure_on_one_node(office, visitor):
    job = await add(office, "start", target={"every_node": True})
    await execute(office, "start", "n2")
    (run,) = (await workflow(office)).runs
    assert office.ledger.get(run.steps[job.id].run).target == "n2"
    await visitor.sign_in()
    assert "<p>failed on 1 of 2 nodes</p>" in await page(visitor, "/workflows/start")


@ALL_LEVELS
async def test_a_success_on_another_node_does_not_hide_a_failure(office):
    await add(office, "start", target={"every_node": True})
    await add(office, "report", "start")
    await execute(office, "start", "n2")
    await execute(office, "start", node="n1")
    assert (await workflow(office)).status.outcome == "failed"
    await execute(office, "start", node="n2")
    assert (await workflow(office)).status.outcome == "succeeded"


async def test_the_list_neither_follows_each_run_nor_evicts_cached_histories(
    office, visitor, monkeypatch
):
    await diamond(office)
    await execute(office, "start")
    await visitor.sign_in()
    monkeypatch.delattr(type(office.ledger), "newest")
    assert 'data-live-jobs=""' in await page(visitor, "/workflows")


async def test_steps_are_added_from_the_graph(office, visitor):
    await visitor.sign_in()
    assert "No workflows yet" in await page(visitor, "/workflows")
    await diamond(office)
    await add(office, "a&b <c>", "start")
    await add(office, "alert", "join", on="failure")
    await add(office, "ticket", "alert")
    assert 'value="strat"' in await page(visitor, "/workflows/new?job=strat", 422)
    text = await page(visitor, (await visitor.get("/workflows/new?job=start")).headers["Location"])
    assert "/jobs/new?after=left&next=%2Fworkflows%2Fstart" in text
    assert "/jobs/new?after=a%26b+%3Cc%3E&after=join&after_mode=all&next=" in text
    await visitor.sign_in("viewer")
    assert not re.search("Add a step|Run workflow", await page(visitor, "/workflows/start"))


@ALL_LEVELS
async def test_a_workflow_is_run_and_retried_from_its_page(office, visitor):
    await diamond(office)
    await visitor.sign_in()
    path = (await visitor.post("/workflows/start/run")).headers["Location"]
    assert "waiting for left, right" in await page(visitor, path)
    await drain(office, "left")
    (retry,) = re.findall(r'action="(/runs/\w+/continue)"', await page(visitor, path))
    assert (await visitor.post(retry, next=path)).headers["Location"] == path
    await drain(office)
    assert "waited 5 s for left" in await page(visitor, path)
    assert "4 of 4 steps succeeded" in await page(visitor, "/workflows?tag=eu&tag=data")


async def test_the_timeline_shows_the_wait_of_a_join(office):
    await diamond(office)
    flow = await office.services.flows.get(ADMIN, await execute(office, "start"))
    timeline = await timeline_of(flow.parts, office.clock.now())
    join = flow.parts[-1].runs[0].id
    assert (timeline.seconds, timeline.waits[join].job) == (20, "right")
    assert [*timeline.bars(join)] == [(50, 25, "waiting"), (75, 25, "succeeded")]


def test_the_timeline_shortens_the_night_before_a_retry():
    timeline = Timeline({"a": [Span(0, 60, "failed"), Span(30_000, 30_060, "succeeded")]}, {})
    assert [*timeline.bars("a")] == [(0, 47.6, "failed"), (52.4, 47.6, "succeeded")]
    assert timeline.cuts == [50]


@ALL_LEVELS
async def test_hidden_jobs_affect_only_the_status(office, visitor):
    first = await add(office, "payroll-start")
    await add(office, "ours", "payroll-start", tags=["team"])
    await add(office, "ours-too", "ours", tags=["team"])
    last = await add(office, "payroll-end", "ours-too")
    hidden = await execute(office, "payroll-start", "payroll-end")
    await office.add_user("tim", grants=(Grant(role="operator", tags=("team",)),))
    await visitor.post("/login", name="tim", password=PASSWORD)
    (listed,) = (await (await visitor.get("/api/v1/workflows")).json())["items"]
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
        text = await visitor.text(path)
        assert not re.search(f"payroll|{first.id}|{last.id}|{hidden}|4 steps", text), path
    await visitor.text(f"/workflows/ours?run={hidden}", 404)
    assert "No workflow matches" in await visitor.text("/workflows?q=payroll")


async def test_the_run_of_a_deleted_job_keeps_its_page(office, visitor):
    await add(office, "start")
    run = await execute(office, "start")
    await office.services.jobs.delete(ADMIN, "start")
    await visitor.sign_in()
    assert "1 of 1 step succeeded" in await page(visitor, f"/flows/{run}")


@pytest.mark.heavy
async def test_a_large_workflow_states_its_limits_and_stays_small(office, visitor):
    await add(office, "start")
    for number in range(104):
        last = await add(office, f"export-customer-accounts-{number:02}", "start")
    for _ in range(8):
        await execute(office, "start", "start")
    await execute(office, "start", last.name)
    await visitor.sign_in()
    text = await (await visitor.get("/workflows/start")).text()
    assert "nearest 100 of 105 steps" in text
    assert "Showing 15 of 105 rows" in text
    assert "Showing 15 of 105 steps" in text
    assert f'<th scope="row">{last.name}</th>' in text
    assert f"Retry from here: {last.name}" in text
    assert len(text.encode()) < 150_000


async def test_the_job_page_names_its_neighbors_and_what_prevents_deletion(office, visitor):
    await diamond(office)
    await visitor.sign_in()
    text = await page(visitor, "/jobs/left")
    card = re.search(r'<h2 id="workflow">.*?</section>', text)[0]
    assert re.findall('href="(.*?)"', card) == ["/workflows/left", "/jobs/start", "/jobs/join"]
    assert 'href="/jobs/join">join<' in re.search(r'<dialog id="delete".*?</dialog>', text)[0]
    assert "/jobs/left/delete" not in text
    assert "Job join depends on" in await (await visitor.post("/jobs/left/delete")).text()
    assert "/jobs/join/delete" in await page(visitor, "/jobs/join")


async def test_an_upstream_job_named_like_a_page_has_no_dead_link(office, visitor):
    job = await add(office, "new")
    await add(office, "report", "new")
    await visitor.sign_in()
    links = re.findall('href="([^"]+)">new<', await page(visitor, "/jobs/report"))
    assert links == ["/jobs?q=new", f"/jobs/{job.id}"]


async def test_a_late_retry_on_one_node_runs_once_and_adds_no_duration(office, visitor):
    job = await add(office, "start", target={"every_node": True})
    await execute(office, "start", "n2")
    retry = f"/runs/{(await workflow(office)).status.steps[job.id].run}/continue"
    office.clock.step(20)
    await visitor.sign_in()
    await visitor.post(retry)
    await drain(office)
    assert (await workflow(office)).status.steps[job.id].duration_ms == 5000
    path = (await visitor.post(retry)).headers["Location"]
    assert "has already finished: succeeded" in await page(visitor, path)


async def test_a_workflow_can_continue_after_its_lost_step_is_closed(office, visitor):
    await add(office, "start")
    await add(office, "load", "start")
    await add(office, "report", "load")
    run = await office.run("start")
    await office.launch(run.id)
    await office.lose(run.id)
    await visitor.sign_in()
    await visitor.post(f"/runs/{run.id}/resolve", state="succeeded")
    (retry,) = re.findall(r'action="(/runs/\w+/continue)"', await page(visitor, "/workflows/start"))
    await visitor.post(retry)
    await drain(office)
    assert (await workflow(office)).status.summary == "3 of 3 steps succeeded"


async def test_a_step_skipped_for_a_lost_run_needs_attention_after_that_run_succeeds(
    office, visitor
):
    async def failing():
        found = await office.services.failures.current(ADMIN, ())
        return [(it.job.name, it.run.state) for it in found]

    await add(office, "start")
    await add(office, "load", "start")
    await add(office, "report", "load")
    run = await office.run("start")
    await office.launch(run.id)
    await office.lose(run.id)
    assert await failing() == [("start", "lost")]
    await visitor.sign_in()
    await visitor.post(f"/runs/{run.id}/resolve", state="succeeded")
    assert await failing() == [("load", "skipped")]
    overview = await page(visitor, "/")
    assert "1 job needs attention" in overview
    (retry,) = re.findall(r'action="(/runs/\w+/continue)"', overview)
    await visitor.post(retry)
    await drain(office)
    assert await failing() == []
    assert (await workflow(office)).status.summary == "3 of 3 steps succeeded"


async def test_start_with_nothing_to_do_does_not_hide_a_failed_step(office):
    await add(office, "start", exit_codes={"nothing": [1]})
    await add(office, "load", "start")
    await add(office, "join", "load", after_mode="all")
    await execute(office, "start", failing="start")
    steps = [*(await workflow(office)).status.steps.values()]
    assert [it.state for it in steps] == ["nothing_to_do", "not_needed", "not_needed"]
    for step in ("load", "join"):
        await execute(office, "start", failing=step)
        await execute(office, "start", failing="start")
        assert (await workflow(office)).status.outcome == "failed"
