"""Streaming backup: the replicated state at one index, optionally with run history and logs.

The tables are copied in one event loop step after a read barrier, and the copy is encoded while the
cluster keeps running. Run records and logs are read later, so they can show a run as finished that
is active in the state. A restore then uses the run record.
"""

import asyncio
import logging
from collections import Counter
from collections.abc import AsyncIterator

import msgspec

from croncord.domain.audit.entry import AuditEntry, AuditFilter
from croncord.domain.audit.hash_chain import ChainHead
from croncord.domain.backup_format import (
    BODY_BYTES_MAX,
    CA_SECRET_NAME,
    BackupTotals,
    BackupWriter,
    Header,
    Kind,
    OutputPiece,
)
from croncord.domain.runs.record import FILES_FROM, Run, milliseconds
from croncord.domain.totals import TotalsPage
from croncord.errors import Conflict, CronCordError, NoLeader
from croncord.features.backups.operations import BackupOrder
from croncord.features.backups.state_copy import FRAME_BYTES, StateCopy, copy_for_backup
from croncord.protocol.peers import Peers
from croncord.protocol.ports import LogKey, RunFilter
from croncord.service import Services
from croncord.service.auth.rbac import Caller

ROWS_AT_ONCE = 200
_ENTRIES_PER_FRAME = 500
_NO_ROWS = msgspec.msgpack.encode([])
_log = logging.getLogger(__name__)


class BackupService:
    """Creates backups. Admins only."""

    def __init__(self, services: Services) -> None:
        self._ca_with_key = services.ca_with_key
        self._vault = services.vault
        self._state_client = services.state_client
        self._name = services.name
        self._run_history = services.run_history
        self._logs = services.logs
        self._audit = services.audit
        self._peers = services.peers

    async def begin(self, caller: Caller, order: BackupOrder) -> AsyncIterator[bytes]:
        """Copy the state and return the chunks of the file. Raises Forbidden, NoLeader."""
        caller.require("admin")
        if not order.local:
            await self._catch_up()
        copy = self.copy(local=order.local)
        if not copy.header.cluster_id:
            raise Conflict(
                f"{self._name} has no copy of the cluster state", hint="Back up another member."
            )
        header = msgspec.structs.replace(
            copy.header, ledger=order.ledger or order.output, output=order.output
        )
        if header.ledger:
            await self._run_history.flush()
            counts = await self._run_history.days()
            expected = sum(count for count, _ in counts.values())
            header = msgspec.structs.replace(header, rows_expected=expected)
        _log.info("backup started by %s at Raft log index %d", caller.name, header.index)
        return self._pieces(header, copy)

    async def _catch_up(self) -> None:
        try:
            await self._state_client.replica.barrier()
        except NoLeader as error:
            error.hint = (
                "Try again when the cluster has a quorum. To back up this node's own copy, which "
                "may lack the latest changes, run `croncord cluster backup --local FILE`."
            )
            raise

    def copy(self, *, local: bool = False) -> StateCopy:
        """Copy the state as this node has it now."""
        status = self._state_client.replica.status()
        ca = self._ca_with_key()
        return copy_for_backup(
            self._state_client.state,
            node=self._name,
            index=status.applied_index,
            term=status.term,
            at=self._state_client.now(),
            encrypted_ca=self._vault.seal(CA_SECRET_NAME, ca) if self._vault and ca else b"",
            local=local,
        )

    async def _pieces(self, header: Header, copy: StateCopy) -> AsyncIterator[bytes]:
        writer = BackupWriter()
        gaps: Counter[str] = Counter()
        yield writer.header(header)
        for body in copy.frame_bodies():
            yield await _framed(writer, "state", body, 1)
        if header.output:
            seen = 0
            async for run in self._rows():
                seen += 1
                async for piece in self._outputs_of(run, gaps):
                    body = msgspec.msgpack.encode(piece)
                    yield await _framed(writer, "output", body, seen if piece.is_last else 0)
                    seen = 0 if piece.is_last else seen
        if header.ledger:
            async for rows in self._pages():
                yield await _framed(writer, "rows", msgspec.msgpack.encode(rows), len(rows))
            async for part in self._totals():
                totals = msgspec.msgpack.encode(part)
                yield await asyncio.to_thread(writer.frame, "rows", _NO_ROWS, 0, totals)
            async for entries in self._entries(copy.audit_head):
                body = msgspec.msgpack.encode(entries)
                yield await _framed(writer, "audit", body, len(entries))
        yield writer.end(missing_logs=gaps["missing"], partial_logs=gaps["partial"])

    async def _pages(self) -> AsyncIterator[list[Run]]:
        """Yield the run records in pages, newest first."""
        before = ""
        while rows := self._run_history.page(RunFilter(), limit=ROWS_AT_ONCE, before=before):
            yield rows
            before = rows[-1].id
            await asyncio.sleep(0)

    async def _totals(self) -> AsyncIterator[BackupTotals]:
        totals = self._run_history.totals
        for day in (await totals.index()).checksums:
            after = ""
            while cells := (await totals.page((day, after))).cells:
                is_large = sum(len(cell) for _, cell in cells) > BODY_BYTES_MAX // 2
                if is_large:
                    for cell in cells:
                        yield BackupTotals(page=TotalsPage(day=day, cells=[cell]))
                else:
                    yield BackupTotals(page=TotalsPage(day=day, cells=cells))
                after = cells[-1][0]
        if since := totals.complete_since():
            yield BackupTotals(complete_since_ms=milliseconds(since))

    async def _rows(self) -> AsyncIterator[Run]:
        async for rows in self._pages():
            for row in rows:
                yield row

    async def _entries(self, head: ChainHead | None) -> AsyncIterator[list[AuditEntry]]:
        """Yield audit entries up to the state's head, from which a restore continues the chain."""
        before = ""
        last = head.sequence if head else 0
        while self._audit is not None:
            entries, before = self._audit.page(
                AuditFilter(), limit=_ENTRIES_PER_FRAME, before=before
            )
            entries = [it for it in entries if not it.chain or it.chain.sequence <= last]
            if entries:
                yield entries
            if not before:
                return
            await asyncio.sleep(0)

    async def _outputs_of(self, run: Run, gaps: Counter[str]) -> AsyncIterator[OutputPiece]:
        """Yield the logs of all attempts of a run in chunks, then its artifacts and input files.

        Those that are missing or partial are counted in `gaps`, unless they are empty or still open.
        """
        with_files = {each.number for each in run.attempts if each.files.stored.sha256}
        if run.files.stored.sha256:
            with_files.add(run.attempt)
        launched = [
            (attempt.number, attempt.started_at, attempt.replicas)
            for attempt in run.attempts
            if attempt.claimed_at is not None
        ]
        if run.claimed_at is not None or run.log.sha256:
            launched.append((run.attempt, run.started_at, run.replicas))
        launched += [
            (LogKey(run.id, number).files.attempt, started_at, replicas)
            for number, started_at, replicas in tuple(launched)
            if number in with_files
        ]
        if run.given is not None and run.given.run == run.id:
            launched.append((FILES_FROM, run.decided_at, run.given.replicas))
        no_gap = {it.number for it in run.attempts if not it.log.bytes}
        if not (run.log.bytes or run.lacks_log):
            no_gap.add(run.attempt)
        for number, started_at, replicas in launched:
            started_ms = milliseconds(started_at or run.nominal_time)
            begin = OutputPiece(
                run_id=run.id, attempt=number, offset=0, started_ms=started_ms, data=b""
            )
            counted = Counter[str]() if number in no_gap else gaps
            async for piece in self._output(begin, replicas, counted):
                yield piece

    async def _output(
        self, begin: OutputPiece, replicas: tuple[str, ...], gaps: Counter[str]
    ) -> AsyncIterator[OutputPiece]:
        """Yield one log or file archive in chunks, marking the last chunk.

        If a source fails, the next one starts from the beginning, so the reader gets some bytes
        twice. If all sources fail, the last chunk is missing.

        After a restore, reading such a partial log ends with an error.
        """
        key = LogKey(begin.run_id, begin.attempt)
        gap = "missing"
        async for source, is_complete in self._sources(key, replicas):
            offset = 0
            try:
                async for data in _merged_chunks(source):
                    yield msgspec.structs.replace(begin, offset=offset, data=data)
                    offset += len(data)
                    gap = "partial"
            except CronCordError as error:
                _log.warning(
                    "cannot read the logs of run %s for the backup: %s", key.run_id, error.message
                )
            else:
                yield msgspec.structs.replace(begin, offset=offset, is_last=True)
                if is_complete:
                    return
        gaps[gap] += 1

    async def _sources(
        self, key: LogKey, replicas: tuple[str, ...]
    ) -> AsyncIterator[tuple[AsyncIterator[bytes], bool]]:
        """Yield the sources of a log, and whether each is complete: those first, local before remote."""
        own = self._logs.status(key)
        if own is not None and own.complete:
            yield self._logs.frames(key), True
        nodes = self._state_client.state.nodes
        for name in replicas:
            node = nodes.get(name)
            if self._peers is None or node is None or not node.up or name == self._name:
                continue
            if await self._is_complete(self._peers, node.http, key):
                yield self._peers.log_stream(node.http, key, offset=0, follow=False), True
        if own is not None and not own.complete:
            yield self._logs.frames(key), False

    async def _is_complete(self, peers: Peers, address: str, key: LogKey) -> bool:
        try:
            status = await peers.log_status(address, key)
        except CronCordError as error:
            _log.warning(
                "cannot read the logs of run %s for the backup: %s", key.run_id, error.message
            )
            return False
        return status is not None and status.complete


async def _merged_chunks(source: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    """Merge small chunks to reduce frame header overhead."""
    waiting = bytearray()
    async for data in source:
        waiting += data
        if len(waiting) >= FRAME_BYTES:
            yield bytes(waiting)
            waiting.clear()
    if waiting:
        yield bytes(waiting)


async def _framed(writer: BackupWriter, kind: Kind, body: bytes, items: int) -> bytes:
    return await asyncio.to_thread(writer.frame, kind, body, items)
