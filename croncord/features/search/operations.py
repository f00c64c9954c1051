"""The API operation for log search."""

from datetime import datetime
from typing import Annotated, Final, Literal

import msgspec

from croncord.operations import Operation, View
from croncord.operations.runs import JobFilterInput, RetentionNotice

NDJSON: Final = "application/x-ndjson"


class SearchQuery(JobFilterInput, frozen=True, kw_only=True):
    q: str = ""
    """Text to find, or a regular expression if `regex` is set."""
    regex: bool = False
    ignore_case: bool = False
    """In a regular expression, this applies only to ASCII letters."""
    run: str = ""
    node: str = ""
    """The node that executed the run."""
    stream: Literal["", "stdout", "stderr"] = ""
    since: datetime | None = None
    """Scheduled time, inclusive."""
    until: datetime | None = None
    """Scheduled time, exclusive."""
    limit: int = 100
    cursor: str = ""


class Hit(View, frozen=True, kw_only=True):
    """A log line that matches a search, with up to two lines of context before and after it."""

    run: str
    job: str
    attempt: int
    node: str | None
    nominal_time: Annotated[datetime, msgspec.Meta(tz=True)]
    offset: int
    """Byte offset of the line, as used by `GET …/log?offset=`."""
    line: int
    text: str
    """At most the first 500 bytes of the line. For a progress bar, its last state."""
    before: list[str]
    """Up to two preceding lines, oldest first, each truncated to 160 bytes."""
    after: list[str]
    """Up to two following lines, truncated in the same way."""


class Found(View, frozen=True, kw_only=True):
    """Log search results, newest run first.

    `runs_not_searched` counts the logs that were skipped because all copies are unreachable or
    damaged. `runs_partly_searched` counts the searched logs that have a gap, or whose end is held
    back until their run finishes.
    """

    items: list[Hit]
    next_cursor: str | None
    runs_searched: int
    runs_not_searched: int
    runs_partly_searched: int = 0
    nodes_not_answering: list[str]
    retention: RetentionNotice | None = None
    """Set on the last page if the search reaches past the retained history."""


SEARCH_LOGS = Operation(
    "GET /api/v1/logs/search",
    SearchQuery,
    Found,
    "Search the logs of many runs, newest run first",
    media=(NDJSON,),
)
