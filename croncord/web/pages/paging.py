"""Pagination of list pages.

The service's cursors only go forward. The URL therefore carries the trail of earlier cursors, so
that "Previous" works without JavaScript and from a bookmark.
"""

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from multidict import MultiDict

from croncord.web.query import address

SIZE = 60
"""Rows per page. Keeps a page under 150 kB with long names and 30 runs per history strip."""
NODES_SIZE = 40
"""Rows per page of nodes. Each row has three meters and a removal dialog."""
POSITION = frozenset({"cursor", "at", "trail"})
"""The query parameters that select a page of a list."""
_TRAIL_MAX = 30


class Pager(NamedTuple):
    """The pager's label and links. An empty URL means that there is no such page."""

    words: str
    previous: str
    next: str


def start_of(query: Mapping[str, str]) -> int:
    """Return the number of entries before this page, from the `at` parameter."""
    text = query.get("at", "")
    return min(int(text), 10_000_000) if text.isdecimal() and len(text) < 9 else 0


def sliced(rows: Sequence[Any], query: Mapping[str, str], size: int = SIZE) -> dict[str, Any]:
    """Return one page of an in-memory list, in the format of the service layer."""
    end = start_of(query) + size
    following = str(end) if end < len(rows) else None
    return {"items": rows[end - size : end], "total": len(rows), "next_cursor": following}


def shown(
    path: str, query: Mapping[str, str], answer: Mapping[str, Any], size: int = SIZE
) -> Pager:
    """Return the pager for a page from the service layer."""
    start = start_of(query)
    count = len(answer["items"])
    total = answer.get("total")
    cursor = query.get("cursor", "")
    following = answer["next_cursor"]
    trail = [step for step in query.get("trail", "").split(".") if step]
    kept = MultiDict((k, v) for k, v in query.items() if k not in POSITION)
    previous = ""
    if cursor:
        before = trail[-1] if trail else ""
        at = max(0, start - size) if before else 0
        previous = address(path, kept, cursor=before, at=at or None, trail=".".join(trail[:-1]))
    next_url = ""
    if following:
        steps = [*trail, cursor] if cursor else trail
        next_url = address(
            path, kept, cursor=following, at=start + count, trail=".".join(steps[-_TRAIL_MAX:])
        )
    if total is not None:
        of = f" of {total:,}"
    elif following:
        of = " and more"
    else:
        of = ""
    words = f"{start + 1:,}–{start + count:,}{of}" if count else "0"
    return Pager(words=words, previous=previous, next=next_url)
