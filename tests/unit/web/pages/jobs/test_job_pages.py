import html
import re
from datetime import timedelta
from io import BytesIO

import pytest
from aiohttp import FormData

from croncord.domain.jobs.imported_lines import digest_of
from croncord.domain.model import script_sha256
from croncord.operations.jobs import JobsQuery
from tests.support.backend.services import ADMIN
from tests.support.web.page_client import check_html, refused

pytestmark = pytest.mark.heavy


@pytest.mark.parametrize("path", ["/", "/jobs"])
async def test_no_single_click_in_a_list_starts_a_job(page_client, path):
    await page_client.backend.job()
    await page_client.backend.ran(state="failed")
    await page_client.sign_in("operator")
    page = await page_client.text(path)
    behind_no_question = re.sub(r"<dialog.*?</dialog>", "", page, flags=re.DOTALL)
    starting = re.findall(r'action="([^"]*run)"', behind_no_question)
    assert set(starting) <= {"/jobs/bulk/run"}, "which asks"
    assert "Run now…" in page or "Rerun backup?" in page


async def test_saving_a_schedule_describes_it_with_its_notes(page_client):
    await page_client.sign_in("operator")
    await page_client.post("/jobs/new", name="a", schedule="0 15 10 ? * 6L", script="echo")
    said = (
        "Schedule: At 10:15 on the last Saturday of the month (UTC). Weekday 6 is Saturday. Quartz"
    )
    assert said in await page_client.text("/jobs/a")


async def test_a_job_is_created_started_paused_resumed_killed_and_deleted_without_scripts(
    page_client,
):
    await page_client.sign_in("operator")
    answer = await page_client.post(
        "/jobs/new", name="a b", schedule="*/5 * * * *", script="echo\r\n"
    )
    assert (answer.status, answer.headers["Location"]) == (303, "/jobs/a%20b")
    page = await page_client.text("/jobs/a%20b")
    assert "Saved as version 1." in page
    by_id = await page_client.get(f"/jobs/{page_client.backend.replica.state.job_named('a b').id}")
    assert (by_id.status, 'status="500"' in await page_client.text("/metrics")) == (303, False)
    assert "Every 5 minutes" in page
    assert "Saved as version 1." not in await page_client.text("/jobs/a%20b")

    answer = await page_client.post("/jobs/a%20b/run")
    run = answer.headers["Location"]
    await page_client.backend.launch(run.removeprefix("/runs/"))
    assert "Running" in await page_client.text(run)
    assert (await page_client.post(f"{run}/kill")).headers["Location"] == run
    page = await page_client.text(run)
    assert "Kill requested" in page
    assert "waiting for the node to confirm" in page
    await page_client.backend.finish(run.removeprefix("/runs/"), "killed", signal=15)
    page = await page_client.text(run)
    assert "no processes remain" in page
    assert "terminated by SIGTERM" in page

    assert (await page_client.post("/jobs/a%20b/pause", next="/jobs?q=a")).headers[
        "Location"
    ] == "/jobs?q=a"
    assert "Job a b paused." in await page_client.text("/jobs?q=a")
    await page_client.post("/jobs/a%20b/resume")
    assert (await page_client.post("/jobs/a%20b/delete")).headers["Location"] == "/jobs"
    assert "No jobs yet" in await page_client.text("/jobs")
    assert "a b" in await page_client.text(run)


async def test_wrong_fields_are_named_together_and_everything_typed_is_kept(page_client):
    await page_client.backend.job("taken")
    await page_client.sign_in()
    typed = {
        "name": "taken",
        "schedule": "0 25 * * *",
        "timezone": "Mars/Olympus",
        "timeout_seconds": "soon",
        "environment": "A=<b>\nB",
        "script": "#!/bin/sh\necho '<kept>'",
        "description": "stays",
        "overlap": "queue_all",
        "target.nodes": "n2",
        "paused": "true",
    }
    answer = await page_client.post("/jobs/new", typed)
    assert answer.status == 422
    page = await answer.text()
    check_html(page)
    for name in ("name", "schedule", "timezone", "timeout-seconds", "environment"):
        assert f'id="f-{name}-error"' in page, name
        assert f'href="#f-{name}"' in page, name
    for text in ("0 25 * * *", "Mars/Olympus", 'value="soon"', "&lt;kept&gt;", "A=&lt;b&gt;\nB"):
        assert text in page, text
    assert '<option value="queue_all" selected>' in page
    assert re.search(r'name="target.nodes" value="n2" checked', page)
    assert re.search(r'name="paused" value="true" checked', page)
    assert "hour: 25 is not between 0 and 23" in page


async def test_an_uploaded_file_wins_over_the_text_box(page_client):
    await page_client.sign_in()
    form = FormData()
    body = b"#!/usr/bin/env python3\r\nprint('file')\r\n"
    for name, value in {
        "csrf_token": page_client.csrf,
        "name": "up",
        "schedule": "@manual",
    }.items():
        form.add_field(name, value)
    form.add_field("script", "echo text\r\n")
    form.add_field("script_file", body, filename="job.py", content_type="text/x-python")
    answer = await page_client.client.post("/jobs/new", data=form, allow_redirects=False)
    assert answer.status == 303, await answer.text()
    job = await page_client.backend.services.jobs.get(ADMIN, "up")
    assert job.script == "#!/usr/bin/env python3\nprint('file')\n"
    page = await page_client.text("/jobs/up")
    assert "In job.py, the line endings are converted to LF." in page


async def test_a_file_that_is_not_text_is_refused_and_the_form_kept(page_client):
    await page_client.sign_in()
    form = FormData()
    fields = {"csrf_token": page_client.csrf, "name": "up", "schedule": "@manual", "script": "true"}
    for name, value in fields.items():
        form.add_field(name, value)
    form.add_field("script_file", b"ok\n\xff\n", filename="job.sh")
    answer = await page_client.client.post("/jobs/new", data=form, allow_redirects=False)
    page = await answer.text()
    assert answer.status == 422
    assert "job.sh: line 2 is not valid UTF-8" in page
    assert 'value="up"' in page


@pytest.mark.parametrize("mebibytes", [1, 2, 5])
async def test_a_file_that_is_too_large_is_reported_at_its_field_and_the_form_kept(
    page_client, mebibytes
):
    await page_client.sign_in()
    form = FormData({"csrf_token": page_client.csrf, "name": "up", "script": "#" * 2**20})
    form.add_field("script_file", BytesIO(b"#" * (mebibytes * 2**20 + 1)), filename="job.log")
    form.add_field("owner", "ops")
    page = await refused(await page_client.client.post("/jobs/new", data=form))
    assert '<a href="#f-script-file">' in page
    assert "job.log is larger than 1 MiB" in page
    assert 'value="ops"' in page
    assert "#" * 2**20 in page


async def test_editing_keeps_what_the_form_shows_and_bumps_the_version(page_client):
    await page_client.backend.job(
        "backup", environment={"A": "1"}, tags=["prod"], retries={"count": 3}
    )
    await page_client.sign_in()
    page = await page_client.text("/jobs/backup/edit")
    fields = dict(re.findall(r'<input[^>]* name="([^"]+)" value="([^"]*)"', page))
    assert fields["retries.count"] == "3"
    assert fields["tags"] == "prod"
    fields |= {"schedule": "@daily", "script": "true\n", "environment": "A=1", "name": "renamed"}
    unchecked = "target.every_node", "retries.other_node", "container.use_entrypoint", "paused"
    for name in ("target.nodes", "heartbeat", "autonomous", *unchecked):
        fields.pop(name, None)
    answer = await page_client.post("/jobs/backup/edit", fields)
    assert (answer.status, answer.headers["Location"]) == (303, "/jobs/renamed")
    job = await page_client.backend.services.jobs.get(ADMIN, "renamed")
    assert (job.version, job.retries.count, job.tags) == (2, 3, ["prod"])
    assert job.environment == {"A": "1"}


async def test_a_job_named_like_a_page_of_ours_is_reachable(page_client):
    made = await page_client.backend.job("new")
    await page_client.sign_in()
    assert f'href="/jobs/{made.id}"' in await page_client.text("/jobs")
    assert "Edit" in await page_client.text(f"/jobs/{made.id}")
    assert f"/jobs/{made.id}/edit" in await page_client.text(f"/jobs/{made.id}")


async def test_an_id_redirects_to_the_url_with_the_name(page_client):
    made = await page_client.backend.job("a ü")
    await page_client.sign_in()
    answer = await page_client.get(f"/jobs/{made.id}")
    assert answer.headers["Location"] == "/jobs/a%20%C3%BC"
    assert "a ü" in await page_client.text("/jobs/a%20%C3%BC")


@pytest.mark.usefixtures("fixed_date")
async def test_the_preview_shows_times_words_and_errors(page_client):
    await page_client.sign_in()
    page = await page_client.text("/jobs/preview?schedule=30+2+*+*+*&timezone=Europe/Berlin")
    assert "At 02:30 every day (Europe/Berlin)." in page
    assert page.count("<time") == 3
    assert "CET" in page
    page = await page_client.text("/jobs/preview?schedule=0+25+*+*+*&timezone=UTC")
    assert "hour: 25 is not between 0 and 23" in page
    page = await page_client.text("/jobs/preview?schedule=@daily%0A0+99+*+*+*&timezone=UTC")
    assert "At 00:00 every day (UTC)." in page
    assert 'data-problem="schedule"' in page
    assert "Enter a valid schedule" in await page_client.text("/jobs/preview")


async def test_the_preview_and_the_next_run_use_calendars(page_client):
    backend = page_client.backend
    days = [(backend.clock.now() + timedelta(days=n)).date().isoformat() for n in range(4)]
    await backend.put_calendar("freeze", {"dates": [f"{days[0]}/{days[2]}"]})
    job = await backend.job("nightly", schedule="59 23 * * *", calendars=["freeze"])
    assert job.next_run == f"{days[3]}T23:59:00.000Z"
    await backend.job("sooner", schedule="0 0 * * *")
    await page_client.sign_in()
    overview = await page_client.text("/")
    assert overview.index(">sooner<") < overview.index(">nightly<")
    preview = await page_client.text("/jobs/preview?schedule=59+23+*+*+*&calendars=freeze")
    assert preview.count("skipped: freeze") == 3


async def test_a_check_saves_nothing(page_client):
    await page_client.sign_in()
    answer = await page_client.post(
        "/jobs/check", name="x", schedule="@daily", script="true", timezone="UTC"
    )
    assert "The job is valid." in await answer.text()
    answer = await page_client.post("/jobs/check", name="", schedule="nope", script="true")
    page = await answer.text()
    assert 'id="f-name-error"' in page
    assert 'id="f-schedule-error"' in page
    assert (await page_client.backend.services.jobs.list(ADMIN, JobsQuery())).total == 0


async def test_a_script_is_tried_from_the_form_and_nothing_typed_is_lost(page_client):
    backend = page_client.backend
    await page_client.sign_in()
    await backend.job("sweep", environment={"DAYS": "7"})
    typed = {"name": "sweep", "schedule": "0 25", "script": "echo '<new>'", "owner": "ops"}
    page = await (await page_client.post("/jobs/try?job=sweep", typed)).text()
    check_html(page)
    assert "The test run has started. The job is not saved yet." in page
    assert "echo &#39;&lt;new&gt;&#39;" in page
    assert 'value="ops"' in page
    (run,) = backend.replica.state.open_runs.values()
    assert f'href="/runs/{run.id}" target="_blank"' in page
    tried = backend.replica.state.job_version(run.job_id, 1).spec
    assert (tried.script, tried.environment) == ("echo '<new>'", {"DAYS": "7"})
    assert (await backend.services.jobs.get(ADMIN, "sweep")).version == 1
    await backend.launch(run.id)
    assert "test run" in await page_client.text("/runs")
    await backend.finish(run.id)
    assert "as a test run" in await page_client.text(f"/runs/{run.id}")

    page = await refused(await page_client.post("/jobs/try", script="", timeout_seconds="soon"))
    assert "Test run not started" in page
    assert 'id="f-timeout-seconds-error"' in page


async def test_sixty_jobs_a_page_and_the_way_there_and_back(page_client):
    for number in range(125):
        await page_client.backend.job(f"job-{number:03d}")
    await page_client.sign_in()
    page = await page_client.text("/jobs")
    assert "1–60 of 125 jobs" in page
    following = re.search(r'rel="next" href="([^"]+)"', page)[1].replace("&amp;", "&")
    page = await page_client.text(following)
    assert "61–120 of 125 jobs" in page
    last = re.search(r'rel="next" href="([^"]+)"', page)[1].replace("&amp;", "&")
    page = await page_client.text(last)
    assert "121–125 of 125 jobs" in page
    assert 'rel="next"' not in page
    before = re.search(r'rel="prev" href="([^"]+)"', page)[1].replace("&amp;", "&")
    page = await page_client.text(before)
    assert "61–120 of 125 jobs" in page
    first = re.search(r'rel="prev" href="([^"]+)"', page)[1].replace("&amp;", "&")
    assert "1–60 of 125 jobs" in await page_client.text(first)


async def test_a_filter_that_finds_nothing_shows_which_term_excludes_jobs(page_client):
    await page_client.backend.job("backup", tags=["prod"])
    await page_client.sign_in()
    page = await page_client.text("/jobs?q=backup+tag:dev")
    assert "No jobs match" in page
    assert 'href="/jobs?q=backup">without tag:dev: 1 job<' in page
    assert "without backup" not in page
    assert "is not one of" in await page_client.text("/jobs?state=odd")
    assert "is not one of" in await page_client.text("/runs?state=odd")
    assert "is not a time" in await page_client.text("/runs?since=soon")


async def test_the_preview_advises_to_spread_what_begins_together_with_many_others(page_client):
    for number in range(30):
        await page_client.backend.job(f"job-{number}", schedule="0 0 * * *")
    await page_client.sign_in()
    page = await page_client.text("/jobs/preview?schedule=0+0+*+*+*&timezone=UTC")
    assert "30 other runs are already scheduled for that minute." in page
    assert "To spread the load, use <code>H 0 * * *</code>" in page
    for schedule in ("7+0+*+*+*", "@daily"):
        page = await page_client.text(f"/jobs/preview?schedule={schedule}&timezone=UTC")
        assert "already scheduled" not in page, schedule


async def test_a_job_is_copied_saved_and_run_with_one_button(page_client):
    await page_client.backend.job("backup", schedule="17 4 * * *", tags=["prod"])
    await page_client.sign_in("operator")
    copy = re.search(r'href="(/jobs/new[^"]+)">Duplicate', await page_client.text("/jobs/backup"))[
        1
    ]
    form = await page_client.text(copy)
    assert 'name="name" value=""' in form
    assert "17 4 * * *</textarea>" in form
    answer = await page_client.post(
        "/jobs/new", name="again", schedule="@daily", script="x", then="run"
    )
    run = await page_client.text(answer.headers["Location"])
    assert "Job again saved. This page shows its first run." in run


async def test_the_preview_warns_if_no_node_matches(page_client):
    await page_client.sign_in("operator")
    path = "/jobs/preview?schedule=@daily&timezone=UTC"
    assert "the job's runs would be missed" in await page_client.text(
        f"{path}&target.labels=gpu%3Dyes"
    )


async def test_the_form_of_a_job_declares_what_it_asks_for(page_client):
    await page_client.sign_in("operator")
    typed = {"name": "restore", "script": "true", "schedule": "0 4 * * *"}
    row = {"parameters.0.name": "CUSTOMER", "parameters.0.required": "true"}
    answer = await page_client.post("/jobs/new", **typed, **row)
    page = await answer.text()
    check_html(page)
    assert answer.status == 422
    assert "the job could never start on its schedule" in page
    assert 'value="CUSTOMER"' in page
    answer = await page_client.post(
        "/jobs/new", **typed | {"schedule": "@manual"}, **row, then="run"
    )
    assert answer.headers["Location"] == "/jobs/restore/run"

    row |= {"parameters.0.title": "Who", "parameters.1.name": "DAY", "parameters.1.kind": "date"}
    answer = await page_client.post(
        "/jobs/restore/edit/review", **typed | {"schedule": "@manual"}, **row
    )
    page = await answer.text()
    check_html(page)
    assert "name=CUSTOMER, title=Who, kind=text, required=yes" in page
    assert "name=DAY, kind=date" in page


async def test_a_job_after_another_without_newer_fields_has_its_page(page_client):
    await page_client.sign_in("viewer")
    await page_client.backend.job("load", after=[{"job": "extract"}])
    assert "Depends on" in await page_client.text("/jobs/load")


async def test_the_approval_card_shows_every_value_in_full_and_quoted(page_client):
    await page_client.backend.job("pay", approver="operator")
    values = {"NOTE": f'rent"\nAMOUNT="10{" " * 600}\u202e', "AMOUNT": "99999"}
    run = await page_client.backend.run("pay", environment=values)
    await page_client.sign_in("operator")
    card = (await page_client.text(f"/runs/{run.id}")).split('aria-label="Status"')[1]
    card = html.unescape(card.partition("</section>")[0])
    assert f'>NOTE="rent\\"\\nAMOUNT=\\"10{" " * 600}\\u202e"<' in card
    assert '>AMOUNT="99999"<' in card


async def test_a_second_user_approves_a_run_on_its_page(page_client):
    await page_client.backend.job("load", approver="operator")
    runs = [(await page_client.backend.run("load")).id for _ in range(2)]
    await page_client.sign_in("operator")
    assert (await page_client.text("/")).count("needs your approval") == 2
    page = await page_client.text(f"/runs/{runs[0]}")
    check_html(page)
    assert "A rejected run never starts." in page
    await page_client.post(f"/runs/{runs[0]}/approve")
    await page_client.post(f"/runs/{runs[1]}/refuse", note="not today")
    assert "approval" not in await page_client.text("/")
    assert "Not today" in await page_client.text(f"/runs/{runs[1]}")
    own = await page_client.post("/jobs/load/run")
    page = await page_client.text(own.headers["Location"])
    assert "Another operator with access to this job must approve the run." in page


async def test_a_group_is_killed_and_continued_from_a_run_page(page_client):
    backend = page_client.backend
    await backend.job(for_each={"items": ["eu", "us"]})
    run = f"/runs/{(await backend.run()).id}"
    await page_client.sign_in("operator")
    assert "Kill group" in await page_client.text(run)
    await page_client.post(f"{run}/kill", group="true")
    assert not backend.replica.state.open_runs
    assert "Rerun group" in await page_client.text(run)
    await page_client.post(f"{run}/continue")
    assert len(backend.replica.state.open_runs) == 2


async def test_a_rejected_dialog_shows_its_error_once_and_leads_back(page_client):
    await page_client.backend.job("backup")
    run = f"/runs/{await page_client.backend.ran('backup')}"
    await page_client.sign_in()
    answer = await page_client.client.post(
        f"{run}/refuse",
        data={"csrf_token": page_client.csrf},
        headers={"Referer": str(page_client.client.make_url(run))},
    )
    page = await answer.text()
    assert (answer.status, page.count("does not require approval")) == (409, 1)
    assert f'href="{run}">Go back' in page


async def test_the_page_of_an_earlier_import_shows_the_line_and_not_its_rewriting(page_client):
    script = "#!/bin/sh\nflock -E 199 -n lock report\n"
    origin = {
        "crontab": "/etc/crontab on n1",
        "line": "@daily root flock -n lock report",
        "imported": {"script": digest_of(script_sha256(script))},
    }
    await page_client.backend.job("report", script=script, origin=origin)
    await page_client.sign_in()
    page = await page_client.text("/jobs/report?tab=settings")
    assert ("#!/bin/sh\nflock -n lock report\n" in page, "-E 199" in page) == (True, False)
