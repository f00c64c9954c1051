"""The backup file format: the replicated state at one Raft index, and optional history.

- file: CCBACKUP | frames
- frame: kind (1) | items (4) | length (4) | CRC-32 of those and the body (4) | body (zlib)
- kinds, in order: header, state, output, rows, audit, end; only header and end are required
- a rows frame can have a second zlib stream with daily totals

The end frame has the frame count and the SHA-256 of all preceding bytes, which detects truncated or
spliced files. `items` counts run records, audit entries or log bytes. Files are streamed in pieces
of a few hundred kilobytes. A reader rejects a higher `FORMAT`. State, run records and audit entries
use the nodes' storage formats; `croncord.upgrades` converts an old state.
"""

import hashlib
import struct
import zlib
from collections.abc import Iterator
from typing import BinaryIO, Final, Literal

import msgspec

from croncord.domain.model import Instant, Value
from croncord.domain.totals import TotalsPage
from croncord.errors import StoreError

MAGIC: Final = b"CCBACKUP"
FORMAT: Final = 1
BODY_BYTES_MAX: Final = 8 * 1024 * 1024
"""Maximum uncompressed size of a frame body. Writers stay far below it."""
CA_SECRET_NAME: Final = "cluster CA"  # noqa: S105  # a name
"""The name under which the CA is encrypted, in a backup and on disk. No job secret can have it."""

Kind = Literal["header", "state", "output", "rows", "audit", "end"]
KINDS: Final[tuple[Kind, ...]] = ("header", "state", "output", "rows", "audit", "end")
_HEAD: Final = struct.Struct(">BII")
_CRC: Final = struct.Struct(">I")
_LEVEL: Final = 1


class Header(msgspec.Struct, frozen=True, kw_only=True):
    """The metadata of a backup. Newer versions may add fields."""

    format: int = FORMAT
    version: str
    """The CronCord version that wrote the backup."""
    cluster_id: str
    index: int
    """Raft log index of the state."""
    term: int
    at: Instant
    """When the state was copied, by the clock of the node that took the backup."""
    node: str
    state_digest: str
    jobs: int
    users: int
    tokens: int
    secrets: int
    calendars: int
    open_runs: int
    nodes: tuple[str, ...]
    key_ids: tuple[str, ...] = ()
    """IDs of the keys that encrypt its secrets; see `Vault`."""
    encrypted_ca: bytes = b""
    """Key and certificate of the CA of a cluster with automatic TLS."""
    ledger: bool = False
    """Whether the backup includes the run history and the audit log."""
    output: bool = False
    rows_expected: int = 0
    """Approximate number of run records, for progress display."""
    local: bool = False
    """No quorum confirmed that the node's copy of the state was current."""
    automatic: bool = False


class End(msgspec.Struct, frozen=True, kw_only=True):
    """The last frame of a complete backup."""

    frames: int
    items: dict[str, int]
    """Totals by kind: state slices, log bytes, run records and audit entries."""
    sha256: bytes
    missing_logs: int | None = None
    """Logs and file archives of which the node could read nothing. A stored backup can lack it."""
    partial_logs: int | None = None
    """Those of which it could read only the beginning."""


class OutputPiece(Value, frozen=True, kw_only=True):
    """A piece of one attempt's framed log. The pieces of a log are consecutive."""

    run_id: str
    attempt: int
    offset: int
    """Offset of `data` in the framed log; 0 starts a new log."""
    started_ms: int
    data: bytes
    is_last: bool = False


class Frame(msgspec.Struct, frozen=True):
    """A verified and decompressed frame."""

    kind: Kind
    items: int
    body: bytes
    totals: bytes = b""


class BackupTotals(msgspec.Struct, frozen=True, kw_only=True):
    """A part of the daily totals."""

    page: TotalsPage | None = None
    complete_since_ms: int | None = None


class BackupWriter:
    """Encodes a backup frame by frame."""

    def __init__(self) -> None:
        self._digest = hashlib.sha256()
        self._frames = 0
        self._items: dict[str, int] = {}

    def header(self, header: Header) -> bytes:
        """Return the magic bytes and the header frame."""
        self._digest.update(MAGIC)
        return MAGIC + self.frame("header", msgspec.msgpack.encode(header))

    def frame(self, kind: Kind, body: bytes, items: int = 0, totals: bytes = b"") -> bytes:
        """Encode a frame. Any thread may call this, but not concurrently."""
        data = _pack(kind, body, items, totals)
        self._digest.update(data)
        self._frames += 1
        self._items[kind] = self._items.get(kind, 0) + items
        return data

    def end(self, *, missing_logs: int = 0, partial_logs: int = 0) -> bytes:
        digest = self._digest.digest()
        end = End(
            frames=self._frames,
            items=self._items,
            sha256=digest,
            missing_logs=missing_logs,
            partial_logs=partial_logs,
        )
        return _pack("end", msgspec.msgpack.encode(end), 0)


def _pack(kind: Kind, body: bytes, items: int, totals: bytes = b"") -> bytes:
    packed = zlib.compress(body, _LEVEL)
    if totals:
        packed += zlib.compress(totals, _LEVEL)
    head = _HEAD.pack(KINDS.index(kind), items, len(packed))
    return head + _CRC.pack(zlib.crc32(packed, zlib.crc32(head))) + packed


class BackupReader:
    """Verifies a backup incrementally, in pieces of any size.

    `name` appears in error messages. `header` is set after the first frame, `end` after the last.
    """

    def __init__(self, name: str) -> None:
        self._name = name
        self._digest = hashlib.sha256()
        self._buffer = bytearray()
        self._position = 0
        """File offset of the buffer's first byte."""
        self._kind = 0
        self.frames = 0
        self.items: dict[str, int] = {}
        self.restored_bytes = 0
        """Estimate of the disk space that the frames need. Only logs stay compressed there."""
        self.header: Header | None = None
        self.end: End | None = None

    def feed(self, data: bytes) -> Iterator[Frame]:
        """Add bytes and yield the complete frames. Raises StoreError if the data is corrupted."""
        self._buffer += data
        if self._position == 0:
            if not MAGIC.startswith(bytes(self._buffer[: len(MAGIC)])):
                raise self._error(
                    "is not a CronCord backup",
                    "Specify a file written by `croncord cluster backup`.",
                )
            if len(self._buffer) < len(MAGIC):
                return
            self._take(len(MAGIC))
        while (frame := self._next()) is not None:
            yield frame

    def finish(self) -> End:
        """Return the end frame after all data was fed. Raises StoreError if it was truncated."""
        if self.end is None:
            raise self._error(
                f"is truncated: it stops after {self._position + len(self._buffer)} bytes "
                f"({self.frames} data blocks), and the end marker is missing",
                "Take the backup again, or use another one.",
            )
        return self.end

    def _next(self) -> Frame | None:
        whole = _HEAD.size + _CRC.size
        if self.end is not None and self._buffer:
            raise self._damaged("there is extra data after the end marker")
        if len(self._buffer) < whole:
            return None
        number, items, length = _HEAD.unpack_from(self._buffer)
        if number >= len(KINDS) or length > BODY_BYTES_MAX + 1024:
            raise self._damaged(f"there is no valid data block at byte {self._position}")
        if len(self._buffer) < whole + length:
            return None
        packed = bytes(self._buffer[whole : whole + length])
        (crc,) = _CRC.unpack_from(self._buffer, _HEAD.size)
        if crc != zlib.crc32(packed, zlib.crc32(self._buffer[: _HEAD.size])):
            raise self._damaged(f"the data block at byte {self._position} has a wrong checksum")
        body, rest = self._inflated(packed)
        frame = Frame(KINDS[number], items, body, self._inflated(rest)[0] if rest else b"")
        self._check_order(number)
        if frame.kind == "end":
            self._read_end(frame.body)
        self._take(whole + length)
        self.frames += 1
        if frame.kind == "header":
            self._read_header(frame.body)
        self.items[frame.kind] = self.items.get(frame.kind, 0) + items
        self.restored_bytes += length if frame.kind == "output" else len(body) + len(frame.totals)
        return frame

    def _take(self, size: int) -> None:
        self._digest.update(self._buffer[:size])
        del self._buffer[:size]
        self._position += size

    def _inflated(self, packed: bytes) -> tuple[bytes, bytes]:
        """Return the contents of the first zlib stream, and the bytes that follow it."""
        inflater = zlib.decompressobj()
        try:
            body = inflater.decompress(packed, BODY_BYTES_MAX)
        except zlib.error as error:
            raise self._damaged(
                f"cannot decompress the data block at byte {self._position}: {error}"
            ) from None
        if not inflater.eof:
            raise self._damaged(f"the data block at byte {self._position} is too large")
        return body, inflater.unused_data

    def _check_order(self, number: int) -> None:
        if number < self._kind or (number == 0) != (self.frames == 0):
            raise self._damaged(f"the data block at byte {self._position} is out of order")
        self._kind = number

    def _read_header(self, body: bytes) -> None:
        try:
            self.header = msgspec.msgpack.decode(body, type=Header)
        except msgspec.MsgspecError as error:
            found = _format_of(body)
            if found > FORMAT:
                raise self._newer(found, "") from None
            raise self._damaged(f"invalid header: {error}") from None
        if self.header.format > FORMAT:
            raise self._newer(self.header.format, self.header.version)

    def _read_end(self, body: bytes) -> None:
        try:
            end = msgspec.msgpack.decode(body, type=End)
        except msgspec.MsgspecError as error:
            raise self._damaged(f"invalid end marker: {error}") from None
        if end.sha256 != self._digest.digest() or end.frames != self.frames:
            raise self._damaged("the SHA-256 checksum does not match, or data blocks are missing")
        self.end = end

    def _newer(self, found: int, version: str) -> StoreError:
        by = f" by CronCord {version}" if version else ""
        return self._error(
            f"was written{by} in format {found}; this program reads formats up to {FORMAT}",
            "Restore it with that version of CronCord, or a later one.",
        )

    def _damaged(self, what: str) -> StoreError:
        return self._error(f"is corrupted: {what}", "Take the backup again, or use another one.")

    def _error(self, what: str, hint: str) -> StoreError:
        return StoreError(f"{self._name} {what}", hint=hint)


def _format_of(body: bytes) -> int:
    try:
        found = msgspec.msgpack.decode(body)
    except msgspec.MsgspecError:
        return 0
    number = found.get("format") if isinstance(found, dict) else None
    return number if isinstance(number, int) else 0


_PIECE: Final = 256 * 1024


def read_backup(file: BinaryIO, reader: BackupReader) -> Iterator[Frame]:
    """Yield every verified frame. Raises StoreError if the file is corrupted or truncated."""
    while piece := file.read(_PIECE):
        yield from reader.feed(piece)
    reader.finish()
