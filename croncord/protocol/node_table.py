"""The exchange of node table changes between a member and the leader.

The leader keeps no state about a member, so a lost message or a restart needs no recovery.
"""

import zlib
from collections.abc import Iterable
from datetime import datetime
from typing import Final, TypeVar

import msgspec

from croncord.errors import Malformed
from croncord.protocol.vitals import NodeReport, Vitals

MESSAGE_BYTES_MAX: Final = 1024 * 1024
"""For requests."""
PAGE_BYTES: Final = MESSAGE_BYTES_MAX // 2
_UNPACKED_BYTES_MAX: Final = 16 * MESSAGE_BYTES_MAX

_T = TypeVar("_T")
Cursor = tuple[int, int]
"""A leader's term, and the revision up to which a member has that leader's table."""


class MemberReport(msgspec.Struct, frozen=True, kw_only=True):
    vitals: Vitals
    """Its `workers` are those that differ from the member's copy of the table."""
    unchanged: dict[str, datetime]
    """The other workers that have reported, each with the `at` of its vitals in that copy."""
    cursor: Cursor


class TableChanges(msgspec.Struct, frozen=True, kw_only=True):
    reports: list[NodeReport]
    """The first page of those that changed after the request's cursor."""
    ages_ms: dict[str, int]
    """Of all nodes in the table."""
    cursor: Cursor
    has_more: bool
    unknown: list[str]
    """The `unchanged` workers for which the leader has other vitals, or none."""


def pack(message: MemberReport | TableChanges) -> bytes:
    return zlib.compress(msgspec.msgpack.encode(message), level=1)


def unpack(data: bytes, kind: type[_T]) -> _T:
    """Raise Malformed for an invalid or oversized message."""
    try:
        unpacked = zlib.decompressobj().decompress(data, _UNPACKED_BYTES_MAX)
        return msgspec.msgpack.decode(unpacked, type=kind)
    except (zlib.error, msgspec.DecodeError, UnicodeDecodeError) as error:
        raise Malformed(f"invalid node table message: {error}") from error


def first_page(items: Iterable[_T], size: int = PAGE_BYTES) -> list[_T]:
    """Return the leading items that fit in `size` bytes, and at least one."""
    page: list[_T] = []
    for item in items:
        size -= len(msgspec.msgpack.encode(item))
        if size < 0 and page:
            break
        page.append(item)
    return page
