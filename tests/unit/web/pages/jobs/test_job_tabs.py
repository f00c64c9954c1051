"""The tabs of a job's page."""

import re

import pytest

from croncord.web.pages.jobs import detail
from croncord.web.pages.jobs.tabs.choice import Tab, tabs


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ({}, Tab.RUNS),
        ({"tab": "year"}, Tab.YEAR),
        ({"tab": "unknown"}, Tab.RUNS),
        ({"days": "90"}, Tab.TRENDS),
        ({"metric": "rows"}, Tab.TRENDS),
        ({"tab": "settings", "days": "90"}, Tab.SETTINGS),
    ],
)
def test_the_query_selects_the_tab(query, expected):
    assert tabs("/jobs/a", query, has_runs=True, has_trends=True).current is expected


def test_an_empty_tab_is_omitted_unless_the_url_asks_for_it():
    def labels(**query):
        return [it[0] for it in tabs("/jobs/a", query, has_runs=False, has_trends=False).links]

    assert labels() == ["Script and settings"]
    assert labels(tab="year") == ["Year", "Script and settings"]


@pytest.mark.heavy
async def test_a_tab_loads_only_its_own_data(page_client, monkeypatch):
    backend = page_client.backend
    await backend.job(script="echo dump")
    await backend.ran()
    await backend.ran()
    await page_client.sign_in("viewer")
    assert "echo dump" in await page_client.text("/jobs/backup?tab=settings")
    monkeypatch.delattr(detail, "settings")
    assert "Run duration" in await page_client.text("/jobs/backup?tab=trends")
    monkeypatch.delattr(detail, "trends")
    for path, label in (("?tab=year", "Year"), ("", "Runs")):
        page = await page_client.text(f"/jobs/backup{path}")
        assert re.findall(r'aria-current="page">(.*?)<', page) == [label]
        assert ("Runs of backup" in page) == (label == "Runs")
