"""Parsing of a Cronicle export (`control.sh export`) or `get_schedule` API response.

An export has lines of `key - JSON`. Each list has a header line with its length, followed by pages;
events are in `global/schedule/N`. An API response has only events, and is incomplete unless the
request asked for all of them.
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
    """The events of a file, and the records that they refer to."""

    events: list[Record]
    missing: int
    """Number of events that the file announces but does not contain."""
    lists: dict[str, dict[str, Record]] = field(default_factory=dict)
    """The file's other lists, by list name and record ID."""

    def named(self, name: str, key: object) -> Record | None:
        """Return a record of a list; None if the record or the list is missing."""
        return self.lists.get(name, {}).get(str(key))


def read_export(text: str, name: str) -> Export:
    """Parse a file. Raises ConfigError if it is not from Cronicle or is corrupted."""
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
    """Return the records of each list, and the announced number of events."""
    lists: dict[str, list[Any]] = {}
    length = 0
    # Not splitlines(), which also splits at characters that JSON strings may contain.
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
