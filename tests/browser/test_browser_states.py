"""Every page in every state: axe finds nothing in light or dark, nothing is wider than a phone, Tab works,
and all times are in one time zone.
"""

import pytest

from croncord.web.pages.frame import ZONE
from tests.support.backend.leaderless_replica import BROKEN, NO_LEADER, STALE
from tests.support.backend.many_jobs import LONG, crowd
from tests.support.backend.sample_data import fill, fill_corners
from tests.support.web.browser_window import expect, window
from tests.support.web.page_accessibility import faults_in, walk
from tests.support.web.page_states import PAGES, STATES
from tests.support.web.page_steps import player
from tests.support.web.page_times import times_in_other_zones

pytestmark = [pytest.mark.browser, pytest.mark.asyncio(loop_scope="session")]

CROWDED = [
    "/",
    "/jobs",
    "/jobs | tick Select all | press Pause…",
    "/day",
    "/runs",
    "/find?q=copies",
]
"""Where many jobs make a difference."""
WALKED = ["/jobs/new", "/", "/jobs", "/jobs/crm-sync", "/runs/{live}", "/nodes", "/settings"]


BELOW_A_PATH = [
    "/ | key Control+k | see nightly backup",
    "/jobs/new | fill Schedule: 99 * * * * | see is not between",
    "/jobs/new | fill Name: by hand | fill Script: true | press Save | see already exists",
    "/jobs/crm-sync/edit | add Owner | fill Owner: ops | press Review changes | press Save",
    "/runs/{live} | see Running",
    "/jobs | press crm-sync | press Run now",
    "/ | session ends | see Your session has expired",
]


SECTIONS = (
    "/failures",
    "/jobs/new",
    "/jobs/{job}/",
    "/jobs",
    "/discover",
    "/calendar",
    "/sources",
    "/runs",
    "/cluster",
    "/settings",
    "/",
)
"""Parts of the sweep, each with its own cluster. A route is in the first that its path begins with."""


def section_of(route):
    return next(it for it in SECTIONS if route.split()[1].startswith(it))


async def faults_of(person, lines, **options):
    """Play each line and look at the page; returns the lines whose page has faults."""
    found = {}
    # As after the sign-in page. Without it, the first page would start in UTC and then refresh.
    zone = {"name": ZONE, "value": "Europe%2FBerlin", "url": person.watched.base}
    await person.watched.context.add_cookies([zone])
    for line in lines:
        await person.play(line)
        found[line] = await faults_in(person.page, **options)
        found[line] += times_in_other_zones(await person.page.content())
    return {line: faults for line, faults in found.items() if faults}


@pytest.mark.parametrize("section", SECTIONS)
@pytest.mark.parametrize(
    "measures_all",
    [False, pytest.param(True, marks=pytest.mark.slow)],
    ids=["each-look", "each-text"],
)
async def test_every_page_in_every_state(browser, section, measures_all):
    states = {route: lines for route, lines in STATES.items() if section_of(route) == section}
    assert states
    async with player(browser, fill, fill_corners) as person:
        person.watched.expect_status(401, 403, 404, 409, 412, 422, 503)
        found = {}
        for route, lines in states.items():
            found |= await faults_of(person, lines, measures_all=measures_all)
            assert person.backend.shown == route
        assert found == {}


async def test_sweep_finds_planted_faults_on_a_page_that_passed_before(browser):
    plant = "(css) => { const it = new CSSStyleSheet(); it.replaceSync(css); document.adoptedStyleSheets = [it]; }"
    async with player(browser, fill) as person:
        page = person.page
        assert await faults_of(person, ["/jobs"]) == {}
        await person.play("/jobs")
        await page.evaluate(
            "document.querySelector('nav').append(document.createElement('button'))"
        )
        await page.evaluate(
            plant,
            "@media (prefers-color-scheme: dark) { h1 { color: #333 !important } }"
            "@media (prefers-color-scheme: light) { tbody tr:last-child td { background: #666 !important } }"
            "h1 { min-width: 400px }",
        )
        found = await faults_in(page)
    assert {fault[:2] for fault in found[:-1]} == {
        ("light", "button-name"),
        ("light", "target-size"),
        ("light", "color-contrast"),
        ("dark", "color-contrast"),
    }
    assert found[-1][0].endswith("px wide")


async def test_scripts_and_forms_work_below_the_path_of_a_public_url(browser):
    async with player(browser, fill, below="/tools/cron") as person:
        person.watched.expect_status(401, 409, 422)
        for line in BELOW_A_PATH:
            await person.play(line)
            assert person.page.url.startswith(person.backend.base), line


async def test_tab_comes_to_everything_in_order_and_the_focus_is_always_seen(browser):
    async with player(browser, fill, fill_corners) as person:
        for path in WALKED:
            await person.play(path)
            assert await walk(person.page) == [], path
        await person.play(WALKED[0])
        assert await walk(person.page, backwards=True) == []


async def tab_faults(browser, html, backwards):
    async with window(browser, "") as watched:
        style = "button { display: block; margin: 8px } :focus { outline: 2px solid }"
        await watched.page.set_content(f"<style>{style}</style>{html}")
        return [fault for fault, _ in await walk(watched.page, backwards=backwards)]


@pytest.mark.parametrize("backwards", [False, True])
@pytest.mark.parametrize(
    ("attribute", "fault"),
    [
        ('style="translate: 0 200px"', "out of order"),
        ('style="outline: none"', "not marked"),
        ('style="position: relative; z-index: -1"', "covered"),
        ("inert", "not reached"),
    ],
)
async def test_tab_check_finds_planted_faults(browser, attribute, fault, backwards):
    html = f"<button>a</button><button {attribute}>b</button><button>c</button>"
    assert await tab_faults(browser, html, backwards) == [fault]


@pytest.mark.parametrize("backwards", [False, True])
@pytest.mark.parametrize(
    "change",
    [
        "gap.style.height = '400px'",
        "gap.style.height = 0",
        "gap.innerHTML = '<button>late</button>'",
    ],
)
async def test_tab_check_accepts_a_page_that_changes_between_two_keys(browser, change, backwards):
    html = f"""<div id="gap" style="height: 200px"></div>
        <button>a</button><button onblur="{change}">b</button><button>c</button>"""
    assert await tab_faults(browser, html, backwards) == []


async def test_empty_pages_offer_the_next_step(browser):
    async with player(browser) as person:
        assert await faults_of(person, [path for path in PAGES if "backup" not in path]) == {}
        await person.play("/")
        steps = person.page.get_by_role("region", name="Getting started")
        for words in ("New job", "Create and run"):
            await expect(steps.get_by_role("button", name=words)).to_be_visible()
        await expect(steps.get_by_role("link", name="Add channel")).to_be_visible()


@pytest.mark.parametrize(
    ("state_of_things", "said"),
    [
        (NO_LEADER, "No leader since"),
        (STALE, "last heard from the leader"),
    ],
)
async def test_without_a_leader_and_on_an_old_copy_each_page_says_so(
    browser, state_of_things, said
):
    async with player(browser, fill) as person:
        await person.play("/")
        person.backend.replica.state_of_things = state_of_things
        person.watched.expect_status(503)
        lines = [f"{path} | see {said}" for path in [*PAGES, "/runs/{live}"]]
        assert await faults_of(person, lines) == {}


async def test_a_form_reports_a_missing_leader_and_an_internal_error(browser):
    async with player(browser, fill) as person:
        await person.play("/")
        person.watched.expect_status(500, 503)
        person.backend.replica.state_of_things = NO_LEADER
        kept = "/jobs/new | fill Name: kept | fill Script: true | press Save | see Your input is preserved"
        again = "/jobs/resting | press Resume | see Try again"
        assert await faults_of(person, [kept, again]) == {}
        person.backend.replica.state_of_things = BROKEN
        assert await faults_of(person, ["/jobs/resting | see Internal error"]) == {}


async def test_ten_thousand_jobs_are_sixty_rows_and_one_step_to_any(browser):
    async with player(browser) as person:
        page = person.page
        assert await crowd(person.backend, 10_000, strips=100) == 10_000
        assert await faults_of(person, CROWDED) == {}
        await person.play("/jobs")
        await expect(page.get_by_text("1–60 of 10,000 jobs")).to_be_visible()
        assert await page.locator("*").count() < 4000
        await page.get_by_label("Search jobs").fill("07777")
        await expect(page.get_by_role("button", name="All 1", exact=True)).to_be_visible()
        await page.get_by_role("link", name=LONG % 7777, exact=True).click()
        heading = page.get_by_role("heading", level=1)
        await expect(heading).to_have_text(LONG % 7777)
