"""Pages say what an acknowledgment does, and whether anyone was notified."""

from urllib.parse import unquote

import pytest

from croncord.domain.notifications.model import Channel
from croncord.state.notifications.channels import PutChannel
from tests.support.web.page_client import on_one_line, refused
from tests.support.web.problem_list import details, link
from tests.unit.web.pages.test_failure_pages import active, backend, fail, form, form_in, groups

__all__ = ["backend"]
pytestmark = pytest.mark.heavy


async def submit(page_client, path, fields):
    """Return the flash message."""
    response = await page_client.post(path, fields)
    assert response.status == 303
    return unquote(response.cookies["croncord_note"].value)


async def test_every_page_of_a_problem_says_that_nobody_was_notified(backend, page_client):
    await page_client.sign_in()
    await fail(backend, "crm", "mail")
    run = backend.replica.state.failures.of_job(backend.replica.state.job_named("crm").id)[0].run
    for path in ("/", "/problems", "/failures"):
        assert "Not notified: no channel<" in await details(page_client, path)
    for path in ("/jobs/crm", f"/runs/{run.id}"):
        assert "Not notified: no channel" in await page_client.text(path)


async def test_a_group_counts_the_failures_that_differ(backend, page_client):
    await page_client.sign_in()
    channel = Channel(
        name="ops", kind="alertmanager", shown="", updated_at=backend.clock.now(), updated_by=""
    )
    await backend.do(PutChannel(at=backend.clock.now(), channel=channel))
    await backend.job("routed", notify={"channels": ["ops"]})
    await fail(backend, "crm", "routed")
    assert "Not notified: no channel (1 of 2 failures)" in await details(page_client)


async def test_giving_up_is_announced_before_and_afterward(backend, page_client):
    await page_client.sign_in()
    await backend.job("nightly", schedule="@daily")
    await backend.ran("nightly", state="failed")
    assert "gives up" not in await page_client.text("/")
    assert "until it succeeds" in await submit(page_client, *await form(page_client, "acknowledge"))
    await fail(backend, "load")
    for path in ("/", "/problems", "/jobs/load"):
        assert "This gives up failed work that nothing will repeat." in await page_client.text(path)
    message = await submit(page_client, *await form(page_client, "acknowledge"))
    assert "Gave up the failed work of load (WHO=…), because nothing will repeat it." in message
    assert ", given up" in await page_client.text("/problems")


async def test_a_group_is_silenced_for_a_time_and_can_still_be_rerun(backend, page_client):
    await page_client.sign_in()
    await fail(backend, "crm", "mail")
    path, fields = await form(page_client, "acknowledge")
    message = await submit(page_client, path, [*fields, ("duration", "2d"), ("any_error", "on")])
    assert message == (
        "Acknowledged crm and mail. "
        "It stays listed, and is acknowledged for any error until Sat 19 Dec 12:00 UTC."
    )
    page = await page_client.text("/jobs/crm")
    assert ", until Sat 19 Dec 12:00 UTC, for any error" in page
    assert 'action="/problems/rerun"' in page
    assert await submit(page_client, "/problems/rerun", [("job", "crm")]) == "1 rerun created."
    assert [it.job for it in active(backend)] == ["crm"]


async def test_the_message_names_the_subject(backend, page_client):
    await page_client.sign_in()
    await fail(backend, "backup")
    key = f"failure/{backend.replica.state.job_named('backup').id}"
    message = await submit(page_client, "/problems/acknowledge", {"key": key})
    assert message.startswith("Acknowledged backup.")


@pytest.mark.parametrize("base", ["/failures", "/problems"])
async def test_a_bad_duration_returns_the_form_with_its_input(backend, page_client, base):
    await page_client.sign_in()
    await fail(backend, "crm")
    if base == "/failures":
        path = link(await page_client.text("/"), "Acknowledge with a note or duration…")
    else:
        path = f"/problems/acknowledge?key=failure/{backend.replica.state.job_named('crm').id}"
    _, fields = await form(page_client, "acknowledge", path, base)
    terms = [("note", "ticket <7>"), ("any_error", "on")]
    sent = await page_client.post(f"{base}/acknowledge", [*fields, *terms, ("duration", "soon")])
    page = await refused(sent)
    assert all(it in page for it in ('value="ticket &lt;7&gt;"', 'value="soon"', " checked>"))
    assert "aria-invalid" in page
    assert len(await groups(backend)) == 1
    _, fields = form_in(on_one_line(page), f"{base}/acknowledge")
    message = await submit(page_client, f"{base}/acknowledge", [*fields, ("duration", "2h")])
    assert message.startswith("Acknowledged crm.")


async def test_an_outdated_page_says_what_is_the_case(backend, page_client):
    await page_client.sign_in()
    await fail(backend, "crm")
    fields = [("key", f"failure/{backend.replica.state.job_named('crm').id}"), ("duration", "1h")]
    assert "until Thu 17 Dec 13:00 UTC" in await submit(
        page_client, "/problems/acknowledge", fields
    )
    message = await submit(page_client, "/problems/acknowledge", [*fields, ("occurrence", "old")])
    assert message.endswith("Now crm failed, and is acknowledged.")
