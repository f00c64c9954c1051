"""The company's provider lives on another site: what browsers make of cookies, redirects and policies."""

import pytest

from croncord.operations.auth import UserRef
from tests.support.backend.services import ADMIN, PASSWORD, Backend, fast_directory
from tests.support.servers.oidc_provider import company_at_work, provider_for
from tests.support.web.browser_window import expect, window
from tests.support.web.page_accessibility import faults_in
from tests.support.web.page_client import serving

pytestmark = [pytest.mark.browser, pytest.mark.asyncio(loop_scope="session")]


async def test_user_signs_in_with_a_password(any_browser):
    await any_browser.fill("Username", "ada")
    await any_browser.fill("Password", PASSWORD)
    await any_browser.press("Enter")
    await any_browser.until("location.pathname === '/'")


async def test_the_company_s_login_leads_where_one_wanted_and_keeps_what_was_typed(browser):
    async with company_at_work() as company:
        with fast_directory() as path:
            backend = await Backend.open(path, provider=provider_for(company, path))
            async with serving(backend):
                company.returns.add(f"{backend.base}/login/oidc/callback")
                async with window(browser, backend.base, java_script_enabled=False) as watched:
                    await _sign_in(watched)
                async with window(browser, backend.base) as watched:
                    await _sign_in(watched)
                    await _send_a_form_after_its_session(watched, backend)


async def _sign_in(watched):
    page = watched.page
    await watched.go("/runs?state=failed")
    await page.get_by_role("link", name="Sign in with Example & Co").click()
    await page.get_by_role("link", name="Continue as ada").click()
    await page.wait_for_url(f"{watched.base}/runs?state=failed")
    await expect(page.get_by_role("heading", level=1)).to_have_text("Runs")


async def _send_a_form_after_its_session(watched, backend):
    """Sign in in another tab; the form waits in its own."""
    page = watched.page
    watched.expect_status(401)
    await watched.go("/jobs/new")
    await page.get_by_label("Name", exact=True).fill("night")
    await page.get_by_label("Schedule", exact=True).fill("0 3 * * *")
    await page.locator("[name=script]").fill("true")
    await backend.services.users.end_sessions(ADMIN, UserRef(name="ada"))
    await page.get_by_role("button", name="Save", exact=True).click()
    link = page.get_by_role("link", name="Sign in with Example & Co in a new tab")
    await link.wait_for()
    assert await faults_in(page) == []
    async with watched.context.expect_page() as opening:
        await link.click()
    tab = await opening.value
    await tab.get_by_role("link", name="Continue as ada").click()
    await tab.wait_for_url(f"{watched.base}/")
    await page.get_by_role("button", name="Continue").click()
    await page.get_by_role("button", name="Submit").click()
    await expect(page.get_by_role("heading", level=1)).to_have_text("night")


async def test_a_link_in_a_chat_opens_its_page_once_one_has_signed_in(browser):
    async with company_at_work() as company:
        with fast_directory() as path:
            backend = await Backend.open(path, provider=provider_for(company, path))
            async with serving(backend):
                company.returns.add(f"{backend.base}/login/oidc/callback")
                company.chat = f"{backend.base}/runs?state=failed"
                async with window(browser, backend.base) as watched:
                    page = watched.page
                    await page.goto(f"{company.base}/chat")
                    await page.get_by_role("link", name="night failed").click()
                    await page.get_by_role("link", name="Sign in with Example & Co").click()
                    await page.get_by_role("link", name="Continue as ada").click()
                    await page.wait_for_url(company.chat)
                    await expect(page.get_by_role("heading", level=1)).to_have_text("Runs")


async def test_a_link_in_a_chat_opens_its_page_for_a_signed_in_user(desk_tab, backend):
    """The chat is another site, from which browsers do not bring the session along."""
    async with company_at_work() as company:
        company.chat = f"{backend.base}/runs?state=failed"
        await desk_tab.visit(f"{company.base}/chat")
        await desk_tab.click("night failed")
        await desk_tab.until("document.querySelector('h1')?.textContent === 'Runs'")
        assert await desk_tab.run("location.href") == company.chat
