"""Cursor-based pagination.

A cursor holds the sort key and ID of the last entry, so pages stay correct while entries are added
and removed.
"""

import base64
import binascii
from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import islice
from operator import itemgetter
from typing import Any, TypeVar

import msgspec

from croncord.errors import FieldError, Invalid

T = TypeVar("T")
Key = str | int | None

LIMIT_MAX = 1000


class Position(msgspec.Struct, frozen=True, array_like=True):
    """A position in a sorted list. Entries without a key come last in either direction."""

    key: Key
    id: str


def check_limit(limit: int) -> None:
    if not 1 <= limit <= LIMIT_MAX:
        raise Invalid([FieldError("limit", f"must be an integer from 1 to {LIMIT_MAX}")])


def page(
    entries: Iterable[tuple[Key, str, T]],
    *,
    descending: bool,
    limit: int,
    cursor: str,
) -> tuple[list[T], str | None]:
    """Sort (key, id, value) entries. Return the values after the cursor and the next cursor.

    The keys must be of one type and the IDs unique. Raises Invalid for an invalid cursor.
    """
    ordered = in_order(entries, descending=descending)
    return page_of_sorted(ordered, descending=descending, limit=limit, cursor=cursor)


def in_order(
    entries: Iterable[tuple[Key, str, T]], *, descending: bool
) -> list[tuple[Key, str, T]]:
    """Sort entries by key and ID. Those without a key come last."""
    listed = list(entries)
    keyed = [entry for entry in listed if entry[0] is not None]
    rest = [entry for entry in listed if entry[0] is None]
    # Ids are unique, so comparing never gets as far as the values.
    keyed.sort(reverse=descending)
    rest.sort(key=itemgetter(1))
    return keyed + rest


def page_of_sorted(
    ordered: Sequence[tuple[Key, str, T]], *, descending: bool, limit: int, cursor: str
) -> tuple[list[T], str | None]:
    """Like `page`, for the result of `in_order`."""
    check_limit(limit)
    start = 0
    if cursor:
        seen = _decode(cursor)
        start = bisect_left(
            ordered, x=True, key=lambda entry: _is_after(entry, seen, descending=descending)
        )
    shown = ordered[start : start + limit]
    more = start + limit < len(ordered)
    next_cursor = _encode(Position(shown[-1][0], shown[-1][1])) if more else None
    return [value for _, _, value in shown], next_cursor


def page_in_order(
    follow: Callable[[Position | None], Iterator[tuple[Key, str, T]]], *, limit: int, cursor: str
) -> tuple[list[T], str | None]:
    """Like `page`, for an index; the cost depends only on the page size.

    `follow` yields the entries after a position, or all entries for None.
    """
    check_limit(limit)
    entries = list(islice(follow(_decode(cursor) if cursor else None), limit + 1))
    shown = entries[:limit]
    next_cursor = _encode(Position(*shown[-1][:2])) if len(entries) > limit else None
    return [value for _, _, value in shown], next_cursor


def _is_after(entry: tuple[Any, str, object], seen: Position, *, descending: bool) -> bool:
    key, entry_id, _ = entry
    if key is None or seen.key is None:
        if key is None and seen.key is None:
            return entry_id > seen.id
        return key is None
    if type(key) is not type(seen.key):
        raise bad_cursor()
    if descending:
        return bool((key, entry_id) < (seen.key, seen.id))
    return bool((key, entry_id) > (seen.key, seen.id))


def _encode(position: Position) -> str:
    return base64.urlsafe_b64encode(msgspec.msgpack.encode(position)).decode().rstrip("=")


def _decode(cursor: str) -> Position:
    try:
        data = base64.b64decode(cursor + "=" * (-len(cursor) % 4), altchars=b"-_", validate=True)
        return msgspec.msgpack.decode(data, type=Position)
    except (binascii.Error, ValueError):
        raise bad_cursor() from None


def bad_cursor() -> Invalid:
    """Return the error for a cursor that is malformed or belongs to another list."""
    return Invalid(
        [FieldError("cursor", "is not a valid cursor for this list; omit it to get the first page")]
    )
