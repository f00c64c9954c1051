"""What a file of Cronicle holds: its data export (`control.sh export`), or its API's `get_schedule`.

An export is lines of `key - JSON`. Each list has a line that says how long it is, and pages: events are in
`global/schedule/N`. The answer of the API has events only, and not all of them unless it was asked for all.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from croncord.errors import ConfigError
from croncord.features.imports.source_job import json_of

Record = Mapping[str, Any]
_LISTS = ("schedule", "categories", "plugins", "server_groups")


@dataclass(frozen=True)
class Export:
    """The events of a file, and what they name by id."""

    events: list[Record]
    missing: int
    """How many more events there are, by what the file says itself."""
    lists: dict[str, dict[str, Record]] = field(default_factory=dict)
    """The other lists that the file has, by their names and by id."""

    def named(self, name: str, key: object) -> Record | None:
        """Return an entry of a list; None when it has none, or the file does not have the list."""
        return self.lists.get(name, {}).get(str(key))


def read_export(text: str, name: str) -> Export:
    """Return what a file holds. Raises ConfigError when it is no file of Cronicle, or damaged."""
    if text.lstrip().startswith(("{", "[")):
        answer = json_of(text, name)
        rows = answer.get("rows") if isinstance(answer, dict) else answer
        header = answer.get("list") if isinstance(answer, dict) else None
        pages = {"schedule": rows if isinstance(rows, list) else []}
        length = _length(header)
    else:
        pages, length = _pages(text, name)
    events: list[Record] = [row for row in pages.pop("schedule", []) if isinstance(row, dict)]
    if not events or not all("plugin" in row or "timing" in row for row in events):
        raise ConfigError(
            f"{name} contains no Cronicle events",
            hint="Use the output of `control.sh export`, or the response from /api/app/get_schedule/v1.",
        )
    lists: dict[str, dict[str, Record]] = {
        key: {str(row.get("id")): row for row in rows if isinstance(row, dict)}
        for key, rows in pages.items()
    }
    return Export(events, max(0, length - len(events)), lists)


def _pages(text: str, name: str) -> tuple[dict[str, list[Any]], int]:
    """Return the entries of each list, and how many events there should be."""
    lists: dict[str, list[Any]] = {}
    length = 0
    # Not splitlines(): JSON may hold other characters that end a line for it.
    for number, line in enumerate(text.split("\n"), 1):
        key, _, value = line.strip().partition(" - ")
        top, _, rest = key.partition("/")
        which, _, page = rest.partition("/")
        if top != "global" or which not in _LISTS:
            continue
        record = json_of(value, name, number)
        if not isinstance(record, dict):
            raise ConfigError(f"{name}, line {number} is not a valid Cronicle list record")
        entries = lists.setdefault(which, [])
        if page:
            items = record.get("items")
            entries += items if isinstance(items, list) else []
        elif which == "schedule":
            length = _length(record)
    return lists, length


def _length(header: object) -> int:
    length = header.get("length") if isinstance(header, dict) else None
    return length if isinstance(length, int) else 0
