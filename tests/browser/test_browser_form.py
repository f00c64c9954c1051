"""Forms: preview while typing, errors next to their fields, and nothing typed is lost."""

import asyncio
import json
import re
from types import SimpleNamespace

import pytest

from croncord.domain.jobs.validation import read_job
from croncord.features.notifications.operations import ChannelDefinition
from croncord.features.notifications.service import NotificationService
from croncord.web.pages.preferences import CommonRoutes
from tests.support.backend.many_nodes import crowd_of_nodes
from tests.support.backend.services import ADMIN, PASSWORD
from tests.support.waiting import eventually
from tests.support.web.browser_window import expect
from tests.support.web.job_form import add_setting

pytestmark = [pytest.mark.browser, pytest.mark.asyncio(loop_scope="session")]


def button(page, name):
    return page.get_by_role("button", name=name, exact=True)


async def add(tab, search):
    """Add the first setting that a search finds, with the keyboard."""
    await tab.fill("Add a setting", search)
    await tab.press("Enter")


async def test_the_preview_follows_the_typing_and_warns_of_clock_changes(desk_tab):
    await desk_tab.go("/jobs/new")
    await desk_tab.fill("Schedule", "30 2 * * *")
    await desk_tab.see("At 02:30 every day (UTC).")
    await desk_tab.fill("Time zone", "Europe/Berlin")
    await desk_tab.see("02:30 does not exist in Europe/Berlin")
    await desk_tab.click("Examples")
    await desk_tab.click("Every 5 minutes")
    await desk_tab.see("Every 5 minutes.")
    await desk_tab.fill("Schedule", "@daily\n@weekly\n@monthly")
    await desk_tab.until("((it) => it.scrollHeight <= it.clientHeight)(document.activeElement)")


async def test_an_invalid_schedule_is_reported_while_typing_and_when_saving_and_the_input_stays(
    desk_tab,
):
    await desk_tab.go("/jobs/new")
    await desk_tab.fill("Name", "typed")
    await desk_tab.fill("Script", "echo 'kept & <sound>'\n")
    await add(desk_tab, "description")
    await desk_tab.fill("Description", "also kept")
    await desk_tab.fill("Schedule", "0 25 * * *")
    await desk_tab.see("hour: 25 is not between 0 and 23")
    await desk_tab.until("document.getElementById('f-schedule').ariaInvalid === 'true'")
    await desk_tab.click("Save")
    await desk_tab.see("1 error to fix")
    await desk_tab.until("document.activeElement.name === 'schedule'")
    await desk_tab.see("hour: 25 is not between 0 and 23")
    await desk_tab.holds("Schedule", "0 25 * * *")
    await desk_tab.holds("Name", "typed")
    await desk_tab.holds("Script", "echo 'kept & <sound>'\n")
    await desk_tab.holds("Description", "also kept")
    await desk_tab.run("document.querySelector('.problems a').focus()")
    await desk_tab.press("Enter")  # on the link to the field
    await desk_tab.until("document.activeElement.name === 'schedule'")


async def test_a_script_is_written_as_in_an_editor(desk_tab):
    await desk_tab.go("/jobs/new")
    await desk_tab.fill("Script", "if true\nthen\n")
    await desk_tab.press("Tab")
    await desk_tab.type("ls\necho")
    await desk_tab.holds("Script", "if true\nthen\n    ls\n    echo")
    await desk_tab.press("Shift", "Tab")
    await desk_tab.type(" 1")
    await desk_tab.holds("Script", "if true\nthen\n    ls\necho 1")
    await desk_tab.press("Control", "a")
    await desk_tab.press("Tab")
    await desk_tab.holds("Script", "    if true\n    then\n        ls\n    echo 1")
    await desk_tab.run("document.execCommand('undo')")  # not each of them has a key for it
    await desk_tab.holds("Script", "if true\nthen\n    ls\necho 1")
    await desk_tab.until("document.querySelector('.numbers').textContent === '1\\n2\\n3\\n4'")
    await desk_tab.press("Escape")
    await desk_tab.press("Tab")
    await desk_tab.until("document.activeElement.name === 'script_file'")
    await desk_tab.press("Shift", "Tab")
    await desk_tab.press("Shift", "Tab")  # who only comes by goes on
    await desk_tab.until("!['script', 'script_file'].includes(document.activeElement.name)")
    await desk_tab.holds("Script", "if true\nthen\n    ls\necho 1")


async def test_the_url_template_writes_the_script_and_can_be_undone(desk_window, backend):
    page = desk_window.page
    await desk_window.go("/jobs/new")
    await page.get_by_label("Name", exact=True).fill("calls")
    script = page.get_by_label("Script", exact=True)
    await script.fill("echo mine")
    await page.get_by_role("link", name="Call a URL").click()
    for path in ("first", "second"):
        await page.get_by_label("URL", exact=True).fill(f"http://localhost/{path}")
        await button(page, "Write script").click()
        await expect(script).to_have_value(re.compile(f"url='http://localhost/{path}'"))
    await button(page, "Restore previous script").click()
    await expect(script).to_have_value("echo mine")
    await button(page, "Write script").click()
    await expect(script).not_to_have_value("echo mine")
    edited = f"{await script.input_value()}echo done\n"
    await script.fill(edited)
    await page.get_by_label("URL", exact=True).press("Enter")
    await expect(page.get_by_role("heading", level=1)).to_have_text("calls")
    assert backend.replica.state.job_named("calls").spec.script == edited


async def test_a_script_is_checked_while_it_is_typed(desk_tab):
    await desk_tab.go("/jobs/new")
    await desk_tab.fill("Script", "\n#!/bin/sh\n")
    await desk_tab.see("the shebang (`#!`) is ignored because it is not at the very start")
    await desk_tab.click("line 2")
    await desk_tab.until("document.activeElement.selectionStart === 1")
    await desk_tab.fill("Script", "#!/bin/sh\n")
    await desk_tab.until("!document.getElementById('script-findings').innerText.trim()")


TONES = """[...document.querySelectorAll('.picture .tone')].map(
  (it) => `${it.className.split('t-')[1]}: ${it.textContent.trim()}`).join('; ')"""


WORK_PER_KEY = """(() => {
  const KEYS = 20, { matchAll } = window.String.prototype, { createElement } = document;
  const numbers = new MutationObserver(() => {});
  numbers.observe(document.querySelector('.numbers'), { childList: true });
  let tokens = 0, elements = 0;
  window.String.prototype.matchAll = function* (pattern) {
    for (const match of matchAll.call(this, pattern)) { tokens += 1; yield match; }
  };
  document.createElement = (tag) => { elements += 1; return createElement.call(document, tag); };
  for (let i = 0; i < KEYS; i += 1) document.activeElement.dispatchEvent(new Event('input'));
  window.String.prototype.matchAll = matchAll;
  delete document.createElement;
  return { tokens: tokens / KEYS, elements: elements / KEYS, renumbered: numbers.takeRecords().length };
})()"""
"""How many tokens the editor reads and how many elements it creates for one key press."""


async def test_a_script_has_colours_and_says_at_its_line_what_is_wrong(desk_tab):
    await desk_tab.go("/jobs/new")
    await desk_tab.fill("Script", "\n#!/bin/sh\nif ls $HOME # don't\nthen echo 'a # b'\n")
    await desk_tab.until("document.querySelector('.picture .t-bad')")
    told = await desk_tab.run(TONES)
    assert told.startswith(
        "soft: #!/bin/sh; bad: ← the shebang (`#!`) is ignored because it is not at the very start"
    )
    assert told.endswith("run: if; warn: $HOME; soft: # don't; run: then; ok: 'a # b'")
    await desk_tab.fill("Script", "#!/usr/bin/env python3\nfor x in '''a\nb''': pass # c\n")
    await desk_tab.until("!document.querySelector('.picture .t-bad')")
    told = "soft: #!/usr/bin/env python3; run: for; run: in; ok: '''a\nb'''; run: pass; soft: # c"
    assert await desk_tab.run(TONES) == told


async def test_a_long_script_is_written_without_waiting(desk_tab):
    line = "if [ -e \"$DIR/a b\" ]; then echo 'it is there' | tee -a /var/log/there; fi # so on\n"
    await desk_tab.go("/jobs/new")
    await desk_tab.fill("Script", "cat <<END\nit's\nEND\n")
    await desk_tab.run(
        "((it, text) => { it.value += text; it.scrollTop = it.scrollHeight; })"
        "(document.activeElement, arguments[0].repeat(5000) + 'x'.repeat(500))",
        line,
    )
    await desk_tab.type("\n'it")
    await desk_tab.until("document.querySelector('.picture').textContent.endsWith(\"x\\n'it\")")
    assert (await desk_tab.run(TONES)).endswith("soft: # so on; ok: 'it")
    assert await desk_tab.run("document.querySelectorAll('.picture *').length") < 1500
    work = await desk_tab.run(WORK_PER_KEY)
    assert 0 < work["tokens"] < 4000, work  # the script has 45,000
    assert 0 < work["elements"] < 1500, work
    assert work["renumbered"] == 0, work
    widths = "[document.activeElement, document.querySelector('.picture pre')].map((it) => it.scrollWidth)"
    await desk_tab.until(f"(([box, it]) => Math.abs(box - it) < 20)({widths})")


async def test_a_window_that_gets_narrow_never_scrolls_sideways_for_the_scripts_colours(desk_tab):
    await desk_tab.go("/jobs/new")
    await desk_tab.run("document.querySelector('textarea[name=script]').focus()")
    await desk_tab.type("echo hi")
    await desk_tab.until("document.querySelector('.picture pre')")
    painted_when_wide = "document.querySelector('.picture').style.width = '3000px'"
    wider = "document.documentElement.scrollWidth > document.documentElement.clientWidth"
    assert not await desk_tab.run(f"({painted_when_wide}, {wider})")


async def test_a_script_is_tried_beside_the_form(desk_tab, backend):
    await desk_tab.go("/jobs/new")
    await desk_tab.fill("Name", "not saved yet")
    await desk_tab.fill("Script", "echo trying\n")
    for state, words in (("succeeded", "Succeeded"), ("failed", "Failed, exit 1")):
        before = {*backend.replica.state.open_runs}
        await desk_tab.click("Test run")
        await desk_tab.see("No logs yet.")
        (run,) = {*backend.replica.state.open_runs} - before
        await backend.launch(run)
        await backend.write(run, f"40%\nit {state}\n".encode())
        await desk_tab.see(f"it {state}")
        await backend.finish(run, state)
        await desk_tab.see(words)
    assert await desk_tab.run("document.querySelectorAll('.log').length") == 1
    await desk_tab.click("Test run")
    await desk_tab.see("No logs yet.")
    await desk_tab.click("Kill")
    await desk_tab.see("Killed")
    await desk_tab.holds("Name", "not saved yet")
    await desk_tab.holds("Script", "echo trying\n")
    assert backend.replica.state.job_named("not saved yet") is None


async def test_what_was_typed_is_there_after_back(desk_tab):
    await desk_tab.go("/jobs/new")
    await desk_tab.fill("Name", "typed")
    await desk_tab.fill("Script", "echo hours of work")
    await add(desk_tab, "nodes")
    await desk_tab.click("n1")
    await desk_tab.click("Runs")
    await desk_tab.until("location.pathname === '/runs'")
    await desk_tab.back()
    await desk_tab.holds("Name", "typed")
    await desk_tab.holds("Script", "echo hours of work")
    await desk_tab.holds("Run on", "node:n1")
    await add(desk_tab, "description")
    await desk_tab.fill("Description", "and more")  # the draft is that of the whole form
    await desk_tab.go("/jobs/new")
    await desk_tab.click("Restore draft")
    await desk_tab.holds("Name", "typed")
    await desk_tab.holds("Description", "and more")
    await desk_tab.holds("n1", True)


async def test_a_draft_is_kept_until_the_job_is_saved(desk_tab, backend):
    job = await backend.job("tidy")
    await desk_tab.go("/jobs/tidy/edit")
    await desk_tab.fill("Script", "echo hours of work")
    await backend.services.jobs.delete(ADMIN, job.id)
    await desk_tab.click("Save")
    await desk_tab.see("Job tidy was deleted.")
    await desk_tab.ready()
    await desk_tab.click("Restore")
    await desk_tab.see("Job tidy restored.")
    await desk_tab.ready()
    await desk_tab.go("/jobs/tidy/edit")
    assert await desk_tab.run("!document.getElementById('draft').hidden")
    await desk_tab.click("Restore draft")
    await desk_tab.holds("Script", "echo hours of work")
    await desk_tab.click("Save")
    await desk_tab.see("Saved as version")
    await desk_tab.ready()
    assert "hours of work" not in await desk_tab.run("JSON.stringify(sessionStorage)")


async def test_back_leads_to_the_values_that_a_run_was_started_with(desk_tab, backend):
    name = f"asks in {desk_tab.name}"
    kinds = {
        "NOTE": "text",
        "AMOUNT": "number",
        "KEY": "secret",
        "DRY": "boolean",
        "FULL": "boolean",
    }
    asked = [{"name": it, "kind": kind} for it, kind in kinds.items()]
    asked[3]["default"] = True
    await backend.job(name, schedule="@manual", parameters=asked)
    await desk_tab.go(f"/jobs/{name}/run")
    for label, typed in (("NOTE", "a & b"), ("AMOUNT", "1,5"), ("KEY", "hush-hush")):
        await desk_tab.fill(label, typed)
    style = "getComputedStyle(document.getElementsByName('secret.KEY')[0])"
    assert await desk_tab.run(f"{style}.getPropertyValue('-webkit-text-security')") == "disc"
    await desk_tab.click("DRY")
    await desk_tab.click("FULL")
    await desk_tab.click("Run")
    await desk_tab.see("AMOUNT=1.5")
    await desk_tab.back()
    for label, held in (("NOTE", "a & b"), ("AMOUNT", "1,5"), ("DRY", False), ("FULL", True)):
        await desk_tab.holds(label, held)
    assert "hush" not in await desk_tab.run("JSON.stringify(sessionStorage)")
    await desk_tab.click("FULL")
    await desk_tab.click("Run")
    await desk_tab.see("FULL=false")
    await desk_tab.go(f"/jobs/{name}/run")  # who does not come back begins anew
    await desk_tab.until("document.getElementsByName('parameters.NOTE')[0].value === ''")


async def test_after_back_a_job_is_not_saved_over_a_version_that_came_meanwhile(desk_tab, backend):
    name = f"shared in {desk_tab.name}"
    await backend.job(name, schedule="@manual")
    await desk_tab.go(f"/jobs/{name}/edit")
    await add(desk_tab, "description")
    await desk_tab.fill("Description", "mine")
    await desk_tab.click("Runs")
    await desk_tab.until("location.pathname === '/runs'")
    await backend.services.jobs.patch(ADMIN, name, {"description": "theirs"})
    await desk_tab.back()
    await desk_tab.holds("Description", "mine")
    await desk_tab.click("Save")
    await desk_tab.see("Version 2 was saved after you opened this form")
    assert (await backend.services.jobs.get(ADMIN, name)).description == "theirs"


@pytest.fixture
def held_polls(monkeypatch):
    """Hold the status polls of open pages until `release` is set. Request it before the server."""
    held = SimpleNamespace(count=0, release=asyncio.Event())
    respond = CommonRoutes.pulse

    async def pulse(self, request):
        held.count += 1
        await held.release.wait()
        return await respond(self, request)

    monkeypatch.setattr(CommonRoutes, "pulse", pulse)
    return held


async def test_leaving_during_a_poll_does_not_block_saving_after_back(
    held_polls, desk_tab, backend
):
    try:
        await desk_tab.go("/jobs/crm-sync/edit")
        await add(desk_tab, "description")
        await desk_tab.fill("Description", "mine")
        await eventually(lambda: held_polls.count, "a poll")
        await desk_tab.click("Runs")
        await desk_tab.until("location.pathname === '/runs'")
    finally:
        held_polls.release.set()
    await desk_tab.back()
    assert not await desk_tab.run("document.body.innerText.includes('is not responding')")
    await desk_tab.holds("Description", "mine")
    await desk_tab.click("Save")
    await desk_tab.until("location.pathname === '/jobs/crm-sync'")
    assert backend.replica.state.job_named("crm-sync").spec.description == "mine"


async def test_a_filter_follows_the_typing_and_is_there_after_back(desk_tab):
    await desk_tab.go("/jobs")
    await desk_tab.fill("Search jobs", "tag:backup")
    await desk_tab.see("All 1")
    await desk_tab.until("location.search === '?q=tag%3Abackup'")
    await desk_tab.click("nightly backup")
    await desk_tab.until("location.pathname.startsWith('/jobs/')")
    await desk_tab.back()
    await desk_tab.holds("Search jobs", "tag:backup")
    await desk_tab.see("All 1")


async def test_the_theme_changes_without_losing_what_is_typed(desk_tab):
    await desk_tab.go("/jobs/new")
    await desk_tab.fill("Name", "typed")
    await desk_tab.click("Account and display settings")
    assert await desk_tab.run("document.getElementById('menu').offsetHeight") < 500  # of 860
    await desk_tab.click("Dark")
    await desk_tab.until("document.documentElement.dataset.theme === 'dark'")
    await desk_tab.holds("Name", "typed")
    await desk_tab.press("Escape")
    await desk_tab.until("document.activeElement.ariaLabel === 'Account and display settings'")
    await desk_tab.go("/jobs")
    await desk_tab.until("document.documentElement.dataset.theme === 'dark'")


SEARCHES = {
    "env": "environment",
    "memory": "limits.memory_bytes",
    "docker": "container.image",
    "holiday": "calendars",
    "workdays": "business_days.calendars",
    "overlap": "overlap",
    "tag": "tags",
    "nodes": "target.nodes",
    "user": "user",
    "secret": "secrets",
    "backoff": "retries.backoff",
    "limits.open_files": "limits.open_files",
    "time limit": "timeout_seconds",
    "sla": "must_end_by",
    "run after a reboot": "target.on_boot",
}


async def test_a_search_adds_its_first_result_and_focuses_the_field(desk_window, backend):
    page = desk_window.page
    await backend.put_calendar("freeze", {"weekdays": ["sun"]})
    await desk_window.go("/jobs/new")
    search = page.get_by_role("combobox", name="Add a setting")
    await expect(button(page, "Save")).to_be_in_viewport(ratio=1)
    for words, name in SEARCHES.items():
        await search.fill(words)
        await search.press("Enter")
        await expect(page.locator(":focus")).to_have_attribute("name", name)
        await expect(page.locator(":focus")).to_be_in_viewport()
    await search.fill("xyzzy")
    await search.press("Enter")
    await expect(page.get_by_text("No setting matches.")).to_be_visible()
    await expect(page).to_have_url(desk_window.base + "/jobs/new")
    assert await page.evaluate("sessionStorage.length") == 0


async def test_the_settings_are_browsed_with_the_keyboard(desk_window):
    page = desk_window.page
    await desk_window.go("/jobs/new")
    search = page.get_by_role("combobox", name="Add a setting")
    await search.press("ArrowDown")
    await expect(page.get_by_role("group", name="Limits")).to_contain_text("Memory limit")
    await search.press("Escape")
    await expect(page.get_by_role("listbox", name="Settings")).to_be_hidden()
    for key in ("ArrowDown",) * 4 + ("ArrowUp", "Enter"):
        await search.press(key)
    await expect(page.get_by_label("Description", exact=True)).to_be_focused()


async def test_add_a_setting_is_on_the_first_screen_of_a_long_form(desk_window):
    await desk_window.go("/jobs/resting/edit")
    search = desk_window.page.get_by_role("combobox", name="Add a setting")
    await expect(search).to_be_in_viewport(ratio=1)
    await add_setting(desk_window.page, "Parameters")
    await expect(desk_window.page.locator(":focus")).to_have_text("Parameter 1: CUSTOMER")


async def test_an_error_shows_and_focuses_its_setting(desk_window):
    page = desk_window.page
    desk_window.expect_status(422)
    await desk_window.go("/jobs/crm-sync/edit")
    nice = page.get_by_label("Nice", exact=True)
    await page.locator("#f-nice").evaluate("(it) => { it.value = 'x'; }")
    await button(page, "Test run").click()
    await expect(nice).to_be_hidden()
    await page.locator("#trial").get_by_role("link", name="Nice").click()
    await expect(nice).to_be_focused()
    async with page.expect_navigation():
        await button(page, "Save").click()
    await expect(nice).to_be_focused()
    await page.locator("#f-umask").evaluate(
        "(it) => { it.setCustomValidity('wrong'); it.reportValidity(); }"
    )
    await expect(page.get_by_label("Umask")).to_be_focused()


async def test_run_on_and_the_nodes_follow_each_other(desk_window, backend):
    page = desk_window.page
    await desk_window.go("/jobs/crm-sync/edit")
    run_on, n1 = page.get_by_label("Run on", exact=True), page.get_by_label("n1", exact=True)
    await run_on.select_option("n2")
    await expect(n1).to_be_hidden()
    await run_on.select_option("Selected nodes…")
    await expect(n1).to_be_focused()
    await n1.check()
    await page.get_by_label("n2", exact=True).uncheck()
    await expect(run_on).to_have_value("node:n1")
    await run_on.select_option("Every node")
    await expect(n1).not_to_be_checked()
    async with page.expect_navigation():
        await button(page, "Save").click()
    target = backend.replica.state.job_named("crm-sync").spec.target
    assert (target.nodes, target.every_node) == ((), True)


async def test_nodes_of_a_large_cluster_are_found_by_typing(desk_window, backend):
    page, name = desk_window.page, "web-057.fra.shop.example"
    crowd_of_nodes(backend, 60)
    await desk_window.go("/jobs/crm-sync/edit")
    await page.get_by_label("Run on", exact=True).select_option("Selected nodes…")
    await page.keyboard.type("057")
    await button(page, name).click()
    async with page.expect_navigation():
        await button(page, "Save").click()
    assert backend.replica.state.job_named("crm-sync").spec.target.nodes == (name,)
    await desk_window.go("/jobs/crm-sync/edit")
    await expect(page.get_by_label("Run on", exact=True)).to_have_value(f"node:{name}")
    await page.get_by_label("Run on", exact=True).select_option("Any node")
    async with page.expect_navigation():
        await button(page, "Save").click()
    assert backend.replica.state.job_named("crm-sync").spec.target.nodes == ()


async def test_the_sentence_about_alerts_follows_the_fields(desk_window, backend):
    page = desk_window.page
    channel = ChannelDefinition(channel="ops", body={"kind": "webhook", "url": "http://localhost"})
    await backend.services.get(NotificationService).put_channel(ADMIN, channel)
    await desk_window.go("/jobs/new")
    sentence = page.locator("#alert-sentence")
    await expect(sentence).to_have_text("No alerts are sent, because no channel is selected.")
    await page.get_by_text("Change", exact=True).click()
    await page.get_by_label("ops", exact=True).check()
    await page.get_by_label("Late alert after").fill("26h")
    await expect(sentence).to_have_text(
        "ops is notified if a run fails, is lost or cannot start, or if no run succeeds for 26h."
    )


async def test_a_windows_script_is_dropped_on_the_box_and_saved_with_plain_line_ends(
    desk_window, backend, tmp_path
):
    page = desk_window.page
    dropped = tmp_path / "report.sh"
    dropped.write_bytes(b"\xef\xbb\xbf#!/bin/sh\r\necho dropped\r\n")
    await desk_window.go("/jobs/new")
    await page.get_by_label("Name", exact=True).fill("dropped")
    script = page.get_by_label("Script", exact=True)
    await script.scroll_into_view_if_needed()
    box = await script.bounding_box()
    drag = {"x": box["x"] + 50, "y": box["y"] + 50}
    drag["data"] = {"items": [], "files": [str(dropped)], "dragOperationsMask": 1}
    hand = await desk_window.context.new_cdp_session(page)
    for what in ("dragEnter", "dragOver", "drop"):
        await hand.send("Input.dispatchDragEvent", {"type": what, **drag})
    await expect(page.get_by_text("the line endings are converted to LF.")).to_be_visible()
    await expect(script).to_have_value("#!/bin/sh\necho dropped\n")
    await button(page, "Save").click()
    await expect(page.get_by_role("heading", level=1)).to_have_text("dropped")
    job = await backend.services.jobs.get(ADMIN, "dropped")
    assert job.script == "#!/bin/sh\necho dropped\n"


async def test_a_new_job_with_dependencies_gets_warnings_and_loses_the_default_schedule(desk_tab):
    await desk_tab.go("/jobs/new")
    await desk_tab.fill("Name", "dependent")
    await desk_tab.fill("Script", "true\n")
    await add(desk_tab, "depends")
    await desk_tab.fill("Upstream job", "etl-strat")
    await desk_tab.see("The hourly schedule was changed to @manual")
    await desk_tab.holds("Schedule", "@manual")
    await desk_tab.click("Save")
    await desk_tab.see("Saved as version 1.")
    await desk_tab.see("Upstream job 'etl-strat' does not exist yet.")


async def test_picked_values_are_saved_and_can_be_copied_while_the_node_is_down(
    desk_window, backend
):
    page = desk_window.page
    await backend.job(
        "template",
        tags=["a, b"],
        environment={"TEXT": 'two\n"lines"', "QUERY": "a=b"},
        target={"labels": {"disk": "ssd", "zone": "eu"}, "nodes": ["n1", "n2"]},
        retries={"count": 2, "backoff": 1.5},
        parameters=[{"name": "MODE", "pattern": "[a-z]+", "default": "full"}],
        wait_for=["nightly backup:previous", "/in/{date}.csv,min_bytes=1,steady=1m"],
        for_each=["eu", "a, b"],
        rollout={"batch": "50%", "max_failures": 0},
        exit_codes={"warning": [23, 24]},
    )
    await desk_window.go("/jobs/new?from=template")
    await page.get_by_label("Schedule", exact=True).fill("weekdays 8:00")
    await expect(page.locator("#preview")).to_contain_text("0 8 * * 1-5")
    await page.get_by_label("Tags").fill('"a, b", back')
    await button(page, "backup").click()
    await add_setting(page, "Depends on")
    await page.get_by_label("Upstream job").fill("NIGHTLY")
    await expect(page.locator(".upstream .suggestions")).to_have_text("nightly backup")
    await page.keyboard.press("Enter")
    await page.keyboard.press("Enter")
    await page.get_by_label("Condition", exact=True).select_option("fails")
    await page.get_by_text("Parameter 1:").click()
    parameter = page.get_by_role("group", name="Parameter 1")
    await expect(parameter.get_by_label("Choices")).to_be_hidden()
    await parameter.get_by_label("Type").select_option("Choice")
    await parameter.get_by_label("Choices").fill("full, quick")
    await expect(parameter.get_by_label("Pattern")).to_be_hidden()

    await page.evaluate(
        "() => { window.online = fetch; fetch = () => Promise.reject(new TypeError()); }"
    )
    await page.get_by_label("Name", exact=True).fill("picked")
    await page.get_by_text("Job file", exact=True).click()
    await button(page.locator(".job-file"), "Copy as job file").click()
    await expect(button(page, "Copied")).to_be_visible()
    (copied,) = json.loads(await page.locator("#job-file").text_content())["jobs"]
    await page.evaluate("() => { fetch = window.online; }")
    await expect(page.locator(".offline")).to_be_hidden()
    await button(page, "Save").click()
    await expect(page.get_by_role("heading", level=1)).to_have_text("picked")
    job = backend.replica.state.job_named("picked").spec
    assert (job.tags, job.after[0].on) == (("a, b", "backup"), "failure")
    assert read_job(copied) == job


async def test_back_after_a_resubmitted_form_shows_the_form(desk_window):
    page = desk_window.page
    desk_window.expect_status(401)
    await desk_window.go("/jobs/new")
    await page.get_by_label("Name", exact=True).fill("resubmitted")
    await page.get_by_label("Script", exact=True).fill("true")
    await desk_window.context.clear_cookies()
    await button(page, "Save").click()
    await page.get_by_label("Username").fill("ada")
    await page.get_by_label("Password", exact=True).fill(PASSWORD)
    await button(page, "Sign in").click()
    await page.wait_for_url("**/login")
    await button(page, "Submit").click()
    await expect(page.get_by_role("heading", level=1)).to_have_text("resubmitted")
    for _ in range(2):
        await page.go_back()
        await expect(page.get_by_role("heading", level=1)).to_have_text("New job")
