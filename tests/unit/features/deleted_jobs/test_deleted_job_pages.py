"""Undo after a deletion, and the pages of deleted jobs."""

import html
import re

import pytest

from croncord.domain.auth.credentials import Grant
from tests.support.backend.services import PASSWORD
from tests.support.web.page_client import check_html, on_one_line, refused

pytestmark = pytest.mark.heavy

RESTORE = "/deleted-jobs/restore"
NAMES = ["<b>", *"abcdef"]


@pytest.fixture(autouse=True)
async def jobs(backend, page_client):
    for name in NAMES:
        await backend.job(name, script=f"echo '{name}' script\n")
    await page_client.sign_in("operator")


def names(backend):
    return sorted(job.name for job in backend.replica.state.jobs.values())


def form_with(page, label):
    """Return the hidden fields of the first form that restores jobs with this button."""
    check_html(page)
    forms = re.findall(rf'<form method="post" action="{RESTORE}">(.*?)</form>', on_one_line(page))
    fields = re.findall(r'name="(\w+)" value="([^"]*)"', next(it for it in forms if label in it))
    return {name: html.unescape(value) for name, value in fields if name != "csrf_token"}


async def delete_all(page_client):
    await page_client.post("/jobs/bulk/delete", all="1", confirmed=str(len(NAMES)))
    return await page_client.text("/jobs")


async def test_undo_is_offered_once_and_is_safe_to_repeat(backend, page_client):
    assert "can be undone for 30 days" in await page_client.text("/jobs/a/delete")
    await page_client.post("/jobs/a/delete")
    undo = form_with(await page_client.text("/jobs"), "Undo")
    assert RESTORE not in await page_client.text("/jobs")
    assert (await page_client.post(RESTORE, undo)).headers["Location"] == "/jobs/a"
    await page_client.post(RESTORE, undo)
    assert "already been restored" in await page_client.text("/jobs")
    assert names(backend) == NAMES


async def test_a_bulk_deletion_is_one_entry_that_a_search_narrows(backend, page_client):
    await delete_all(page_client)
    page = await page_client.text("/deleted-jobs")
    assert ("7 jobs deleted" in page, "Show all 7 jobs" in page, "<b>" in page) == (1, 1, 0)
    everything = form_with(page, "Restore all")
    page = await page_client.text(f"/deleted-jobs?deletion={everything['deletion']}")
    assert page.count('href="/deleted-jobs/') == 7
    await page_client.post(
        RESTORE, form_with(await page_client.text("/deleted-jobs?q='f'"), "Restore")
    )
    assert names(backend) == ["f"]
    await page_client.post(RESTORE, everything)
    assert "6 jobs were restored" in await page_client.text("/jobs")


async def test_a_taken_name_does_not_block_the_other_jobs(backend, page_client):
    undo = form_with(await delete_all(page_client), "Undo")
    await backend.job("a")
    page = await refused(await page_client.post(RESTORE, undo), 409)
    assert names(backend) == ["a"]
    await page_client.post(RESTORE, form_with(page, "Restore 6 other jobs"))
    fields = form_with(await page_client.text("/deleted-jobs/a"), "New name")
    await page_client.post(RESTORE, fields, name="g")
    assert names(backend) == [*NAMES, "g"]
    assert backend.replica.state.job_named("g").spec.script == "echo 'a' script\n"


async def test_the_url_of_a_deleted_job_offers_to_restore_it(backend, page_client):
    await page_client.post("/jobs/a/delete")
    await page_client.text("/jobs")
    fields = form_with(await page_client.text("/jobs/a", 404), "Restore")
    await page_client.post("/logout")
    await page_client.sign_in("viewer")
    assert RESTORE not in await page_client.text("/jobs/a", 404)
    assert "echo &#39;a&#39; script" in await page_client.text("/deleted-jobs/a")
    assert (await page_client.post(RESTORE, fields)).status == 403
    assert "a" not in names(backend)


async def test_a_dependency_prevents_the_whole_bulk_deletion(backend, page_client):
    await backend.job("g", after=[{"job": "a"}])
    fields = [("job", backend.replica.state.job_named(it).id) for it in "ab"]
    page = await refused(await page_client.post("/jobs/bulk/delete", fields, confirmed="2"), 409)
    assert "Job g depends on" in page
    assert names(backend) == [*NAMES, "g"]


@pytest.mark.parametrize(
    ("user", "promise"),
    [
        ("", "The deletion can be undone for 30 days."),
        ("root", "An admin can undo the deletion"),
    ],
)
async def test_undo_is_promised_only_to_a_user_who_may_restore(page_client, user, promise):
    await page_client.backend.job(tags=["ours"], user=user)
    await page_client.backend.add_user("pat", grants=(Grant(role="operator", tags=("ours",)),))
    await page_client.post("/login", name="pat", password=PASSWORD)
    assert promise in await page_client.text("/jobs/backup/delete")
