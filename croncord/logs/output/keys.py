"""Binary encoding of the log store's keys and index rows. Pure.

A log's key is its run ID (15 bytes) and attempt (2 bytes). The first six bytes of a run ID are the
scheduled time, so keys sort by time and determine their day.
"""

import base64
import re
import struct
import zlib
from datetime import UTC, datetime, timedelta
from functools import lru_cache
from typing import Final

import msgspec

from croncord.domain.runs.record import LogInfo
from croncord.errors import FieldError, Invalid
from croncord.logs.output.blocks import DamagedError
from croncord.protocol.ports import LogKey

KEY_BYTES: Final = 17
BLOCK_KEY_BYTES: Final = KEY_BYTES + 8
ATTEMPT_MAX: Final = 0xFFFF

_STAMP_BYTES = 6
_RUN_ID = re.compile(r"[0-9a-v]{24}")
_DAY = re.compile(r"blocks-\d{8}")
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_LAST_MILLISECOND = (datetime.max.replace(tzinfo=UTC) - _EPOCH) // timedelta(milliseconds=1)
_U64 = struct.Struct(">Q")


class LogRow(msgspec.Struct, frozen=True, array_like=True, kw_only=True):
    """The index row of one log."""

    started_ms: int
    journal_from: int
    """Journal entries below this sequence belong to a deleted log with the same key."""
    closed: bool = False
    size: int = 0
    """Size including frame headers; set when the log is closed."""
    source_end: int = 0
    """The writer's next source offset; set when the log is closed."""
    info: LogInfo = LogInfo()
    inline: bytes = b""
    """The whole log, compressed, if it is small."""
    fenced: bool = False
    """Whether its writer's data is rejected, because the log was measured during recovery."""


_row_encoder = msgspec.msgpack.Encoder()
_row_decoder = msgspec.msgpack.Decoder(LogRow)
_CHECKED = struct.Struct(">BI")
_MARK = 0xC1
"""Never starts a msgpack value, so it distinguishes checksummed values from the older format."""


def pack_row(row: LogRow) -> bytes:
    return with_check(_row_encoder.encode(row))


def unpack_row(data: bytes) -> LogRow:
    """Decode an index row. Raises DamagedError."""
    body = without_check(data)
    try:
        return _row_decoder.decode(body)
    except (msgspec.DecodeError, ValueError) as error:
        raise DamagedError(f"the metadata of a run log is corrupted: {error}") from error


def with_check(body: bytes) -> bytes:
    """Prefix a msgpack value with a checksum, since LMDB has none."""
    return _CHECKED.pack(_MARK, zlib.crc32(body)) + body


def without_check(data: bytes) -> bytes:
    """Verify and strip the checksum that `with_check` added. Raises DamagedError."""
    if data[:1] != bytes([_MARK]):
        return data
    body = data[_CHECKED.size :]
    if len(data) < _CHECKED.size or _CHECKED.unpack_from(data)[1] != zlib.crc32(body):
        raise DamagedError("a stored value is corrupted: invalid checksum")
    return body


def pack_run(run_id: str) -> bytes:
    """Encode a run ID as 15 bytes. Raises Invalid if it is malformed."""
    if not _RUN_ID.fullmatch(run_id):
        text = "must be a run ID of 24 characters (0-9, a-v)"
        raise Invalid([FieldError("run", text)], hint="Copy the ID from a list of runs.")
    return int(run_id, 32).to_bytes(KEY_BYTES - 2, "big")


@lru_cache(maxsize=4096)
def pack(key: LogKey) -> bytes:
    """Encode a log key as 17 bytes. Raises Invalid for a bad run ID or attempt."""
    if not 0 <= key.attempt <= ATTEMPT_MAX:
        raise Invalid([FieldError("attempt", f"must be between 0 and {ATTEMPT_MAX}")])
    return pack_run(key.run_id) + key.attempt.to_bytes(2, "big")


def unpack(raw: bytes) -> LogKey:
    """Decode a key that `pack` encoded."""
    run_id = base64.b32hexencode(raw[:-2]).decode().lower()
    return LogKey(run_id, int.from_bytes(raw[-2:], "big"))


def day_of(raw: bytes) -> str:
    """Return the name of the block environment for a log's UTC day, `blocks-YYYYMMDD`."""
    stamp = min(int.from_bytes(raw[:_STAMP_BYTES], "big"), _LAST_MILLISECOND)
    return _name_of_day(stamp // 86_400_000)


@lru_cache(maxsize=128)
def _name_of_day(since_1970: int) -> str:
    return f"blocks-{_EPOCH + timedelta(days=since_1970):%Y%m%d}"


def day_start(name: str, *, days_later: int = 0) -> bytes:
    """Return the lower key bound of the day that the environment `name` holds."""
    start = datetime.strptime(name, "blocks-%Y%m%d").replace(tzinfo=UTC)
    start += timedelta(days=days_later)
    return max(0, (start - _EPOCH) // timedelta(milliseconds=1)).to_bytes(_STAMP_BYTES, "big")


def is_day(name: str) -> bool:
    """Check whether `name` is the name of a block environment."""
    return _DAY.fullmatch(name) is not None


def pack_number(number: int) -> bytes:
    """Encode a number as an 8-byte key that sorts numerically."""
    return _U64.pack(number)


def unpack_number(data: bytes) -> int:
    value: int = _U64.unpack(data)[0]
    return value


def block_key(raw: bytes, offset: int) -> bytes:
    return raw + _U64.pack(offset)


def block_offset(key: bytes) -> int:
    return unpack_number(key[KEY_BYTES:BLOCK_KEY_BYTES])
