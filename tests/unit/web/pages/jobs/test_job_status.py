"""The status card of a job's page says what is happening, and offers the actions for that state."""

import re

import pytest

from croncord.domain.runs.lifecycle import Reason
from tests.support.backend.services import ADMIN
from tests.support.web.page_client import open_pages
from tests.support.web.status_card import card_of

pytestmark = pytest.mark.heavy

JOB = "/jobs/backup"


@pytest.fixture
async def pages(backend):
    async with open_pages(backend) as pages:
        await pages.sign_in()
        yield pages


async def started(backend, **options):
    run = await backend.run(**options)
    await backend.launch(run.id)
    return run.id


async def failed(backend, **options):
    run = await started(backend, **options)
    await backend.finish(run, "failed", excerpt="connecting\nno route to db")
    return run


async def acknowledge(pages):
    page = await pages.text(JOB)
    fields = dict(re.findall(r'name="(key|occurrence)" value="([^"]*)"', page))
    assert (await pages.post("/problems/acknowledge", fields)).status == 303


async def test_a_job_without_runs_has_one_sentence_and_run_now(pages, backend):
    await backend.job(schedule="@manual")
    card = await card_of(pages, JOB)
    assert (card.text, card.buttons, card.primary) == ("No runs yet.", ["Run now"], ["Run now"])
    assert (await pages.text(JOB)).lower().count("no runs") == 1


async def test_a_healthy_job_has_no_card(pages, backend):
    await backend.job()
    await backend.ran()
    assert await card_of(pages, JOB) == ("Succeeded", "", [], ["Run now"])


async def test_a_failure_has_its_last_lines_and_rerun(pages, backend):
    await backend.job()
    await failed(backend)
    card = await card_of(pages, JOB)
    assert card.text.startswith("Exit code 1, ")
    assert card.text.endswith("connecting no route to db")
    assert card.buttons == ["Rerun", "Acknowledge", "Logs", "Mute"]
    assert (card.pill, card.primary) == ("Failed", ["Rerun"])


async def test_an_acknowledged_failure_keeps_rerun(pages, backend):
    await backend.job()
    run = await failed(backend)
    await acknowledge(pages)
    for path in (JOB, f"/runs/{run}"):
        card = await card_of(pages, path)
        assert "Acknowledged by the-admin" in card.text
        assert card.buttons[:2] == ["Rerun", "Unacknowledge"]


async def test_a_rerun_leads_the_card_until_it_closes_the_failure(pages, backend):
    await backend.job()
    rerun = await backend.services.reruns.rerun(ADMIN, await failed(backend))
    await backend.launch(rerun.id)
    card = await card_of(pages, JOB)
    assert card.text.startswith("Running for")
    assert "It is being rerun." in card.text
    assert "Rerun" not in card.buttons
    await backend.finish(rerun.id)
    assert await card_of(pages, JOB) == ("Succeeded", "", [], ["Run now"])


async def test_an_open_failure_above_a_success_is_explained(pages, backend):
    await backend.job()
    await failed(backend, environment={"SHOP": "east"})
    await backend.finish(await started(backend, environment={"SHOP": "west"}))
    card = await card_of(pages, JOB)
    assert (card.pill, card.primary) == ("Earlier failure", ["Rerun"])
    assert "Later runs succeeded, but did other work." in card.text


async def test_a_running_job_has_kill_and_the_end_of_its_log(pages, backend):
    await backend.job()
    run = await started(backend)
    card = await card_of(pages, JOB)
    assert (card.pill, card.buttons, card.primary) == ("Running", ["Logs", "Kill"], ["Logs"])
    assert f'action="/runs/{run}/kill"' in await pages.text(JOB)
    assert await pages.text(f"/runs/{run}/tail") == "No logs yet."
    await backend.write(run, b"one\ntwo\n::progress 50\n\x1b[31m<three>")
    tail = await pages.get(f"/runs/{run}/tail")
    assert (tail.content_type, await tail.text()) == ("text/plain", "two\n<three>")


async def test_a_queued_run_is_explained_without_its_id(pages, backend):
    await backend.job()
    run = await backend.run()
    card = await card_of(pages, JOB)
    assert card.text.startswith("Queued. The run ")
    assert run.id not in card.text
    assert card.buttons == ["Details", "Cancel run"]


async def test_a_run_that_needs_approval_leads_to_its_review(pages, backend):
    await backend.job(approver="operator")
    run = await backend.run()
    card = await card_of(pages, JOB)
    assert (card.pill, card.primary) == ("Needs approval", ["Review"])
    assert (await card_of(pages, f"/runs/{run.id}")).primary == ["Approve"]


async def test_a_lost_run_names_its_node(pages, backend):
    await backend.job()
    await backend.lose(await started(backend))
    card = await card_of(pages, JOB)
    assert card.text.startswith("Lost: n1 stopped responding, ")
    assert card.primary == ["Rerun"]


async def test_a_kill_is_explained_but_is_no_problem(pages, backend):
    await backend.job()
    run = await started(backend)
    await pages.post(f"/runs/{run}/kill")
    assert (await card_of(pages, JOB)).buttons == ["Logs"]
    await backend.finish(run, "killed", reason=Reason.REQUESTED)
    card = await card_of(pages, JOB)
    assert card.text.startswith("Killed by the-admin, ")
    assert (card.buttons, card.primary) == (["Logs"], ["Run now"])


async def test_a_pause_follows_a_failure(pages, backend):
    await backend.job()
    await backend.services.jobs.pause(ADMIN, "backup")
    paused = "Paused. Scheduled runs are skipped."
    assert await card_of(pages, JOB) == ("Paused", paused, ["Resume"], ["Resume"])
    await failed(backend)
    card = await card_of(pages, JOB)
    assert card.text.endswith(f"no route to db {paused}")
    assert (card.primary, card.buttons[-1]) == (["Rerun"], "Resume")


async def test_a_viewer_gets_no_actions(backend):
    await backend.job()
    run = await failed(backend)
    await started(backend)
    async with open_pages(backend) as pages:
        await pages.sign_in("viewer")
        assert (await card_of(pages, JOB)).buttons == ["Logs", "Details"]
        assert (await card_of(pages, f"/runs/{run}")).buttons == []
        assert not re.search(r'method="post" action="/(jobs|runs|problems)', await pages.text(JOB))


async def test_rerun_of_a_step_continues_its_workflow(pages, backend):
    await backend.job()
    await backend.job("report", after=[{"job": "backup"}])
    run = await failed(backend)
    assert (await card_of(pages, f"/runs/{run}")).primary == ["Rerun"]
    actions = re.findall(r'action="/runs/\w+/(\w+)"', await pages.text(f"/runs/{run}"))
    assert actions == ["continue"]
