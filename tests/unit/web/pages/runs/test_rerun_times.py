"""A rerun keeps the scheduled time of the original, so its pages also say when it was requested."""

import re

from tests.support.backend.planner import planner_backend
from tests.support.web.page_client import check_html, open_pages
from tests.support.web.status_card import card_of


def words(html):
    return " ".join(re.sub("<[^>]+>", "", html).split())


async def test_a_rerun_shows_when_it_was_requested():
    async with planner_backend() as backend, open_pages(backend) as pages:
        await backend.job()
        original = await backend.ran(state="failed")
        await backend.clock.advance(26 * 3600)
        await pages.sign_in()
        assert "rerun of" not in words(await pages.text(f"/runs/{original}"))
        rerun = (await pages.post(f"/runs/{original}/rerun")).headers["Location"]
        page, now = await pages.text(rerun), backend.clock.now()
        check_html(page)
        assert f'a rerun of <a href="/runs/{original}">an earlier run</a>' in page
        assert f"requested today {now:%H:%M}" in words(page)
        assert f"rerun today {now:%H:%M} by the-admin" in words(await pages.text("/runs"))


async def test_the_cards_tell_a_rerun_from_the_run_that_it_repeats(page_client):
    backend = page_client.backend
    await backend.job()
    original = await backend.ran(state="failed")
    await page_client.sign_in()

    async def rerun(state):
        path = (await page_client.post(f"/runs/{original}/rerun")).headers["Location"]
        await backend.launch(path.removeprefix("/runs/"))
        await backend.finish(path.removeprefix("/runs/"), state)

    await rerun("failed")
    assert "Exit code 1, rerun " in (await card_of(page_client, "/jobs/backup")).text
    assert (await card_of(page_client, f"/runs/{original}")).primary == ["Rerun"]
    await rerun("succeeded")
    card = await card_of(page_client, f"/runs/{original}")
    assert "A rerun succeeded." in card.text
    assert card.primary == []
