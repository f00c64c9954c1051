"""Pages say what an acknowledgment does, and whether anyone was notified."""

from urllib.parse import unquote

import pytest

from croncord.domain.notifications.model import Channel
from croncord.state.notifications.channels import PutChannel
from tests.unit.web.pages.test_failure_pages import active, backend, fail, form

__all__ = ["backend"]
pytestmark = pytest.mark.heavy


async def submit(page_client, path, fields):
    """Return the flash message."""
    response = await page_client.post(path, fields)
    assert response.status == 303
    return unquote(response.cookies["croncord_note"].value)


async def test_every_list_says_that_nobody_was_notified(backend, page_client):
    await page_client.sign_in()
    await fail(backend, "crm", "mail")
    run = backend.replica.state.failures.of_job(backend.replica.state.job_named("crm").id)[0].run
    for path in ("/", "/problems", "/failures", "/jobs/crm", f"/runs/{run.id}"):
        assert "Not notified: no channel<" in await page_client.text(path)


async def test_a_group_counts_the_failures_that_differ(backend, page_client):
    await page_client.sign_in()
    channel = Channel(
        name="ops", kind="alertmanager", shown="", updated_at=backend.clock.now(), updated_by=""
    )
    await backend.do(PutChannel(at=backend.clock.now(), channel=channel))
    await backend.job("routed", notify={"channels": ["ops"]})
    await fail(backend, "crm", "routed")
    assert "Not notified: no channel (1 of 2 failures)" in await page_client.text("/")


async def test_giving_up_is_announced_before_and_afterward(backend, page_client):
    await page_client.sign_in()
    await backend.job("nightly", schedule="@daily")
    await backend.ran("nightly", state="failed")
    assert "give up" not in await page_client.text("/")
    assert "until it succeeds" in await submit(page_client, *await form(page_client, "acknowledge"))
    await fail(backend, "load")
    for path in ("/", "/problems", "/jobs/load"):
        assert "Acknowledge and give up" in await page_client.text(path)
    message = await submit(page_client, *await form(page_client, "acknowledge"))
    assert "Gave up the failed work of load (WHO=…), because nothing will repeat it." in message
    assert ", given up" in await page_client.text("/problems")


async def test_a_group_is_silenced_for_a_time_and_can_still_be_rerun(backend, page_client):
    await page_client.sign_in()
    await fail(backend, "crm", "mail")
    path, fields = await form(page_client, "acknowledge")
    message = await submit(page_client, path, [*fields, ("duration", "2d"), ("any_error", "on")])
    assert message == (
        "2 failures acknowledged. "
        "It stays listed, and is acknowledged for any error until Sat 19 Dec 12:00 UTC."
    )
    page = await page_client.text("/jobs/crm")
    assert ", until Sat 19 Dec 12:00 UTC, for any error" in page
    assert 'action="/problems/rerun"' in page
    assert await submit(page_client, "/problems/rerun", [("job", "crm")]) == "1 rerun created."
    assert [it.job for it in active(backend)] == ["crm"]


async def test_an_outdated_page_says_what_is_the_case(backend, page_client):
    await page_client.sign_in()
    await fail(backend, "crm")
    fields = [("key", f"failure/{backend.replica.state.job_named('crm').id}"), ("duration", "1h")]
    assert "until Thu 17 Dec 13:00 UTC" in await submit(
        page_client, "/problems/acknowledge", fields
    )
    message = await submit(page_client, "/problems/acknowledge", [*fields, ("occurrence", "old")])
    assert message.endswith("Now crm failed, and is acknowledged.")
