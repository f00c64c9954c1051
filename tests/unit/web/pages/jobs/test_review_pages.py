"""Before saving: what changes; after: versions, and the way back."""

import re
from html import unescape

import pytest

from tests.support.backend.services import ADMIN
from tests.support.web.page_client import check_html, open_pages


@pytest.fixture
async def page_client(backend):
    async with open_pages(backend) as page_client:
        await backend.job("backup", schedule="0 3 * * *", script="echo one\n", tags=["prod"])
        await page_client.sign_in("operator")
        yield page_client


def hidden(page):
    form = page[page.index("data-unsaved") :]
    found = re.findall(r'<input type="hidden" name="([^"]+)" value="([^"]*)"', form)
    return {name: unescape(value) for name, value in found}


async def form_of(page_client, **changes):
    page = await page_client.text("/jobs/backup/edit")
    fields = dict(re.findall(r'<input[^>]* name="([^"]+)" value="([^"]*)"', page))
    unchecked = "target.every_node", "retries.other_node", "container.use_entrypoint", "paused"
    for name in ("target.nodes", "heartbeat", "autonomous", *unchecked):
        fields.pop(name, None)
    return fields | {"schedule": "0 3 * * *", "script": "echo one\n"} | changes


async def job(page_client):
    return await page_client.backend.services.jobs.get(ADMIN, "backup")


async def test_a_review_shows_fields_script_and_scheduled_times_and_saves_nothing(page_client):
    fields = await form_of(page_client, schedule="0 */6 * * *", script="echo <two>\n", tags="a, b")
    answer = await page_client.post("/jobs/backup/edit/review", fields)
    page = await answer.text()
    assert answer.status == 200
    check_html(page)
    for text in (
        "0 */6 * * *",
        "echo &lt;two&gt;",
        "Scheduled runs added: 4",
        "Scheduled runs removed: 1",
    ):
        assert text in page, text
    assert (await job(page_client)).version == 1
    answer = await page_client.post("/jobs/backup/edit", hidden(page))
    assert answer.status == 303
    saved = await job(page_client)
    assert (saved.version, saved.tags) == (2, ["a", "b"])
    assert saved.script == "echo <two>\n"


async def test_from_the_review_back_to_the_form_nothing_is_lost(page_client):
    fields = await form_of(
        page_client, script="mine\n", environment='A="x"\nB=1', timeout_seconds="2h"
    )
    page = await (await page_client.post("/jobs/backup/edit/review", fields)).text()
    page = await (await page_client.post("/jobs/backup/edit/form", hidden(page))).text()
    check_html(page)
    assert "\nmine\n" in page
    assert 'name="timeout_seconds" value="2h"' in page
    assert "A=&#34;x&#34;\nB=1" in page
    assert (await page_client.get("/jobs/backup/edit/review")).headers["Location"].endswith("/edit")


async def test_wrong_fields_lead_from_the_review_to_the_form(page_client):
    fields = await form_of(page_client, schedule="99 * * * *", timeout_seconds="soon")
    answer = await page_client.post("/jobs/backup/edit/review", fields)
    page = await answer.text()
    assert answer.status == 422
    for name in ("schedule", "timeout-seconds"):
        assert f'id="f-{name}-error"' in page


async def test_a_conflict_shows_both_versions(page_client):
    fields = await form_of(page_client, description="mine", script="echo mine\n")
    await page_client.backend.services.jobs.patch(
        ADMIN, "backup", {"description": "theirs", "script": "echo theirs\n"}
    )
    answer = await page_client.post("/jobs/backup/edit", fields)
    page = await answer.text()
    assert answer.status == 412
    check_html(page)
    both = page[page.index('id="both"') :]
    for text in (">theirs</span>", ">mine</span>", "echo theirs", "echo mine"):
        assert text in both, text


async def test_an_earlier_version_is_compared_opened_and_restored(page_client):
    await page_client.backend.services.jobs.patch(
        ADMIN, "backup", {"script": "echo two\n", "tags": []}
    )
    page = await page_client.text("/jobs/backup")
    assert 'href="/jobs/backup/versions/1"' in page
    page = await page_client.text("/jobs/backup/versions/1")
    check_html(page)
    assert "compared with the current version 2" in page
    assert '<span class="d-add">+ echo one' in page
    assert "\necho one\n" in await page_client.text("/jobs/backup/edit?version=1")
    path = f"/jobs/{(await job(page_client)).id}/versions/1/restore"
    assert f'action="{path}"' in page, "another job can get the name while the page is open"
    assert (await page_client.post(path, if_match="1")).status == 412
    assert (await page_client.post(path, if_match="2")).headers["Location"] == "/jobs/backup"
    restored = await job(page_client)
    assert (restored.version, restored.script, restored.tags) == (
        3,
        "echo one\n",
        ["prod"],
    )
    check_html(await page_client.text("/jobs/backup/versions/3"))
    assert "was not found" in await page_client.text("/jobs/backup/versions/9", status=404)


async def test_a_viewer_may_compare_but_not_restore(page_client):
    await page_client.backend.services.jobs.patch(ADMIN, "backup", {"tags": []})
    await page_client.post("/logout")
    await page_client.sign_in("viewer")
    page = await page_client.text("/jobs/backup/versions/1")
    assert "Restore" not in page
    assert (await page_client.post("/jobs/backup/versions/1/restore")).status == 403
