"""A browser, a proxy with TLS and three nodes: all that people do, under a name and below a path."""

import asyncio
import re

import pytest

from tests.support.nodes.fleet import Fleet, wait_for
from tests.support.servers.nginx import NAME, nginx_before
from tests.support.servers.notification_sinks import http_sink
from tests.support.servers.oidc_provider import client_settings, company_at_work
from tests.support.web.browser_window import expect, window

pytestmark = [pytest.mark.browser, pytest.mark.asyncio(loop_scope="session")]

PASSWORD = "correct horse battery"
BROKEN = {"name": "broken", "script": "exit 3", "notify": {"channels": ["chat"]}}
COUNTING = "for i in $(seq 1800); do echo line $i; sleep 0.1; done\n"


def options_of(settings):
    for name, value in settings.items():
        yield f"--{name.replace('_', '-')}"
        yield value if isinstance(value, str) else value[0]


def press(page, name):
    return page.get_by_role("button", name=name, exact=True).click()


@pytest.mark.parametrize("path", ["", "/tools/cron"])
async def test_users_sign_in_run_follow_kill_and_open_links(browser, tmp_path, path):
    async with company_at_work() as company:
        options = options_of(client_settings(company, tmp_path))
        fleet = Fleet(tmp_path, 3, "--trusted-proxy", "127.0.0.1", *options)
        with http_sink() as chat, nginx_before(fleet, tmp_path / "nginx", path) as port:
            base = f"https://{NAME}:{port}{path}"
            company.returns.add(f"{base}/login/oidc/callback")
            first = fleet["n1"]  # one node's word serves all
            first._arguments = [*first._arguments, "--public-url", base]
            with fleet:
                person = {"name": "grace", "role": "admin", "password": PASSWORD}
                fleet["n1"].post("/api/v1/users", person)
                channel = {"kind": "webhook", "url": chat.url}
                fleet["n2"].call("PUT", "/api/v1/notifications/channels/chat", channel)
                fleet["n3"].post("/api/v1/jobs", BROKEN)
                async with window(browser, base, ignore_https_errors=True) as watched:
                    await by_password(watched)
                    await run_and_kill(watched)
                    await open_a_link(watched, fleet, chat, BROKEN["name"])
                    await by_provider(watched)


async def by_password(watched):
    page = watched.page
    await watched.go("/jobs")
    await page.get_by_label("Username", exact=True).fill("grace")
    await page.get_by_label("Password", exact=True).fill(PASSWORD)
    await press(page, "Sign in")
    await page.wait_for_url(f"{watched.base}/jobs")


async def run_and_kill(watched):
    page = watched.page
    await press(page, "New job")
    await page.get_by_label("Name", exact=True).fill("counts")
    await page.get_by_label("Script", exact=True).fill(COUNTING)
    await page.get_by_label("Schedule", exact=True).fill("@manual")
    await press(page, "Save")
    await press(page, "Run now")
    await page.wait_for_url(re.compile(re.escape(f"{watched.base}/runs/")))
    log = page.get_by_role("log")
    await expect(log).to_contain_text("line 3\n")
    await expect(log).to_contain_text("line 30\n")  # it goes on: the proxy holds nothing back
    await press(page, "Kill")
    await page.get_by_role("dialog").get_by_role("button", name="Kill").click()
    await expect(page.locator("main")).to_contain_text("no processes remain")


async def open_a_link(watched, fleet, chat, job):
    await asyncio.to_thread(fleet["n2"].post, f"/api/v1/jobs/{job}/run")
    told = await asyncio.to_thread(wait_for, chat.payloads, 60, "a notice")
    await watched.page.goto(told[0]["link"])
    await expect(watched.page.get_by_role("heading", level=1)).to_contain_text(job)
    assert watched.page.url.startswith(f"{watched.base}/runs/")


async def by_provider(watched):
    page = watched.page
    await press(page, "Account and display settings")
    await press(page, "Sign out")
    await expect(page.get_by_text("You are signed out")).to_be_visible()
    await watched.go("/runs?state=failed")
    await page.get_by_role("link", name="Sign in with Example & Co").click()
    await page.get_by_role("link", name="Continue as ada").click()
    await page.wait_for_url(f"{watched.base}/runs?state=failed")
    await expect(page.get_by_role("heading", level=1)).to_have_text("Runs")
