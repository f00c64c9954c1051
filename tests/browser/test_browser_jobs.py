"""What people do with jobs, in a real browser against a real node that runs the scripts."""

import asyncio
import re

import pytest

from tests.support.nodes.fleet import wait_for
from tests.support.web.browser_window import expect, window

pytestmark = [pytest.mark.browser, pytest.mark.asyncio(loop_scope="session")]

COUNTING = "#!/bin/bash\nfor i in $(seq 1800); do echo line $i; sleep 0.1; done\n"
NO_SCRIPTS = {"java_script_enabled": False}


def button(page, name):
    return page.get_by_role("button", name=name, exact=True)


async def create(watched, name, script, schedule="@manual"):
    page = watched.page
    await watched.go("/jobs")
    await page.get_by_role("button", name="New job").click()
    await page.get_by_label("Name", exact=True).fill(name)
    await page.get_by_label("Script", exact=True).fill(script)
    await page.get_by_label("Schedule", exact=True).fill(schedule)
    await button(page, "Save").click()
    await expect(page.get_by_role("heading", level=1)).to_have_text(name)


async def kill(page):
    await button(page, "Kill").click()
    await page.get_by_role("dialog").get_by_role("button", name="Kill").click()


async def choose(page, item):
    await button(page, "More actions").click()
    await page.get_by_role("link", name=item, exact=True).click()


async def delete(watched):
    page = watched.page
    watched.expect_status(404)  # the page may look once more while it is left
    await choose(page, "Delete…")
    await button(page, "Delete").click()


async def logged(node, page, text):
    """Wait until the log of the run that the page shows contains the text."""
    await expect(page).to_have_url(re.compile("/runs/"))
    path = f"/api/v1/runs/{page.url.rpartition('/')[2].partition('?')[0]}/log"
    await asyncio.to_thread(
        wait_for, lambda: text.encode() in node.call("GET", path).body, 60, text
    )


@pytest.mark.full
async def test_from_the_set_up_link_to_live_output_in_five_clicks(browser, node):
    link = node.post("/api/v1/setup-link")["url"]
    async with window(browser, node.url) as watched:
        page = watched.page
        await page.goto(link)
        await page.get_by_label("Username").fill("grace")
        await page.get_by_label("Password", exact=True).fill("a long enough password")
        await button(page, "Create account").click()
        await expect(page.get_by_text("Welcome, grace")).to_be_visible()
        await create(watched, "first", COUNTING)
        await button(page, "Run now").click()
        log = page.get_by_role("log")
        await expect(log).to_contain_text("line 3\n")
        await kill(page)
        await expect(page.locator("main")).to_contain_text("no processes remain")


async def tab_to(page, target):
    """Press Tab until the control has the focus."""
    for _ in range(60):
        if await target.evaluate("(it) => it == document.activeElement"):
            return
        await page.keyboard.press("Tab")
    pytest.fail(f"Tab does not come to {target}")


@pytest.mark.full
async def test_create_watch_kill_and_delete_by_keys_alone(node_window):
    page = node_window.page
    keys, ready = page.keyboard, page.locator("html[data-ready]")
    await node_window.go("/jobs")
    await expect(ready).to_be_attached()
    await keys.press("c")
    await expect(page.get_by_label("Name", exact=True)).to_be_focused()
    await keys.type("counting")
    await tab_to(page, page.get_by_label("Script", exact=True))
    await keys.insert_text(COUNTING)
    await keys.press("Escape")  # Tab would indent
    await tab_to(page, page.get_by_label("Schedule", exact=True))
    await keys.press("Control+A")
    await keys.type("@manual")
    await tab_to(page, button(page, "Save"))
    await keys.press("Enter")
    await expect(page.get_by_role("heading", level=1)).to_have_text("counting")
    await expect(ready).to_be_attached()
    await keys.press(".")
    await expect(button(page, "Run now")).to_be_focused()
    await keys.press("Enter")
    await expect(page).to_have_url(re.compile(r"/runs/[0-9a-v]{24}$"))
    log = page.get_by_role("log")
    await expect(log).to_contain_text("line 1\n")
    await expect(log).to_contain_text("line 12\n")
    await keys.press(".")
    await expect(button(page, "Let it run")).to_be_focused()
    await tab_to(page, page.get_by_role("dialog").get_by_role("button", name="Kill"))
    await keys.press("Enter")
    main = page.locator("main")
    await expect(main).to_contain_text("Kill requested")
    await expect(main).to_contain_text("SIGTERM sent")
    await expect(main).to_contain_text("no processes remain")
    await expect(page.locator(".badge.state")).to_have_text("Killed")
    await expect(button(page, "Kill")).to_have_count(0)
    await tab_to(page, page.get_by_role("link", name="counting"))
    await keys.press("Enter")
    node_window.expect_status(404)  # the page may look once more while it is left
    await tab_to(page, button(page, "More actions"))
    await keys.press("Enter")
    await tab_to(page, page.get_by_role("link", name="Delete…"))
    await keys.press("Enter")
    await expect(page).to_have_url(re.compile("/delete"))
    await tab_to(page, button(page, "Delete"))
    await keys.press("Enter")
    await expect(page.get_by_text("Job counting deleted.")).to_be_visible()
    await expect(page.locator("main")).not_to_contain_text("Run now: counting")


@pytest.mark.full
@pytest.mark.parametrize("node_window", [NO_SCRIPTS], indirect=True)
async def test_create_watch_kill_and_delete_without_scripts(node_window, node):
    page = node_window.page
    await create(node_window, "plain", COUNTING)
    await button(page, "Run now").click()
    log = page.get_by_role("log")
    await logged(node, page, "line 2\n")
    await page.get_by_role("link", name="Reload").click()
    await expect(log).to_contain_text("line 2\n")
    await kill(page)
    await expect(page.locator("main")).to_contain_text("Kill requested")
    await page.get_by_role("link", name="plain").click()
    await choose(page, "Pause…")
    await page.get_by_role("button", name=re.compile("^Pause")).click()
    await expect(page.get_by_text("Paused plain until")).to_be_visible()
    await button(page, "Resume").click()
    await delete(node_window)
    await expect(page.get_by_text("Job plain deleted.")).to_be_visible()


@pytest.mark.full
async def test_a_windows_python_file_of_300_kb_is_uploaded_and_runs(node_window):
    page = node_window.page
    lines = ["#!/usr/bin/env python3", "import sys", "print('from a file', len(DATA := '''"]
    lines += [f"{number:06d} " + "x" * 60 for number in range(4500)]
    lines += ["''') > 300_000)", "sys.stdout.buffer.write(b'\\xff\\xfe raw\\n')"]
    body = "\r\n".join([*lines, ""]).encode()
    assert len(body) > 300_000
    await node_window.go("/jobs/new")
    await page.get_by_label("Name", exact=True).fill("uploaded")
    await page.get_by_label("Schedule", exact=True).fill("@manual")
    await page.get_by_label("Upload a file").set_input_files(
        {"name": "report.py", "mimeType": "text/x-python", "buffer": body}
    )
    await expect(page.get_by_text("the line endings are converted to LF")).to_be_visible()
    await button(page, "Save").click()
    await button(page, "Run now").click()
    await expect(page.locator(".badge.state")).to_have_text("Succeeded")
    log = page.get_by_role("log")
    await expect(log).to_contain_text("from a file True")
    await expect(log).to_contain_text("\ufffd\ufffd raw")
    await page.get_by_role("link", name="uploaded").click()
    await delete(node_window)


@pytest.mark.parametrize("node_window", [NO_SCRIPTS], indirect=True)
async def test_a_file_is_uploaded_without_scripts_too(node_window, node):
    page = node_window.page
    await node_window.go("/jobs/new")
    await page.get_by_label("Name", exact=True).fill("uploaded plainly")
    await page.get_by_label("Schedule", exact=True).fill("@manual")
    await page.get_by_label("Upload a file").set_input_files(
        {"name": "a.sh", "mimeType": "text/plain", "buffer": b"#!/bin/sh\r\necho from a.sh\r\n"}
    )
    await button(page, "Save").click()
    await expect(page.get_by_text("In a.sh, the line endings are converted to LF.")).to_be_visible()
    await button(page, "Run now").click()
    await logged(node, page, "from a.sh")
    await page.reload()
    await expect(page.get_by_role("log")).to_contain_text("from a.sh")


async def test_the_log_continues_while_its_node_restarts(node_window, node):
    page = node_window.page
    await create(node_window, "outlives", COUNTING)
    await button(page, "Run now").click()
    log = page.get_by_role("log")
    await expect(log).to_contain_text("line 2\n")
    await asyncio.to_thread(node.stop, 60)
    await expect(page.get_by_text("is not responding.")).to_be_visible()
    await asyncio.to_thread(node.start)
    await expect(page.get_by_text("is not responding.")).to_be_hidden()
    seen = len(re.findall(r"line \d+\n", await log.text_content()))
    await expect(log).to_contain_text(f"line {seen + 20}\n")
    numbers = [int(number) for number in re.findall(r"line (\d+)\n", await log.text_content())]
    assert numbers == list(range(1, len(numbers) + 1))
    await kill(page)
    await expect(page.locator(".badge.state")).to_have_text("Killed")
    node_window.forgive("ERR_CONNECTION_REFUSED", "ERR_INCOMPLETE_CHUNKED_ENCODING")


@pytest.mark.full
async def test_a_page_says_that_its_job_was_deleted_by_a_colleague(node, node_window):
    page = node_window.page
    await create(node_window, "short-lived", "echo here\n")
    node_window.expect_status(404)
    node.call("DELETE", "/api/v1/jobs/short-lived")
    await expect(page.get_by_role("heading", level=1)).to_have_text("Not found")
    await expect(page.locator("main")).to_contain_text("echo here")
    await expect(button(page, "Run now")).to_have_count(0)
    await page.get_by_role("link", name="Jobs", exact=True).last.click()
    await expect(page.get_by_role("heading", level=1)).to_have_text("Jobs")
