"""Storage of log blocks in LMDB, split into pieces to limit fragmentation.

A value over about half a page needs contiguous pages of its own. After logs of many sizes have been
written and deleted, free pages are scattered and the file grows even when half of it is free. A
block is therefore stored as pieces of exactly one page, and its remainder as small pieces that
share pages. Under churn, the file is then 1.2 times the size of its contents instead of 1.6.

Keys:
- log, offset: the first piece, with the block header
- log, offset, piece number (two bytes, from 1): the other pieces

A block in one piece, or in pieces of another size, is read the same way.
"""

from collections.abc import Iterator
from typing import Final

from croncord.logs.output.days import BLOCKS
from croncord.logs.output.keys import BLOCK_KEY_BYTES
from croncord.logs.store import Reading, Writing

PAGE_HEADER_BYTES: Final = 16
PIECE_BYTES: Final = 500

_NUMBER_BYTES: Final = 2


def put_block(writing: Writing, key: bytes, value: bytes) -> None:
    """Store a block, replacing any with the same key."""
    writing.delete_prefix(BLOCKS, key)
    page_capacity = writing.page_bytes(BLOCKS) - PAGE_HEADER_BYTES
    for number, piece in enumerate(_pieces(value, page_capacity)):
        suffix = number.to_bytes(_NUMBER_BYTES, "big") if number else b""
        writing.put(BLOCKS, key + suffix, piece)


def _pieces(value: bytes, page_capacity: int) -> Iterator[bytes]:
    full = len(value) // page_capacity * page_capacity
    for start in range(0, full, page_capacity):
        yield value[start : start + page_capacity]
    for start in range(full, len(value), PIECE_BYTES):
        yield value[start : start + PIECE_BYTES]


def blocks_from(reading: Reading, key: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Yield keys and blocks in order, from the first block not below `key`."""
    head = b""
    pieces = list[bytes]()
    for found, piece in reading.from_key(BLOCKS, key):
        if pieces and found.startswith(head) and len(found) > BLOCK_KEY_BYTES:
            pieces.append(piece)
            continue
        if pieces:
            yield head, b"".join(pieces)
        head = found
        pieces = [piece]
    if pieces:
        yield head, b"".join(pieces)


def block_below(reading: Reading, key: bytes) -> tuple[bytes, bytes] | None:
    """Return the last block that starts below `key`, which must not point inside a block."""
    item = reading.below(BLOCKS, key)
    if item is None:
        return None
    return next(blocks_from(reading, item[0][:BLOCK_KEY_BYTES]), None)


def after_block(key: bytes) -> bytes:
    """Return a key above all pieces of a block and not above the next block."""
    return key + b"\xff" * (_NUMBER_BYTES + 1)
