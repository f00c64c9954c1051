"""Restore of a backup into an empty data directory: one pass to verify, one to write."""

import asyncio
import os
from collections.abc import Callable, Iterable, Iterator, Sequence
from datetime import datetime
from pathlib import Path
from typing import BinaryIO, Final

import msgspec

from croncord.domain.audit.entry import AuditEntry
from croncord.domain.backup_format import (
    BackupReader,
    BackupTotals,
    Frame,
    Header,
    OutputPiece,
    read_backup,
)
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import Run
from croncord.errors import StoreError
from croncord.logs.history.audit_log import AuditLog
from croncord.logs.history.run_history import RunHistoryStore
from croncord.logs.log_store import LogStore
from croncord.protocol.ports import LogKey, RunFilter
from croncord.state.audit import chained
from croncord.state.image import decode_image
from croncord.state.restoring import Restoring, on_disk_of
from croncord.state.state import ClusterState
from croncord.upgrades.old_log import OldLog, read_image

PARTS: Final = ("raft", "ledger", "logs", "audit")
"""The subdirectories that a restore creates."""
_CLOSES_AT_ONCE: Final = 200

_rows = msgspec.msgpack.Decoder(list[Run])
_entries = msgspec.msgpack.Decoder(list[AuditEntry])
_totals = msgspec.msgpack.Decoder(BackupTotals)
_piece = msgspec.msgpack.Decoder(OutputPiece)

ProgressCallback = Callable[[float, str], None]
"""Progress callback: the completed fraction of a pass, and the name of the pass."""


def check_backup(path: Path, on_progress: ProgressCallback) -> tuple[ClusterState, BackupReader]:
    """Verify a whole backup, and return its state and the reader with its counts.

    Changes nothing. Raises StoreError if the file is corrupted, truncated or has content that this
    version does not know.
    """
    reader = BackupReader(str(path))
    try:
        with open_backup(path) as file:
            image = read_image(_state_parts(_frames(file, reader, on_progress, "checking")))
        if isinstance(image, OldLog):
            assert reader.header is not None, "a file with an end has a header"
            image = decode_image([image.convert(raise_at=reader.header.at).image])
    except ValueError as error:
        version = reader.header.version if reader.header else "(unknown version)"
        raise StoreError(
            f"this version of CronCord cannot read {path}: {error}",
            hint=f"The backup was created by CronCord {version}. Restore it with that version or a later one.",
        ) from None
    state, _requests = image
    return state, reader


def open_backup(path: Path) -> BinaryIO:
    """Open a backup file. Raises StoreError."""
    try:
        return path.open("rb")
    except PermissionError as error:
        hint = "Run the command as root. It creates the node's files as the node's user."
        raise StoreError(f"{path}: {error.strerror}", hint=hint) from None
    except OSError as error:
        raise StoreError(f"{path}: {error.strerror}", hint="Check the path and the disk.") from None


def _frames(
    file: BinaryIO, reader: BackupReader, on_progress: ProgressCallback, doing: str
) -> Iterator[Frame]:
    try:
        size = os.fstat(file.fileno()).st_size or 1
        for frame in read_backup(file, reader):
            on_progress(file.tell() / size, doing)
            yield frame
    except OSError as error:
        raise StoreError(f"{file.name}: {error.strerror}", hint="Check the disk.") from None


def _state_parts(frames: Iterable[Frame]) -> Iterator[bytes]:
    """Yield the parts of the state, and check that the other frames can be decoded."""
    for frame in frames:
        if frame.kind == "state":
            yield frame.body
        elif frame.totals:
            _totals.decode(frame.totals)
        elif frame.kind == "rows":
            _rows.decode(frame.body)
        elif frame.kind == "audit":
            _entries.decode(frame.body)
        elif frame.kind == "output":
            _piece.decode(frame.body)


def _stored_logs(run: Run) -> int:
    return sum(bool(it and it.replicas) for it in (run, run.given, *run.attempts))


class Unpacking:
    """Writes a backup into the stores of a stopped node."""

    def __init__(self, data_dir: Path, name: str, *, output_bytes: int) -> None:
        self._data_dir = data_dir
        self._name = name
        self._output_bytes = output_bytes
        self._closing: set[asyncio.Task[object]] = set()
        self._is_log_kept = False

    async def open(self) -> None:
        """Create the stores. Raises StoreError."""
        self._logs = await LogStore.start(self._data_dir / "logs", disk_bytes=self._output_bytes)
        self._run_history = await RunHistoryStore.start(self._data_dir / "ledger")
        self._audit = await AuditLog.start(self._data_dir / "audit")

    async def close(self) -> None:
        """Flush and close the stores."""
        await self._audit.stop()
        await self._run_history.stop()
        await self._logs.stop()

    # The `History` protocol, which `Restoring` uses

    def row(self, run_id: str) -> Run | None:
        """Return the record of a finished run."""
        return self._run_history.get(run_id)

    def newest(self, job_id: str, since: datetime | None, limit: int) -> list[Run]:
        """Return the records of a job's latest scheduled times."""
        return self._run_history.page(RunFilter(job_id=job_id, since=since), limit=limit)

    def holds(self, run_id: str, attempt: int) -> bool:
        """Return whether the attempt's complete log is stored."""
        status = self._logs.status(LogKey(run_id, attempt))
        return status is not None and status.complete

    async def unpack(self, file: BinaryIO, on_progress: ProgressCallback) -> None:
        """Write the logs, run records and audit log. Raises StoreError."""
        reader = BackupReader(file.name)
        for frame in _frames(file, reader, on_progress, "writing"):
            if frame.kind == "output":
                await self._write_log_piece(_piece.decode(frame.body))
            elif frame.totals:
                await self._write_totals(_totals.decode(frame.totals))
            elif frame.kind == "rows":
                await self._wait_until_closed()
                rows = map(self._corrected, _rows.decode(frame.body))
                await self.keep([on_disk_of(row, self._name, self.holds) for row in rows])
            elif frame.kind == "audit":
                self._audit.put(_entries.decode(frame.body))
                await self._audit.flush()
        await self._wait_until_closed()

    async def forget_other_copies(self) -> int:
        """Remove the replicas of kept records whose logs are not here. Return how many there are.

        The other nodes rejoin without their data, so the cluster would report those logs as lost.
        """
        count = 0
        before = ""
        while rows := self._run_history.page(RunFilter(), limit=1000, before=before):
            local = ((row, on_disk_of(row, self._name, self.holds)) for row in rows)
            changed = [new for old, new in local if _stored_logs(new) < _stored_logs(old)]
            await self.keep(changed)
            count, before = count + len(changed), rows[-1].id
        return count

    def _corrected(self, row: Run) -> Run:
        """Return the record, or the late result of a lost run from the kept history."""
        return (self.row(row.id) or row) if row.state is RunState.LOST else row

    async def _write_totals(self, part: BackupTotals) -> None:
        if part.page is not None:
            await self._run_history.totals.put(part.page)
        if part.complete_since_ms is not None:
            await self._run_history.totals.declare_complete(part.complete_since_ms)

    async def _write_log_piece(self, piece: OutputPiece) -> None:
        key = LogKey(piece.run_id, piece.attempt)
        local = self._logs.local
        if piece.offset == 0:
            self._is_log_kept = not await self._begin_log(key, piece.started_ms)
        if self._is_log_kept:
            return
        if piece.data:
            await local.append(key, piece.offset, piece.data)
        if piece.is_last:
            self._closing.add(asyncio.create_task(local.close_log(key)))
            if len(self._closing) >= _CLOSES_AT_ONCE:
                await self._wait_until_closed()

    async def _begin_log(self, key: LogKey, started_ms: int) -> bool:
        """Start an empty log. Return False if the kept logs have a complete and intact copy."""
        if self._logs.status(key) is not None:
            kept = await self._logs.check(key)
            if kept is not None and kept.complete and kept.info.complete:
                return False
            await self._logs.local.delete([key])
        await self._logs.local.begin(key, started_ms=started_ms)
        return True

    async def _wait_until_closed(self) -> None:
        """Wait until the closed logs are on disk. Many logs share one commit."""
        while self._closing:
            done, self._closing = self._closing, set()
            await asyncio.gather(*done)

    async def keep(self, rows: Sequence[Run]) -> None:
        """Write and flush run records."""
        if rows:
            self._run_history.put(rows)
            await self._run_history.flush()

    async def transform(
        self, restoring: Restoring, state: ClusterState, header: Header, entry: AuditEntry
    ) -> None:
        """Run the restore steps, and write their run records and the restore's audit entry."""
        waiting: list[Run] = []
        for rows in restoring.steps():
            waiting += rows
            if len(waiting) >= 1000:
                await self.keep(waiting)
                waiting = []
        await self.keep(waiting)
        await self._run_history.totals.mark_gap(state.jobs, header.at, entry.at)
        done = (
            f"backup of {header.node} at Raft entry {header.index}; {restoring.lost} runs lost, "
            f"{restoring.not_launched} not started, {restoring.ticks} scheduled runs skipped"
        )
        if (head := state.audit_head) and not header.ledger:
            state.audit_head = msgspec.structs.replace(head, first=head.sequence + 1)
            done += "; without the earlier audit log"
        self._audit.put([chained(state, msgspec.structs.replace(entry, detail=done))])
        await self._audit.flush()
