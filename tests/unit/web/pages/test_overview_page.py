import re
from datetime import UTC, datetime, timedelta

import pytest

from croncord.features.notifications.operations import ChannelDefinition
from croncord.state.notifications.timed_alerts import RaiseAlarms, UnusualRun
from croncord.text.error_line import last_line
from croncord.web.pages.overview import hour_marks
from tests.support.backend.services import ADMIN, Backend, fast_directory
from tests.support.manual_clock import ManualClock
from tests.support.web.page_client import check_html, open_pages
from tests.support.web.problem_list import heading, rows, text_of

NOON = datetime(2026, 12, 17, 12, tzinfo=UTC)


def card(page, title):
    """Return the text of one card."""
    html = re.search(rf">{title}</h2>.*?</section>", page, re.DOTALL)[0]
    return " ".join(re.sub(r"<[^>]+>", " ", html).split())


async def test_a_job_that_failed_needs_attention_until_it_succeeds(page_client):
    await page_client.backend.job("crm")
    await page_client.backend.ran("crm", b"disk full on /data\n", state="failed")
    await page_client.sign_in()
    page = await page_client.text("/")
    check_html(page)
    assert heading(page) == "1 problem"
    assert re.fullmatch("crm failed · since .* Exit code 1 Rerun Acknowledge", *rows(page))
    assert "Recovered" not in page
    await page_client.backend.ran("crm")
    page = await page_client.text("/")
    assert (heading(page), rows(page)) == ("No problems", [])
    assert "Recovered: crm (1 failed)" in card(page, "Last 24 hours")


async def test_what_runs_longer_than_usual_is_marked():
    with fast_directory() as path:
        backend = await Backend.open(path, clock=ManualClock(NOON))
        await backend.job("etl")
        for _ in range(3):
            await backend.ran("etl")
        run = await backend.run("etl")
        await backend.launch(run.id)
        async with open_pages(backend) as page_client:
            await page_client.sign_in()
            assert "Slow" not in card(await page_client.text("/"), "Running")
            await backend.clock.advance(90)
            words = "went on for over 90 s; 10 of the last 12 took 1 s"
            found = UnusualRun(run_id=run.id, text=words)
            at, term = backend.clock.now(), backend.replica.state.term
            await backend.do(RaiseAlarms(at=at, by="node:n1", term=term, unusual=(found,)))
            shown = card(await page_client.text("/"), "Running")
            assert f"etl 1 min 30 s on n1 Slow: {words}" in shown
            assert f"unusual: {words}" in await page_client.text("/runs")
            assert "longer than the usual 0 ms" in await page_client.text(f"/runs/{run.id}")
        await backend.close()


@pytest.mark.usefixtures("fixed_date")
async def test_jobs_that_start_all_the_time_share_a_line(page_client):
    for number in range(5):
        await page_client.backend.job(f"check-{number}", schedule="*/5 * * * *")
    await page_client.backend.job("distant", schedule="@at 2099-01-01T03:00:00Z")
    await page_client.sign_in()
    coming = card(await page_client.text("/"), "Next")
    assert "check-0 and 4 more · Every 5 minutes" in coming
    assert coming.index("check-0") < coming.index("distant")


async def test_upcoming_runs_name_each_time_zone(page_client):
    await page_client.backend.job("utc", schedule="30 2 * * *")
    await page_client.backend.job("local", schedule="30 2 * * *", timezone="Europe/Berlin")
    await page_client.sign_in()
    answer = await page_client.get("/", cookies={"croncord_zone": "Europe%2FBerlin"})
    coming = card(await answer.text(), "Next")
    assert "utc At 02:30 every day (UTC)" in coming
    assert "every day (Europe/Berlin)" in coming


async def test_the_first_steps_are_checked_off_automatically_and_lead_to_a_first_run(page_client):
    await page_client.sign_in()
    page = await page_client.text("/")
    check_html(page)
    form = re.search(r'<form method="post" action="/jobs/new">(.*?)</form>', page, re.DOTALL)[1]
    fields = dict(re.findall(r'name="(name|schedule|then)" value="([^"]*)"', form))
    answer = await page_client.post("/jobs/new", fields, script="echo hello\n")
    run = answer.headers["Location"].removeprefix("/runs/")
    await page_client.backend.launch(run)
    await page_client.backend.finish(run)
    page = await page_client.text("/")
    assert "Try an example" not in page
    assert "Getting started" in page
    channel = {"kind": "email", "to": ["ops@example.com"]}
    await page_client.backend.notification_service.put_channel(
        ADMIN, ChannelDefinition(channel="ops", body=channel)
    )
    assert "No channel receives job failures." in await page_client.text("/")
    channel |= {"make_default": True}
    await page_client.backend.notification_service.put_channel(
        ADMIN, ChannelDefinition(channel="ops", body=channel)
    )
    assert "Getting started" not in await page_client.text("/")


async def test_a_new_installation_says_what_to_do_first(page_client):
    await page_client.sign_in()
    page = await page_client.text("/")
    assert heading(page) == "No jobs yet"
    assert card(page, "Getting started").startswith(">Getting started Schedule a script")
    shown = text_of(page.partition("<main")[2].partition("</main>")[0])
    assert not re.search("leader|tolera|Running|Last 24 hours", shown)


def test_the_axis_has_every_third_hour_of_the_viewers_clock():
    steps = [f"{NOON + timedelta(minutes=30 * n):%Y-%m-%dT%H:%M:%SZ}" for n in range(48)]
    words = [word for _, word in hour_marks(steps, "Europe/Berlin")]
    assert words == ["15:00", "18:00", "21:00", "Fri", "03:00", "06:00", "09:00", "12:00"]
    assert hour_marks(steps, "Asia/Kolkata")[0] == (2.08, "18:00")


def test_the_last_line_leaves_out_the_path_that_a_shell_calls_the_script_by():
    told = "/var/lib/croncord/runs/06h8.1/script: line 7: pg_dump: command not found\n"
    assert last_line(f"one\n{told}\n") == "line 7: pg_dump: command not found"
    assert last_line("/data/script: gone") == "/data/script: gone"
    assert last_line("") == ""


@pytest.mark.parametrize(
    ("reach", "may"),
    [
        ({"role": "operator", "scopes": ["run"]}, True),
        ({"role": "operator", "scopes": ["edit"]}, False),
        ({"grants": [{"role": "operator", "tags": ["team-a"]}]}, True),
        ({"role": "viewer"}, False),
    ],
)
async def test_a_user_who_may_start_a_failed_job_is_offered_a_rerun(backend, reach, may):
    await backend.job(tags=["team-a"])
    await backend.ran(state="failed")
    made = await backend.services.users.create_token(ADMIN, {"name": "t", **reach})
    async with open_pages(backend) as page_client:
        answer = await page_client.get("/", headers={"Authorization": f"Bearer {made.token}"})
        page = await answer.text()
        (row,) = rows(page)
        assert ("Rerun" in row) == ("Acknowledge" in row) == may


async def test_failures_come_before_the_checklist_and_the_totals(page_client):
    await page_client.backend.job()
    await page_client.backend.ran(state="failed")
    await page_client.sign_in()
    page = await page_client.text("/")
    assert page.index("backup failed") < page.index("Getting started") < page.index("Last 24 hours")


async def end_next_member(backend, state):
    run = min(backend.replica.state.open_runs.values(), key=lambda it: it.shard_index)
    await backend.launch(run.id)
    await backend.finish(run.id, state)
    return run.id


async def test_a_failure_in_an_active_or_tolerated_group_is_not_called_recovered(page_client):
    await page_client.backend.job(
        "crm", for_each={"items": ["a", "b"]}, rollout={"max_failures": 1}
    )
    await page_client.backend.run("crm")
    await page_client.sign_in()
    for state in ("failed", "succeeded"):
        await end_next_member(page_client.backend, state)
        text = text_of(await page_client.text("/"))
        assert "· item a" in text
        assert "rerun in progress" not in text
        assert "recovered" not in text.lower()


async def test_a_stopped_rollout_is_continued_as_a_whole(page_client):
    await page_client.backend.job("crm", for_each={"items": ["a", "b"]}, rollout={"first": 1})
    await page_client.backend.run("crm")
    canary = await end_next_member(page_client.backend, "failed")
    await page_client.sign_in()
    page = await page_client.text("/")
    assert re.match("crm failed in 1 run, and 1 more not done · .* Exit code 1 Rerun", *rows(page))
    assert "A workflow or run group continues from there" in page
    assert f'href="/runs/{canary}">Show run<' in page
