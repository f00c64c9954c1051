"""The run form submits exactly what the user entered, and shows wrong values of a link."""

import pytest

from croncord.domain.runs.record import PARAMETER_SEAL
from croncord.node.vault import SecretVault
from tests.support.web.browser_window import expect

pytestmark = [pytest.mark.browser, pytest.mark.asyncio(loop_scope="session")]

PARAMETERS = [
    {"name": "STAGE", "kind": "choice", "choices": ["prod", "test", "a  b"], "default": "test",
     "required": True},
    {"name": "DRY", "kind": "boolean", "default": True},
    {"name": "WHO", "pattern": r"\w+"},
    {"name": "HOSTS"},
    {"name": "KEY", "kind": "secret"},
]  # fmt: skip


async def paste(page, label, text):
    await page.context.grant_permissions(["clipboard-write"])
    await page.get_by_label(label, exact=True).focus()
    await page.evaluate("text => navigator.clipboard.writeText(text)", text)
    await page.keyboard.press("Control+V")


async def test_the_run_gets_the_values_as_entered(desk_window, backend):
    await backend.job("deploy", parameters=PARAMETERS)
    page = desk_window.page
    await desk_window.go("/jobs/deploy/run?STAGE=Test&DRY=y")
    await expect(page.get_by_role("alert")).to_contain_text("'Test' is not one of prod, test")
    await expect(page.get_by_role("alert")).to_contain_text("'y' is neither true nor false")
    desk_window.expect_status(422)
    await page.get_by_role("button", name="Run", exact=True).click()
    await expect(page.get_by_role("alert")).to_contain_text("Run not started")

    await page.get_by_label("STAGE").select_option(label="a b")
    await page.get_by_label("DRY").select_option("true")
    await paste(page, "WHO", "Müller\n")
    await paste(page, "HOSTS", "web1\nweb2")
    await paste(page, "KEY", "first line\nsecond line\n")
    await expect(page.get_by_label("KEY", exact=True)).to_have_css("-webkit-text-security", "disc")
    await page.get_by_role("button", name="Run", exact=True).click()
    await page.wait_for_url("**/runs/*")
    run = backend.replica.state.run(page.url.rpartition("/")[2])
    assert run.environment == {
        "STAGE": "a  b",
        "DRY": "true",
        "WHO": "Müller",
        "HOSTS": "web1\nweb2",
    }
    opened = SecretVault(b"the cluster secret").open(PARAMETER_SEAL + "KEY", run.secrets[0].sealed)
    assert opened == "first line\nsecond line\n"
