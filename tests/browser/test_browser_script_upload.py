"""The job form saves what its editor shows, and an uploaded file's script is what runs."""

import json

import pytest

from tests.support.backend.services import ADMIN
from tests.support.web.browser_window import expect

pytestmark = [pytest.mark.browser, pytest.mark.asyncio(loop_scope="session")]

WITH_CR = "printf 'one\\r\\n' | sed 's/\r$//'\ncat <<END\nid\r\nEND\n"


async def click(page, name):
    await page.get_by_role("button", name=name, exact=True).click()


async def upload(window, data):
    """Upload a file into the form of a new job, and return the editor."""
    await window.go("/jobs/new")
    await window.page.get_by_label("Name", exact=True).fill("uploaded")
    await window.page.get_by_label("Schedule", exact=True).fill("@manual")
    file = {"name": "a.sh", "mimeType": "text/plain", "buffer": data}
    await window.page.get_by_label("Upload a file").set_input_files(file)
    return window.page.get_by_label("Script", exact=True)


async def saved_script(page, backend):
    await click(page, "Save")
    await expect(page.get_by_text("Saved as version")).to_be_visible()
    return (await backend.services.jobs.get(ADMIN, "uploaded")).script


@pytest.mark.parametrize(
    ("data", "message"),
    [
        ("echo Köln\r\n".encode("utf-16"), "a.sh is loaded in the editor"),
        ("echo Köln\n".encode("latin-1"), "a.sh: line 1 is not valid UTF-8"),
        (b"#" * 2**21, "a.sh is larger than 1 MiB"),
    ],
    ids=["utf-16", "latin-1", "too large"],
)
async def test_a_script_that_is_typed_after_an_upload_is_saved(desk_window, backend, data, message):
    editor = await upload(desk_window, data)
    await expect(desk_window.page.get_by_text(message)).to_be_visible()
    await expect(editor).to_have_value("echo Köln\n" if "loaded" in message else "")
    await editor.fill("echo typed\n")
    assert await saved_script(desk_window.page, backend) == "echo typed\n"


async def test_carriage_returns_survive_upload_edit_and_review(desk_window, backend):
    page = desk_window.page
    editor = await upload(desk_window, WITH_CR.encode())
    await expect(editor).to_have_value(WITH_CR.replace("\r", "␍"))
    await expect(page.get_by_text("␍ stands for a carriage return")).to_be_visible()
    await page.locator("details:has(#job-file) > summary").click()
    await expect(page.locator("#job-file")).to_contain_text(json.dumps(WITH_CR))
    assert await saved_script(page, backend) == WITH_CR

    await desk_window.go("/jobs/uploaded/edit")
    await editor.fill(await editor.input_value() + "date\n")
    await click(page, "Review changes")
    await page.wait_for_url("**/edit/review")
    assert await saved_script(page, backend) == WITH_CR + "date\n"


async def test_an_uploaded_script_with_mixed_line_endings_runs(node_window):
    page = node_window.page
    await upload(node_window, b"cd /\n\r\nprintf 'a\\r\\n' | sed 's/\r$/-b/'\r\n")
    await expect(page.get_by_text("In a.sh, the line endings are converted to LF.")).to_be_visible()
    await click(page, "Save")
    await click(page, "Run now")
    await expect(page.locator(".badge.state")).to_have_text("Succeeded")
    await expect(page.get_by_role("log")).to_contain_text("a-b")
