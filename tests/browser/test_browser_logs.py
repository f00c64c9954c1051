"""A run's output in every browser: followed while it comes, links to lines, the search, very much of it."""

import asyncio

import pytest

from tests.support.backend.services import STDERR
from tests.support.web.browser_window import expect

pytestmark = [pytest.mark.browser, pytest.mark.asyncio(loop_scope="session")]

MANY = 40_000
NUMBERS = "[...document.querySelectorAll('.log a')].map((it) => Number(it.textContent))"
MARKED = "[...document.querySelectorAll('.log a.on')].map((it) => it.textContent).join()"
IN_VIEW = """((line, log) => line && line.top >= log.top && line.bottom <= log.bottom)(
  document.getElementById(arguments[0])?.getBoundingClientRect(),
  document.querySelector('.log').getBoundingClientRect())"""

FIRST_IN_VIEW = """((top) => Number([...document.querySelectorAll('.log a')].find(
  (it) => it.getBoundingClientRect().top >= top).textContent))(
  document.querySelector('.log').getBoundingClientRect().top)"""


async def started(backend):
    run = await backend.run("by hand")
    await backend.launch(run.id)
    return run.id


def lines(start, count):
    return b"".join(b"line %d\n" % number for number in range(start, start + count))


async def trickle(backend, run, start, count):
    """Write line by line, as fast as a talkative script."""
    for number in range(start, start + count):
        await backend.write(run, lines(number, 1))
        await asyncio.sleep(0.005)


def cut_connections(backend):
    for connection in backend.server.handler.connections:
        if connection.transport:
            connection.transport.abort()


async def test_very_much_output_is_followed_until_the_reader_scrolls_up(desk_tab, backend):
    run = await started(backend)
    await desk_tab.go(f"/runs/{run}")
    for start in range(1, MANY, 5000):
        await backend.write(run, lines(start, 5000))
    await backend.write(run, b"::progress 100\n")
    await desk_tab.until(IN_VIEW, f"L{MANY}")
    await desk_tab.until("document.querySelector('progress').value === 100")
    assert await desk_tab.run("document.querySelectorAll('*').length") < 25_000
    await trickle(backend, run, MANY + 1, 300)
    await desk_tab.until(IN_VIEW, f"L{MANY + 300}")
    await desk_tab.holds("Follow", True)
    script = asyncio.create_task(trickle(backend, run, MANY + 301, 50))
    await desk_tab.wheel(".log", -300)
    await desk_tab.holds("Follow", False)
    await script
    await desk_tab.until("document.getElementById(arguments[0])", f"L{MANY + 350}")
    await desk_tab.until(f"!{IN_VIEW}", f"L{MANY + 350}")  # WebKit scrolls a while after the wheel
    await desk_tab.wheel(".log", -9000)
    await desk_tab.until(f"{FIRST_IN_VIEW} < {MANY}")
    read = await desk_tab.run(FIRST_IN_VIEW)
    await backend.write(run, lines(MANY + 351, 400))
    await desk_tab.until("document.getElementById(arguments[0])", f"L{MANY + 750}")
    assert abs(await desk_tab.run(FIRST_IN_VIEW) - read) < 3  # as many older lines went
    await desk_tab.click("Follow")
    await trickle(backend, run, MANY + 751, 100)
    await desk_tab.until(IN_VIEW, f"L{MANY + 850}")
    await desk_tab.holds("Follow", True)
    await desk_tab.click("Wrap")
    await desk_tab.until(
        "getComputedStyle(document.querySelector('.log pre')).whiteSpace === 'pre-wrap'"
    )
    await backend.finish(run)


async def test_after_back_and_after_a_lost_connection_each_line_is_there_once(desk_tab, backend):
    run = await started(backend)
    await backend.write(run, lines(1, 50))
    await desk_tab.go(f"/runs/{run}")
    script = asyncio.create_task(trickle(backend, run, 51, 600))
    await desk_tab.until("document.getElementById('L100')")
    await desk_tab.click("by hand")
    await desk_tab.until("location.pathname.startsWith('/jobs/')")
    await desk_tab.back()
    await desk_tab.until("document.getElementById('L200')")
    cut_connections(backend)
    await script
    cut_connections(backend)
    await backend.write(run, lines(651, 1))
    await desk_tab.until("document.getElementById('L651')")
    assert await desk_tab.run(NUMBERS) == list(range(1, 652))
    await desk_tab.holds("Follow", True)
    await backend.finish(run)
    await desk_tab.see("Finished")


async def test_a_refresh_keeps_the_progress_until_the_run_ends(desk_tab, backend):
    async def shown_after_a_refresh(zone):
        await backend.write(run, lines(1, 100))  # more than a refresh reads
        # Only a changed region is replaced, so no refresh may come between the change and the mark.
        change = f"document.cookie = 'croncord_zone={zone}; path=/'"
        await desk_tab.run(f"({change}, document.querySelector('.about time').id = 'old')")
        await desk_tab.until(f"({refresh}, !document.getElementById('old'))")
        return await desk_tab.run(shown)

    refresh = "document.dispatchEvent(new Event('croncord:refresh'))"
    shown = "document.querySelector('.progress:not([hidden]) progress')?.value ?? null"
    run = await started(backend)
    await backend.write(run, b"40%\n")
    await desk_tab.go(f"/runs/{run}")
    assert await shown_after_a_refresh("Asia/Tokyo") == 40
    await backend.write(run, b"70%\n")
    await desk_tab.until(f"({shown}) === 70")
    assert await shown_after_a_refresh("America/Lima") == 70
    await backend.finish(run)
    await desk_tab.until(f"({shown}) === null")


async def test_progress_bar_is_one_row_live_after_a_reload_and_in_a_search(desk_tab, backend):
    async def draw(start, stop):
        bar = "".join(f"\r{n}/3000|{'█' * 30}|" for n in range(start, stop + 1)).encode()
        for at in range(0, len(bar), 50_000):
            await backend.write(run, bar[at : at + 50_000])

    rows = "document.querySelector('.log').textContent.match(/\\d{1,4}\\/3000.*/g)?.join()"
    run = await started(backend)
    await draw(0, 1000)
    await desk_tab.go(f"/runs/{run}")
    await draw(1001, 3000)
    await desk_tab.until(f"{rows} === '3000/3000|{'█' * 30}|'")
    await desk_tab.go(f"/runs/{run}?find=3000/3000")
    await backend.write(run, b" ok")
    await desk_tab.until("document.querySelector('.log .hit')?.textContent.includes('| ok')")
    await desk_tab.go(f"/runs/{run}")
    await backend.write(run, b"\ndone\n")
    await desk_tab.until(f"{NUMBERS}.join() === '1,2' && {rows} === '3000/3000|{'█' * 30}| ok'")


async def test_numbers_are_links_to_lines_and_ranges_also_to_lines_that_are_not_shown(
    desk_tab, backend
):
    run = await started(backend)
    await backend.write(run, lines(1, 6000))
    await backend.finish(run)
    await desk_tab.go(f"/runs/{run}")
    await desk_tab.click("5990")
    await desk_tab.until("location.hash === '#L5990'")
    await desk_tab.click("5992", holding="Shift")
    await desk_tab.until("location.hash === '#L5990-L5992'")
    assert await desk_tab.run(MARKED) == "5990,5991,5992"
    await desk_tab.go("/runs")
    await desk_tab.go(f"/runs/{run}#L100-L102")
    await desk_tab.until(f"{MARKED} === '100,101,102'")
    await desk_tab.until(IN_VIEW, "L100")


async def test_earlier_lines_are_put_above_those_that_are_shown(desk_tab, backend):
    run = await started(backend)
    await backend.write(run, lines(1, 5000))
    await backend.finish(run)
    await desk_tab.go(f"/runs/{run}")
    for first in (1001, 1):
        await desk_tab.click("Load earlier lines")
        await desk_tab.until(f"{NUMBERS}[0] === {first}")
    assert await desk_tab.run(NUMBERS) == list(range(1, 5001))
    assert "Load earlier" not in await desk_tab.run("document.body.innerText")
    assert await desk_tab.run("location.pathname + location.search") == f"/runs/{run}"


async def test_keys_find_in_the_output_and_step_from_hit_to_hit(desk_tab, backend):
    run = await started(backend)
    await backend.write(run, lines(1, 3000))
    await backend.finish(run)
    await desk_tab.go(f"/runs/{run}")
    await desk_tab.press("/")
    await desk_tab.type("LINE 77")
    await desk_tab.press("Enter")
    await desk_tab.see("Match 1 of 11 for LINE 77 (line 77)")
    await desk_tab.ready()
    await desk_tab.press("n")
    await desk_tab.see("Match 2 of 11 for LINE 77 (line 770)")
    await desk_tab.until(IN_VIEW, "L770")
    await desk_tab.ready()
    await desk_tab.press("N")
    await desk_tab.see("Match 1 of 11 for LINE 77 (line 77)")


async def test_the_cause_of_a_failure_is_on_the_first_screen(desk_window, backend):
    run, page = await started(backend), desk_window.page
    await backend.write(run, lines(1, 400))
    await desk_window.go(f"/runs/{run}")
    await backend.write(run, (b"in frame " * 40 + b"\n") * 9 + b"no route\n", stream=STDERR)
    await backend.finish(run, "failed", error="no route")
    error = page.locator(".last-lines .pre")
    assert (await error.inner_text()).endswith("no route")
    for width, height in ((1440, 900), (390, 844)):
        await page.set_viewport_size({"width": width, "height": height})
        text, box = await error.bounding_box(), await error.locator("..").bounding_box()
        assert 0 < text["y"] + text["height"] <= box["y"] + box["height"] <= height
    await page.get_by_title("Show in logs").click()
    assert await page.locator(".log .hit").text_content() == "410no route\n"


async def test_log_lines_are_on_the_first_screen_of_a_phone(desk_window, backend):
    page = desk_window.page
    await page.set_viewport_size({"width": 390, "height": 844})
    succeeded = await backend.ran("nightly backup", b"dumped\n")
    for run in (backend.run_ids["live"], backend.run_ids["failed"], succeeded):
        await desk_window.go(f"/runs/{run}")
        await expect(page.locator(".log a").first).to_be_in_viewport(ratio=1)
