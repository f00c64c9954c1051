"""In-memory chunks of complete frames, and their grouping into blocks. Pure."""

import builtins
from collections.abc import Sequence
from typing import Final, NamedTuple

from croncord.errors import FieldError, Invalid
from croncord.logs.output.blocks import BLOCK_BYTES, BlockHeader
from croncord.protocol.log_frames import decode_frames

CHUNK_BYTES: Final = 64 * 1024


class Position(NamedTuple):
    """A position in a log, with the byte and line counts up to it."""

    offset: int = 0
    source: int = 0
    """The same position as a source offset; see `LiveLog`."""
    bytes: int = 0
    lines: int = 0


class Chunk(NamedTuple):
    """A sequence of complete frames in stored form."""

    offset: int
    data: builtins.bytes
    source_end: int
    bytes: int
    """Log bytes, excluding frame headers."""
    lines: int

    @property
    def end(self) -> int:
        return self.offset + len(self.data)


class Block(NamedTuple):
    """A block before encoding."""

    offset: int
    header: BlockHeader
    data: bytes


def cut_blocks(
    chunks: Sequence[Chunk], start: Position, *, everything: bool
) -> tuple[list[Block], Position]:
    """Group chunks that begin at `start` into blocks; also return the last block's end.

    Unless `everything` is set, a remainder that does not fill a block is left out.
    """
    blocks: list[Block] = []
    at = start
    group: list[Chunk] = []
    size = 0
    for index, chunk in enumerate(chunks):
        group.append(chunk)
        size += len(chunk.data)
        is_last = everything and index == len(chunks) - 1
        if size < BLOCK_BYTES and not is_last:
            continue
        one = join(group)
        header = BlockHeader(size, one.source_end, at.bytes, at.lines, one.bytes, one.lines)
        blocks.append(Block(at.offset, header, one.data))
        at = Position(one.end, one.source_end, at.bytes + one.bytes, at.lines + one.lines)
        group = []
        size = 0
    return blocks, at


def merge(chunks: Sequence[Chunk]) -> list[Chunk]:
    """Join small adjacent chunks, up to `CHUNK_BYTES` each."""
    merged: list[Chunk] = []
    group: list[Chunk] = []
    size = 0
    for chunk in chunks:
        if group and size + len(chunk.data) > CHUNK_BYTES:
            merged.append(join(group))
            group = []
            size = 0
        group.append(chunk)
        size += len(chunk.data)
    if group:
        merged.append(join(group))
    return merged


def join(group: Sequence[Chunk]) -> Chunk:
    """Concatenate one or more adjacent chunks."""
    if len(group) == 1:
        return group[0]
    return Chunk(
        group[0].offset,
        b"".join([chunk.data for chunk in group]),
        group[-1].source_end,
        sum(chunk.bytes for chunk in group),
        sum(chunk.lines for chunk in group),
    )


def from_frame(data: bytes, skip: int) -> bytes:
    """Return `data[skip:]`. Raises Invalid if `skip` is not a frame boundary."""
    _, consumed = decode_frames(data[:skip])
    if consumed != skip:
        raise invalid_offset()
    return data[skip:]


def invalid_offset() -> Invalid:
    return Invalid(
        [FieldError("offset", "is not a valid position in this log")],
        hint="Use 0 or the next_offset from a previous response.",
    )
