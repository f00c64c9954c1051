"""The comment that disables an adopted crontab line. The original line follows it unchanged."""

import re
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Final, NamedTuple

_MARKED: Final = re.compile(
    r" ?# CronCord runs this since (\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ) \(job ([\w-]{1,64})\): (.*)",
    re.ASCII | re.DOTALL,
)
"""A leading space keeps Debian's `crontab` from taking a marker for its own header."""


class Marker(NamedTuple):
    job_id: str
    at: datetime
    """The job owns the scheduled times after this."""


def mark(line: str, marker: Marker) -> str:
    since = marker.at.astimezone(UTC)
    return f"# CronCord runs this since {since:%Y-%m-%dT%H:%M:%SZ} (job {marker.job_id}): {line}"


def unmark(line: str) -> tuple[str, Marker | None]:
    """Return the original line and its marker, if it has one."""
    found = _MARKED.fullmatch(line)
    if found is None:
        return line, None
    try:
        return found[3], Marker(found[2], datetime.fromisoformat(found[1]))
    except ValueError:
        return line, None


def marked_lines(text: str) -> Iterator[tuple[str, Marker]]:
    """Yield the original lines that have a marker in a crontab."""
    for line in text.split("\n"):
        original, marker = unmark(line)
        if marker is not None:
            yield original, marker
