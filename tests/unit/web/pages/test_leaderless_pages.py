import pytest

from tests.support.backend.leaderless_replica import NO_LEADER, Cut
from tests.support.backend.services import Backend
from tests.support.web.page_client import check_html, open_pages
from tests.support.web.page_states import PAGES

pytestmark = pytest.mark.heavy


@pytest.fixture
async def leaderless(tmp_path):
    backend = await Backend.open(tmp_path, replica=Cut("n1"))
    async with open_pages(backend) as page_client:
        await backend.job()
        await backend.job("nightly backup")
        await page_client.sign_in()
        backend.replica.state_of_things = NO_LEADER
        yield page_client
    await backend.close()


@pytest.mark.parametrize("path", PAGES)
async def test_without_a_leader_every_page_is_shown_and_says_so(leaderless, path):
    page = await leaderless.text(path)
    check_html(page)
    assert "No leader since" in page
    assert "changes are rejected" in page


async def test_without_a_leader_a_form_keeps_everything_and_can_be_sent_again(leaderless):
    form = {"name": "kept", "schedule": "@daily", "script": "echo kept", "description": "also kept"}
    answer = await leaderless.post("/jobs/new", form)
    page = await answer.text()
    assert answer.status == 503
    assert 'value="kept"' in page
    assert "echo kept" in page
    assert ">also kept</textarea>" in page
    assert ">Try again</button>" in page
    leaderless.backend.replica.state_of_things = ""
    assert (await leaderless.post("/jobs/new", form)).status == 303


async def test_without_a_leader_no_page_keeps_a_secret(leaderless):
    leaderless.backend.replica.state_of_things = ""
    asked = [{"name": "KEY", "kind": "secret"}]
    await leaderless.backend.job("restore", schedule="@manual", parameters=asked)
    leaderless.backend.replica.state_of_things = NO_LEADER
    answer = await leaderless.post("/jobs/restore/run", {"secret.KEY": "hush-hush"})
    page = await answer.text()
    assert (answer.status, "hush-hush" in page) == (503, False)
    assert 'name="lacks" value="secret.KEY"' in page
    answer = await leaderless.post("/settings/secrets", name="DB", value="hush-hush")
    page = await answer.text()
    assert (answer.status, "hush-hush" in page) == (503, False)
    assert "Go back in your browser to resubmit the form." in page


async def test_without_a_leader_a_button_can_be_pressed_again(leaderless):
    answer = await leaderless.post("/jobs/backup/pause", next="/jobs")
    page = await answer.text()
    assert answer.status == 503
    assert answer.headers["Retry-After"]
    assert '<form method="post" action="/jobs/backup/pause">' in page
    assert 'name="next" value="/jobs"' in page
    assert page.count(">Try again<") == 1
