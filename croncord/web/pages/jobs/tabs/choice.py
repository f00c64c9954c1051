"""Which tabs a job's page has, and which one a URL opens."""

from collections.abc import Mapping
from enum import StrEnum
from typing import Final, NamedTuple

from croncord.web.query import address


class Tab(StrEnum):
    """The values of `?tab=`."""

    RUNS = "runs"
    YEAR = "year"
    TRENDS = "trends"
    SETTINGS = "settings"


_LABELS: Final = {
    Tab.RUNS: "Runs",
    Tab.YEAR: "Year",
    Tab.TRENDS: "Trends",
    Tab.SETTINGS: "Script and settings",
}


class Tabs(NamedTuple):
    current: Tab
    links: list[tuple[str, str, bool]]
    """As `ui.tabs` takes them."""


def tabs(page: str, query: Mapping[str, str], *, has_runs: bool, has_trends: bool) -> Tabs:
    """Omit the tabs that would be empty, unless the URL asks for one."""
    current = _requested(query) or (Tab.RUNS if has_runs else Tab.SETTINGS)
    has_content = {Tab.RUNS: has_runs, Tab.YEAR: has_runs, Tab.TRENDS: has_trends}
    links = [
        (label, page if tab is Tab.RUNS else address(page, {}, tab=tab.value), tab is current)
        for tab, label in _LABELS.items()
        if tab is current or has_content.get(tab, True)
    ]
    return Tabs(current, links)


def _requested(query: Mapping[str, str]) -> Tab | None:
    if query.get("tab") in _LABELS:
        return Tab(query["tab"])
    return Tab.TRENDS if "days" in query or "metric" in query else None
