"""Crash recovery for the log store: replays the journal into blocks."""

import logging
from collections.abc import Iterator

from croncord.errors import StoreError
from croncord.logs.output.blocks import DamagedError
from croncord.logs.output.chunks import Block, Chunk, Position, cut_blocks, from_frame
from croncord.logs.output.counters import output_bytes
from croncord.logs.output.disk import Batch, Disk
from croncord.logs.output.journal import Record, decode_entry
from croncord.logs.output.keys import LogRow, unpack
from croncord.protocol.log_frames import decode_frames

_log = logging.getLogger(__name__)


def recover(disk: Disk) -> None:
    """Move the journal into blocks and empty it. Raises StoreError if a write fails.

    Bytes that are already in a block are skipped, so a crash during recovery is harmless. A
    corrupted entry is logged, and the logs in it are truncated at that point.
    """
    tails: dict[bytes, list[Chunk]] = {}
    starts: dict[bytes, Position] = {}
    rows: dict[bytes, LogRow | None] = {}
    for sequence, record in _records(disk):
        raw_key = record.raw_key
        if raw_key not in rows:
            rows[raw_key], starts[raw_key] = _found(disk, raw_key)
        row = rows[raw_key]
        if row is None or row.closed or sequence < row.journal_from:
            continue
        chunks = tails.setdefault(raw_key, [])
        end = chunks[-1].end if chunks else starts[raw_key].offset
        if record.offset > end:
            _log.error(
                "the log journal is missing bytes %d-%d of %s", end, record.offset, unpack(raw_key)
            )
        elif record.offset + len(record.data) > end:
            chunks.append(_chunk(record, end))
    blocks: list[tuple[bytes, Block]] = []
    for raw_key, chunks in tails.items():
        cut, _ = cut_blocks(chunks, starts[raw_key], everything=True)
        blocks += [(raw_key, block) for block in cut]
    if rows:
        _log.info("recovered the most recent data of %d run logs from the log journal", len(tails))
    following = disk.next_sequence()
    disk.write(Batch(sequence=following, oldest_needed=following, blocks=blocks))


def try_to_recover(disk: Disk) -> bool:
    """Run `recover` and return whether it succeeded. A full disk may defer it."""
    try:
        recover(disk)
    except DamagedError:
        raise
    except StoreError as error:
        _log.error(
            "cannot yet recover the run logs written just before this node restarted: %s", error
        )
        return False
    return True


def _found(disk: Disk, raw_key: bytes) -> tuple[LogRow | None, Position]:
    try:
        return disk.row(raw_key), disk.blocks_end(raw_key)
    except DamagedError:
        _log.exception("the stored data of log %s is corrupted", unpack(raw_key))
        return None, Position()


def _records(disk: Disk) -> Iterator[tuple[int, Record]]:
    for sequence, value in disk.journal():
        try:
            records = decode_entry(value)
        except DamagedError:
            _log.exception("cannot read log journal entry %d", sequence)
            continue
        for record in records:
            yield sequence, record


def _chunk(record: Record, end: int) -> Chunk:
    skip = end - record.offset
    data = from_frame(record.data, skip) if skip else record.data
    frames, _ = decode_frames(data)
    output = output_bytes(frames)
    return Chunk(end, data, record.source_end, len(output), output.count(b"\n"))
