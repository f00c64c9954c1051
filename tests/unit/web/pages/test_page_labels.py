"""Labels that the web UI derives itself: job states, upstream jobs, and what it collapses."""

import re

import pytest

from tests.support.web.page_client import on_one_line

pytestmark = pytest.mark.heavy


def badges(html):
    found = re.findall(r'<span class="badge [^>]*>.*?</svg>(.*?)</span>', on_one_line(html))
    return [word.strip() for word in found]


@pytest.mark.parametrize("path", ["/jobs/backup", "/find?q=backup"])
async def test_a_job_that_never_ran_is_not_shown_as_queued(page_client, path):
    await page_client.backend.job()
    await page_client.sign_in()
    assert badges(await page_client.text(path))[0] == "Not run yet"
    await page_client.backend.run()
    assert badges(await page_client.text(path))[0] == "Queued"


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({}, "No schedule (runs on demand)"),
        ({"after": [{"job": "a"}]}, "After a succeeds"),
        (
            {"after": [{"job": "a", "on": "failure"}, {"job": "b", "on": "always"}]},
            "After a fails or b finishes",
        ),
        (
            {"after": [{"job": name} for name in "abcde"], "after_mode": "all"},
            "After a succeeds and b succeeds and c succeeds and 2 more upstream jobs",
        ),
    ],
)
async def test_a_job_without_a_schedule_names_its_upstream_jobs(page_client, fields, expected):
    for name in "abcde":
        await page_client.backend.job(name, schedule="@daily")
    await page_client.backend.job("load", schedule="@manual", **fields)
    await page_client.sign_in()
    for path in ("/jobs", "/jobs/load"):
        assert f">{expected}<" in await page_client.text(path)


async def test_the_run_page_collapses_scheduler_details(page_client):
    await page_client.backend.job()
    run = await page_client.backend.ran("backup", b"done\n")
    await page_client.sign_in()
    page = on_one_line(await page_client.text(f"/runs/{run}"))
    (details,) = re.findall(r"<details>\s*<summary[^>]*>Scheduler details.*?</details>", page)
    visible = page.replace(details, "")
    for label in (">Created<", ">Assigned<", ">Claimed<", ">Logs stored on<"):
        assert label in details
        assert label not in visible
    for label in (">Scheduled<", ">Started<", ">Finished<"):
        assert label in visible


async def test_the_summary_of_a_running_run_shows_when_it_started(page_client):
    await page_client.backend.job()
    run = await page_client.backend.run()
    await page_client.backend.launch(run.id)
    await page_client.sign_in()
    summary = (await page_client.text(f"/runs/{run.id}")).partition("Scheduler details")[0]
    assert re.findall("<b>(.*?)</b>", summary) == ["Scheduled", "Started", "Running"]


async def test_a_queued_run_is_cancelled_and_a_running_one_is_killed(page_client):
    await page_client.backend.job()
    run = await page_client.backend.run()
    await page_client.sign_in()
    assert "Cancel this run?" in await page_client.text(f"/runs/{run.id}")
    await page_client.backend.launch(run.id)
    assert "Kill this run?" in await page_client.text(f"/runs/{run.id}")


async def test_only_the_cluster_tab_states_the_fault_tolerance(page_client):
    await page_client.sign_in()
    assert not re.search("tolerate|quorum|voter", await page_client.text("/"))
    assert "The cluster has a single voter." in await page_client.text("/cluster")
