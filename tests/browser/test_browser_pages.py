"""Pages are alive: what moves while somebody looks, types or watches."""

import pytest

from tests.support.backend.services import ADMIN
from tests.support.web.browser_window import expect

pytestmark = [pytest.mark.browser, pytest.mark.asyncio(loop_scope="session")]


@pytest.mark.parametrize("desk_window", [{"forced_colors": "active"}], indirect=True)
async def test_states_stay_visible_with_forced_colours(desk_window):
    await desk_window.go("/jobs?q=tag%3Aprod")
    strip = desk_window.page.get_by_role("img", name="Last 5 runs: 4 succeeded, 1 lost")
    await expect(strip).to_be_visible()
    await expect(desk_window.page.get_by_role("img", name="Failed", exact=True)).to_be_visible()


async def test_the_filter_follows_the_typing_and_keeps_the_focus_and_the_url(desk_window):
    page = desk_window.page
    await desk_window.go("/jobs")
    box = page.get_by_label("Search jobs")
    await box.press_sequentially("tag:backup")
    await expect(page.get_by_role("button", name="All 1", exact=True)).to_be_visible()
    await expect(page).to_have_url(desk_window.base + "/jobs?q=tag%3Abackup")
    await expect(box).to_be_focused()
    await expect(box).to_have_value("tag:backup")
    await page.reload()
    await expect(page.get_by_role("button", name="All 1", exact=True)).to_be_visible()


async def test_a_dialog_asks_first_keeps_the_focus_and_gives_it_back(desk_window, backend):
    page = desk_window.page
    await desk_window.go(f"/runs/{backend.run_ids['live']}")
    kill = page.get_by_role("button", name="Kill", exact=True)
    await kill.focus()
    await page.keyboard.press("Enter")
    dialog = page.get_by_role("dialog")
    await expect(dialog.get_by_role("button", name="Let it run")).to_be_focused()
    await page.keyboard.press("Escape")
    await expect(dialog).to_be_hidden()
    await expect(kill).to_be_focused()
    assert (await backend.services.runs.get(ADMIN, backend.run_ids["live"])).kill is None


async def test_the_first_tab_offers_to_skip_to_the_content(desk_window):
    page = desk_window.page
    await desk_window.go("/jobs")
    await page.keyboard.press("Tab")
    await expect(page.get_by_role("link", name="Skip to content")).to_be_focused()
    await page.keyboard.press("Enter")
    await expect(page.locator("main")).to_be_focused()


async def test_a_page_shows_what_happens_while_it_is_open(desk_window, backend):
    page = desk_window.page
    await desk_window.go("/jobs/resting")
    await expect(page.locator(".badge.state")).to_have_text("Paused")
    await backend.services.jobs.resume(ADMIN, "resting")
    await expect(page.locator(".badge.state")).to_have_text("Not run yet")
    await expect(page.get_by_role("button", name="Resume")).to_have_count(0)
    await backend.services.jobs.pause(ADMIN, "resting")
    await expect(page.locator(".badge.state")).to_have_text("Paused")


async def test_an_update_has_only_what_changed_and_keeps_the_list_usable(desk_window, backend):
    page = desk_window.page
    async with page.expect_response(lambda it: "x-croncord-parts" in it.request.headers) as first:
        await desk_window.go("/jobs")
    whole = await (await first.value).text()
    row = page.get_by_role("row").filter(has=page.get_by_role("link", name="resting", exact=True))
    box = row.get_by_role("checkbox")
    await box.check()
    responses = []
    page.on("response", lambda it: it.url.endswith("/jobs") and responses.append(it))
    await backend.services.jobs.resume(ADMIN, "resting")
    await expect(row.get_by_role("img", name="Not run yet")).to_be_visible()
    assert len(await responses[-1].text()) < len(whole) / 4
    await expect(box).to_be_checked()
    await expect(box).to_be_focused()
    times = await page.locator("time[data-relative]").all_inner_texts()
    assert times
    assert all(times)
    await backend.services.jobs.pause(ADMIN, "resting")
    await row.get_by_role("button", name="More actions").click()
    await row.get_by_role("button", name="Resume").click()  # with the update's CSRF token
    await expect(page.get_by_text("Job resting resumed.")).to_be_visible()


async def test_the_page_of_a_job_refreshes_only_for_that_job(desk_window, backend):
    page, indexes = desk_window.page, []

    def is_refresh(request):
        return "x-croncord-index" in request.headers

    async with page.expect_request(is_refresh):
        await desk_window.go("/jobs/resting")
    page.on("request", lambda request: indexes.append(request.headers.get("x-croncord-index")))
    batches = backend.services.live.follow(ADMIN)
    await anext(batches)
    other = await backend.job("unrelated")
    while other.id not in ((batch := await anext(batches)).jobs or ()):
        pass
    await batches.aclose()
    async with page.expect_request(is_refresh):
        await backend.services.jobs.resume(ADMIN, "resting")
    assert str(batch.log_index) not in indexes


async def test_output_with_colours_arrives_while_one_watches(desk_window, backend):
    page = desk_window.page
    run = await backend.run("by hand")
    await backend.launch(run.id)
    await desk_window.go(f"/runs/{run.id}")
    await backend.write(run.id, b"\x1b[32mgreen\x1b[0m <i>\nProceed? ")
    log = page.get_by_role("log")
    await expect(log.locator(".f2")).to_have_text("green")
    await expect(log).to_contain_text("green <i>\nProceed? ")
    await backend.write(run.id, b"yes\n")
    await expect(log).to_contain_text("Proceed? yes\n")
    await backend.finish(run.id, "failed")
    await expect(page.locator(".badge.state")).to_have_text("Failed")
    await expect(page.locator("main")).to_contain_text("Exit code 1")


async def test_the_kill_confirmation_shows_what_the_run_is_doing(desk_window, backend):
    run = await backend.run("by hand")
    await desk_window.go(f"/runs/{run.id}")
    question = desk_window.page.get_by_role("dialog", name="Kill this run?")
    words = desk_window.page.locator("#kill p")
    await expect(words).to_contain_text("This run has not started yet.")
    await backend.launch(run.id)
    await expect(words).to_contain_text("sends SIGTERM to all processes")
    await desk_window.page.get_by_role("button", name="Kill", exact=True).click()
    await expect(question).to_be_visible()
    await backend.finish(run.id)


async def test_nine_tabs_with_live_output_are_all_alive(desk_window, backend):
    pages = [desk_window.page]
    pages += [await desk_window.context.new_page() for _ in range(8)]
    for page in pages:
        await page.goto(f"{desk_window.base}/runs/{backend.run_ids['live']}")
        await expect(page.get_by_role("log")).to_contain_text("line 2\n")
    await backend.write(backend.run_ids["live"], b"for all\n")
    for page in pages:
        await expect(page.get_by_role("log")).to_contain_text("for all\n")
    tenth = await desk_window.context.new_page()
    await tenth.goto(f"{desk_window.base}/jobs")
    await expect(tenth.get_by_role("heading", level=1)).to_have_text("Jobs")


async def test_custom_time_range_applies_until_another_range_is_selected(desk_window):
    page = desk_window.page
    await desk_window.go("/runs")
    ranges, before = page.get_by_label("Time range"), page.get_by_label("Before", exact=True)
    await expect(before).to_be_hidden()
    await ranges.select_option(label="Custom range")
    await before.fill("520w")
    await expect(page.get_by_text("No runs match.")).to_be_visible()
    await ranges.select_option(label="Last night")
    await expect(page).to_have_url(desk_window.base + "/runs?range=night")
    await expect(before).to_be_hidden()


async def test_the_tab_title_counts_the_problems_that_need_attention(desk_window, backend):
    await desk_window.go("/help")
    count, title = (await desk_window.page.title()).removeprefix("(").split(") ")
    await backend.job("one more")
    await backend.ran("one more", state="failed")
    await expect(desk_window.page).to_have_title(f"({int(count) + 1}) {title}")


@pytest.mark.full
async def test_a_problem_is_acknowledged_and_its_job_muted_with_notes(desk_window, backend):
    await backend.job("fragile", pause_after_failures=1)
    await backend.ran("fragile", state="failed")
    await desk_window.go("/")
    page = desk_window.page
    row = page.get_by_role("row").filter(has_text="was paused after too many failures")
    for action, note in (("Mute", "supplier is down"), ("Acknowledge", "disk <b>ordered")):
        await row.get_by_role("button", name="More actions").click()
        await row.get_by_role("link", name=action).click()
        await page.get_by_label("Note").fill(note)
        await page.get_by_role("button", name=action, exact=True).click()
    await page.get_by_text("1 acknowledged: fragile").click()
    await expect(row).to_contain_text("disk <b>ordered")
    await row.get_by_role("button", name="More actions").click()
    await expect(row.get_by_role("button", name="Unmute")).to_be_visible()
    await desk_window.go("/jobs/fragile")
    await expect(page.get_by_text("supplier is down")).to_be_visible()
    await page.get_by_role("button", name="Resume").click()
    await expect(page.get_by_text("Job fragile resumed.")).to_be_visible()
    await expect(page.get_by_text("too many failures")).to_have_count(0)


@pytest.mark.parametrize("width", [320, 390])
async def test_the_five_menu_entries_are_on_one_row_of_a_phone(desk_window, width):
    await desk_window.page.set_viewport_size({"width": width, "height": 844})
    await desk_window.go("/")
    links = desk_window.page.get_by_role("navigation", name="Main").get_by_role("link")
    await expect(links).to_have_text(["Overview", "Jobs", "Runs", "Nodes", "Settings"])
    boxes = [await it.bounding_box() for it in await links.all()]
    assert len({it["y"] for it in boxes}) == 1
    assert boxes[-1]["x"] + boxes[-1]["width"] <= width
