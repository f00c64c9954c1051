"""The pages of a job and of its runs show a feature only if the job uses it."""

import re

import pytest

from tests.support.backend.services import ADMIN


def cards(page):
    return re.findall(r'<section class="part" aria-labelledby="(\w+)"', page)


async def settings_tab(page_client):
    """Return the parts of the tab, what it shows, and what it has folded away."""
    page = await page_client.text("/jobs/backup?tab=settings")
    tab = page.partition('class="tab-bar"')[2]
    defaults = re.search('<details class="defaults">.*?</details>', tab)[0]
    return cards(tab), tab.replace(defaults, ""), defaults


async def test_a_plain_job_has_no_card_for_an_unused_feature(page_client, backend):
    await backend.job("backup", schedule="0 3 * * *")
    await page_client.sign_in()
    parts, used, defaults = await settings_tab(page_client)
    assert parts == ["script", "definition"]
    for feature in ("Timeout", "Retries", "Misfire"):
        assert feature in defaults
        assert feature not in used
    menu = (await page_client.text("/jobs/backup")).partition('id="job-menu"')[2]
    for feature in ("Add a downstream job", "Backfill", "Webhooks"):
        assert feature in menu.partition("Delete…")[0]
        assert feature not in used


async def test_a_job_shows_the_features_that_it_uses(page_client, backend):
    await backend.job("backup", timeout_seconds=60, overlap="allow")
    await backend.services.jobs.patch(ADMIN, "backup", {"retries": {"count": 2}})
    await backend.job("upload", after=["backup"])
    await page_client.sign_in()
    parts, used, defaults = await settings_tab(page_client)
    assert parts == ["script", "definition", "workflow", "versions"]
    for feature in ("Timeout", "Retries", "Concurrency policy", "workflow"):
        assert feature in used
        assert feature not in defaults


@pytest.mark.parametrize(
    ("fields", "date", "is_shown"),
    [
        ({}, "", False),
        ({}, "2026-01-31", True),
        ({"script": "load $CRONCORD_BUSINESS_DATE"}, "", True),
        ({"day_starts_at": "06:00"}, "", True),
        ({"business_days": {"week": "MON-SAT"}}, "", True),
        ({"recovery": "same_date"}, "", True),
        ({"wait_for": [{"file": "/srv/{date}.csv"}]}, "", True),
    ],
)
async def test_the_business_date_is_shown_if_it_matters(
    page_client, backend, fields, date, is_shown
):
    await backend.job("load", **fields)
    run = await backend.services.jobs.run(ADMIN, "load", business_date=date)
    await page_client.sign_in()
    assert ("Business date" in await page_client.text(f"/runs/{run.id}")) == is_shown
    assert (
        '<details class="field full" open>' in await page_client.text("/jobs/load/run")
    ) == bool(fields)


async def test_the_business_date_is_shown_if_another_job_waits_for_it(page_client, backend):
    await backend.job("load")
    await backend.job("report", wait_for=[{"job": "load"}])
    await page_client.sign_in()
    assert "Business date" in await page_client.text(f"/runs/{await backend.ran('load')}")
