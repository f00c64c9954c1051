"""Copy buttons, and grants that pass through the permissions picker."""

import pytest

from croncord.operations.auth import Creation
from tests.support.backend.services import ADMIN, PASSWORD
from tests.support.web.browser_window import expect

pytestmark = [pytest.mark.browser, pytest.mark.asyncio(loop_scope="session")]


@pytest.mark.parametrize("has_clipboard_api", [True, False])
async def test_copy_button_copies_exactly_the_token(desk_window, has_clipboard_api):
    page = desk_window.page
    await desk_window.go("/settings/tokens")
    await page.get_by_role("link", name="Add token").click()
    await page.get_by_label("Name", exact=True).fill("ci")
    await page.get_by_role("button", name="Create token").click()
    token = await page.locator("#secret").text_content()
    await page.wait_for_load_state()
    if not has_clipboard_api:
        await page.evaluate("delete Navigator.prototype.clipboard")
    button = page.get_by_role("button", name="Copy: token")
    await button.click()
    await expect(button).to_have_text("Copied")
    await desk_window.go("/settings/label-limits")
    field = page.get_by_label("Limits", exact=True)
    await field.press("Control+V")
    await expect(field).to_have_value(token)


async def test_saving_an_untouched_form_keeps_all_grants(desk_window, backend):
    await backend.job(tags=["a, b", "billing"])
    grants = [
        {"role": "viewer"},
        {"role": "operator", "run_on": ["team=a,b", "disk=x=y"]},
        {"role": "operator", "tags": ["a, b", "*", 'x"; as y', " z"], "run_as": ["www", "*"]},
        *({"tags": ["billing", f"team-{number}"]} for number in range(47)),
    ]
    body = {"name": "bob", "password": PASSWORD, "grants": grants}
    await backend.services.users.create_user(ADMIN, Creation(body=body))
    before = backend.replica.state.users["bob"].grants
    await desk_window.go("/settings/users/bob")
    await desk_window.page.get_by_role("button", name="Save").click()
    await expect(desk_window.page.get_by_text("User bob updated.")).to_be_visible()
    assert backend.replica.state.users["bob"].grants == before
