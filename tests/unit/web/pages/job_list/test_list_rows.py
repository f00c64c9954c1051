"""What a row of the job list says, and which actions it offers."""

import re

import pytest

from croncord.domain.auth.credentials import Grant
from tests.support.backend.services import PASSWORD
from tests.support.web.job_list import late_job, rows, start


@pytest.fixture(autouse=True)
async def signed_in(page_client):
    await page_client.sign_in()


async def status(page_client, name="backup"):
    row = (await rows(page_client))[name]
    return row.icon, row.last_run


async def test_row_follows_a_job_through_its_states(page_client, backend):
    await backend.job()
    assert await status(page_client) == ("Not run yet", "Not run yet")
    run = await backend.run()
    assert await status(page_client) == ("Queued", "Queued")
    await backend.launch(run.id)
    backend.clock.step(120)
    assert await status(page_client) == ("Running", "Running for 2 min")
    await backend.finish(run.id, "failed")
    backend.clock.step(600)
    assert await status(page_client) == ("Failed", "Failed 10 min ago")
    await backend.ran()
    backend.clock.step(7200)
    assert await status(page_client) == ("Succeeded", "2 h ago")


async def test_late_job_says_by_how_much_until_it_runs(page_client, backend):
    await late_job(backend, "backup")
    backend.clock.step(7200)
    assert await status(page_client) == ("Late", "Late by 2 h")
    backend.clock.step(3600)
    assert await status(page_client) == ("Late", "Late by 3 h")
    await start(backend, "backup")
    assert await status(page_client) == ("Running", "Running for 0 s Late")


async def test_success_does_not_hide_an_open_failure(page_client, backend):
    await backend.job(parameters=[{"name": "SHOP", "default": "a"}])
    run = await backend.run(environment={"SHOP": "b"})
    await backend.launch(run.id)
    await backend.finish(run.id, "failed")
    backend.clock.step(1)
    await backend.ran()
    backend.clock.step(60)
    expected = ("Succeeded after a failure", "1 min ago 1 earlier failure open")
    assert await status(page_client) == expected


async def test_pause_and_mute_show_their_ends_and_notes(page_client, backend):
    await backend.job(schedule="@daily")
    await page_client.post("/jobs/backup/pause-until", duration="9h", note="<b>move</b>")
    await page_client.post("/jobs/backup/mute", duration="1h", note="known")
    expected = ("Paused", "Paused until 18:00 <b>move</b> Muted until 10:00: known")
    assert await status(page_client) == expected
    assert "Resume" in (await rows(page_client))["backup"].actions


@pytest.mark.parametrize(
    ("own", "fields", "expected"),
    [
        ("UTC", {}, "At 02:30 every day (UTC) 30 2 * * *"),
        ("Europe/Berlin", {}, "At 02:30 every day (UTC) 30 2 * * *"),
        ("UTC", {"timezone": "America/New_York"}, "At 02:30 every day (New York) 30 2 * * *"),
        ("Europe/Berlin", {"schedule": "*/5 * * * *"}, "Every 5 minutes */5 * * * *"),
        ("Europe/Berlin", {"schedule": "@manual"}, "No schedule (runs on demand)"),
    ],
)
async def test_schedule_names_a_time_zone_that_matters(page_client, backend, own, fields, expected):
    await backend.job(**{"schedule": "30 2 * * *", **fields})
    page_client.live_in(own)
    assert (await rows(page_client))["backup"].schedule == expected


async def test_each_running_run_has_a_kill_dialog(page_client, backend):
    await backend.job(schedule="@daily", overlap="allow")
    assert (await rows(page_client))["backup"].next_run == "in 15 h"
    first = await start(backend, "backup")
    assert (await rows(page_client))["backup"].next_run == "Kill"
    backend.clock.step(5)
    second = await start(backend, "backup")
    page = await page_client.text("/jobs")
    for pattern in (r'popovertarget="kill-(\w+)" aria-haspopup', r'action="/runs/(\w+)/kill"'):
        assert re.findall(pattern, page) == [second.id, first.id]


async def test_actions_depend_on_the_permissions_for_each_job(page_client, backend):
    for name in ("ours", "theirs"):
        await backend.job(name, tags=[name])
        await start(backend, name)
    everything = ("Kill", ["Run now…", "Pause…", "Edit", "Delete…"])
    assert [it[3:] for it in (await rows(page_client)).values()] == [everything, everything]
    grants = (Grant(role="operator", tags=("ours",)), Grant(role="viewer", tags=("theirs",)))
    await backend.add_user("tim", grants=grants)
    await page_client.post("/login", name="tim", password=PASSWORD)
    assert [it[3:] for it in (await rows(page_client)).values()] == [everything, ("", [])]
