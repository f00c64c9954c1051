"""The exchange of node table changes between a member and the leader.

The leader keeps no state about a member, so a lost message or a restart needs no recovery.
"""

import zlib
from collections.abc import Iterable, Sequence
from datetime import datetime
from typing import Final, TypeVar

import msgspec
from msgspec.structs import replace

from croncord.errors import Malformed
from croncord.protocol.vitals import NodeReport, Vitals

MESSAGE_BYTES_MAX: Final = 1024 * 1024
"""For requests, and for responses to releases up to 0.5.0."""
PAGE_BYTES: Final = MESSAGE_BYTES_MAX // 2
_UNPACKED_BYTES_MAX: Final = 16 * MESSAGE_BYTES_MAX
_LEGACY_USERS_BYTES: Final = 256 * 1024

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


def legacy_vitals(vitals: Vitals, node_count: int) -> Vitals:
    """Drop long user lists, because releases up to 0.5.0 need the whole table in one message."""
    size = _LEGACY_USERS_BYTES // node_count
    return replace(vitals, users=vitals.users and vitals.users.bounded(size))


def legacy_table(table: Sequence[NodeReport]) -> Sequence[NodeReport]:
    """Return the table itself, or the part that a release up to 0.5.0 accepts, members first."""
    if len(msgspec.msgpack.encode(table)) <= MESSAGE_BYTES_MAX:
        return table
    ordered = sorted(table, key=lambda it: (bool(it.vitals.member), it.vitals.name))
    shortened = (replace(it, vitals=legacy_vitals(it.vitals, len(table))) for it in ordered)
    return first_page(shortened, MESSAGE_BYTES_MAX - 5)  # the array's header
