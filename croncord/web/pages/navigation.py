"""The main menu, and the tabs of its entries."""

from typing import Final, NamedTuple


class Tab(NamedTuple):
    label: str
    key: str
    """The second key of its shortcut, after `g`."""
    segments: tuple[str, ...]
    """The first path segments of its pages. The tab opens the first one."""

    @property
    def path(self) -> str:
        return f"/{self.segments[0]}"

    def has(self, path: str) -> bool:
        return path[1:].partition("/")[0] in self.segments


class Entry(NamedTuple):
    label: str
    tabs: tuple[Tab, ...]
    """The entry opens the first one."""

    def has(self, path: str) -> bool:
        return any(tab.has(path) for tab in self.tabs)


MENU: Final = (
    Entry("Overview", (Tab("Overview", "o", ("", "failures", "problems")),)),
    Entry(
        "Jobs",
        (
            Tab("List", "j", ("jobs", "tags", "deleted-jobs", "discover")),
            Tab("Workflows", "w", ("workflows", "flows")),
            Tab("Schedule", "t", ("schedule", "day")),
        ),
    ),
    Entry("Runs", (Tab("Runs", "r", ("runs",)), Tab("Search logs", "l", ("logs",)))),
    Entry("Nodes", (Tab("Nodes", "n", ("nodes",)), Tab("Cluster", "c", ("cluster",)))),
    Entry(
        "Settings",
        (Tab("Settings", "s", ("settings", "calendars", "calendar", "sources", "audit")),),
    ),
)
