"""Single-node `Replica` with the same guarantees and no network.

Without a directory, it keeps everything in memory. With one, it uses the same
journal and snapshot formats as `RaftReplica`, so the cluster can grow later.
"""

import asyncio
import logging
import os
from collections.abc import Callable
from pathlib import Path
from typing import Final

from croncord.errors import CronCordError, NotReady, OutcomeUnknown, StoreError
from croncord.raft.applier import Applier
from croncord.raft.engine.membership import founding_entry
from croncord.raft.engine.pysyncobj_base import NO_OP, REGULAR
from croncord.raft.entrylog import Entry, EntryLog
from croncord.raft.journal import LmdbJournal
from croncord.raft.snapshotfile import SnapshotFiles, SnapshotMeta
from croncord.state.cluster.feature_level import check_level
from croncord.state.command import Command
from croncord.state.commands import encode_command
from croncord.state.envelope import REQUEST_ID_BYTES, wrap
from croncord.state.image import decode_image
from croncord.state.port import AppliedListener, FollowUpPlanner, ReplicaStatus
from croncord.state.state import ClusterState, Outcome

_log = logging.getLogger(__name__)

_ENTRIES_KEPT: Final = 5000
_ADDRESS: Final = "127.0.0.1:0"

StatusListener = Callable[[ReplicaStatus], None]


class VolatileLog(EntryLog):
    """A memory-only log, for a single-node cluster without a data directory."""

    def store_entry(self, entry: Entry) -> None:
        """Do nothing."""

    def store_removal(self, first: int, last: int) -> None:
        """Do nothing."""

    def store_meta(self) -> None:
        """Do nothing."""

    def store_marks(self) -> None:
        """Do nothing."""

    def write(self) -> None:
        """Do nothing."""

    def close(self) -> None:
        """Do nothing."""


class SoloReplica:
    """A replica that commits on its own, durably if it has a directory."""

    def __init__(self, name: str, data_dir: Path | None = None) -> None:
        self._name = name
        self._directory = None if data_dir is None else data_dir / "raft"
        self._applier = Applier()
        self._log: EntryLog = VolatileLog()
        self._snapshots: SnapshotFiles | None = None
        self._snapshot_index = 0
        self._committed = 0
        self._queue: list[bytes] = []
        self._writer: asyncio.Task[None] | None = None
        self._running = False
        self._failure: CronCordError | None = None
        self._listeners: list[StatusListener] = []

    @property
    def state(self) -> ClusterState:
        """The state as of `status().applied_index`. Read only."""
        return self._applier.state

    def status(self) -> ReplicaStatus:
        return ReplicaStatus(
            name=self._name,
            role="leader" if self._running else "follower",
            leader=self._name if self._running else None,
            term=self._log.term,
            commit_index=self._committed,
            applied_index=self._applier.applied_index,
            has_quorum=self._running,
            contact_age_seconds=0.0,
            members=(self._name,),
            reachable=(self._name,),
        )

    async def start(self) -> None:
        """Open the journal and apply its entries. Raises StoreError."""
        if self._directory is not None:
            await asyncio.to_thread(self._open, self._directory)
        if not self._log.entries:
            self._log.add(founding_entry({self._name: _ADDRESS}), 1, 0)
        self._restore()
        self._log.setCurrentTerm(max(self._log.term, self._log[-1][2]) + 1, self._name)
        self._log.found()
        self._log.add(NO_OP, self._log.last_index + 1, self._log.term)
        await self._sync()
        self._apply_to(self._log.last_index)
        self._running = True
        for listener in tuple(self._listeners):
            listener(self.status())

    def _open(self, directory: Path) -> None:
        self._log = LmdbJournal(directory / "journal")
        self._snapshots = SnapshotFiles(directory, decode_image)

    def _restore(self) -> None:
        stored = None if self._snapshots is None else self._snapshots.load()
        if stored is not None:
            meta, restored = stored
            if set(meta.members) != {self._name}:
                raise self._not_alone(set(meta.members))
            self._applier.restore(meta.index, restored)
            self._snapshot_index = meta.index
        elif self._log.first_index > 1:
            raise StoreError(
                "The Raft snapshot is missing, and the journal no longer contains the earliest entries",
                hint="Restore this node's data directory from a backup.",
            )

    def _not_alone(self, members: set[str]) -> StoreError:
        return StoreError(
            f"This data directory belongs to a cluster with the members {', '.join(sorted(members))}",
            hint="When you start this node, specify its Raft address and the list of cluster members.",
        )

    async def stop(self) -> None:
        """Close everything; the journal is durable when this returns."""
        if not self._running:
            return
        self._running = False
        if self._writer is not None:
            await self._writer
        if self._snapshots is not None:
            await asyncio.to_thread(self._snapshots.close)
        self._log.close()

    async def propose(
        self,
        command: Command,
        *,
        timeout_seconds: float = 5.0,
        request_id: bytes | None = None,
        own_term: int = 0,  # noqa: ARG002 - the port's
    ) -> Outcome:
        """Apply the command once it is durable, and return its outcome.

        Raises NotReady when not started, OutcomeUnknown when the disk takes too long.
        """
        if self._failure is not None:
            raise NotReady(
                f"This node has stopped: {self._failure.message}", hint=self._failure.hint
            )
        if not self._running:
            raise NotReady("This node is shutting down or has not started", hint="Start the node.")
        check_level(self.state, command)
        request_id = os.urandom(REQUEST_ID_BYTES) if request_id is None else request_id
        future = self._applier.expect(request_id, type(command))
        self._queue.append(REGULAR + wrap(request_id, encode_command(command)))
        if self._directory is None:
            self._append()
            self._apply_to(self._log.last_index)
        elif self._writer is None:
            self._writer = asyncio.create_task(self._write())
        try:
            async with asyncio.timeout(timeout_seconds):
                return await future
        except TimeoutError:
            raise OutcomeUnknown(
                f"The change was not written to disk within {timeout_seconds:g} s",
                hint="The change may still take effect. It is safe to retry with the same idempotency key.",
            ) from None
        finally:
            self._applier.forget(request_id)

    def _append(self) -> None:
        queue, self._queue = self._queue, []
        for entry in queue:
            self._log.add(entry, self._log.last_index + 1, self._log.term)

    async def _write(self) -> None:
        """Write queued entries in batches, with one sync each, and apply them."""
        try:
            while self._queue:
                self._append()
                await self._sync()
                self._apply_to(self._log.last_index)
                self._snapshot_when_due()
        except CronCordError as error:
            self._failure = error
            _log.critical("stopping this node: %s %s", error.message, error.hint)
        finally:
            self._writer = None

    async def _sync(self) -> None:
        await asyncio.to_thread(self._log.sync)

    def _apply_to(self, index: int) -> None:
        self._committed = index
        first = self._log.first_index
        for command, at, _term in self._log[self._applier.applied_index + 1 - first :]:
            if command[:1] == REGULAR:
                self._applier.apply(at, command[1:])
            elif b'"add"' in command[:8]:
                raise self._not_alone({self._name, "others"})
            else:
                self._applier.advance(at)

    def _snapshot_when_due(self) -> None:
        store = self._snapshots
        if store is None:
            return
        written = store.poll_written()
        if written is not None:
            self._log.deleteEntriesTo(written - _ENTRIES_KEPT - self._log.first_index)
        index = self._applier.applied_index
        if store.is_writing or not self._applier.is_snapshot_due(self._snapshot_index):
            return
        entry, before = self._log.at(index), self._log.at(index - 1)
        if entry is not None and before is not None:
            self._snapshot_index = index
            meta = SnapshotMeta(
                index=index,
                term=entry[2],
                previous_term=before[2],
                members={self._name: _ADDRESS},
            )
            store.write(meta, self._applier.capture())

    def stored_outcome(self, request_id: bytes, command_type: type[Command]) -> Outcome:
        return self._applier.stored_outcome(request_id, command_type)

    def applied_variant(self, request_id: bytes) -> bytes | None:
        """Return the request ID or its variant, if one was applied; see `requests.with_content`."""
        return self._applier.applied_variant(request_id)

    def own_term(self) -> int:
        """Return the current term, or 0 while stopped or writing.

        This node is always the leader.
        """
        return self._log.term if self._running and self._writer is None else 0

    async def barrier(self, *, timeout_seconds: float = 5.0) -> None:  # noqa: ARG002 - the port's
        """Wait for pending writes. All confirmed entries are already applied."""
        if self._writer is not None:
            await asyncio.shield(self._writer)

    def subscribe(self, listener: AppliedListener) -> Callable[[], None]:
        """Call the listener for each applied command. Returns an unsubscribe function."""
        return self._applier.subscribe(listener)

    def on_restored(self, listener: Callable[[], None]) -> Callable[[], None]:
        """Call the listener after each snapshot restore. Returns an unsubscribe function."""
        return self._applier.on_restored(listener)

    def set_follow_up_planner(self, what_follows: FollowUpPlanner) -> None:
        """Do nothing, because an extra commit is cheap without a network."""

    def answering(self) -> frozenset[str]:
        return frozenset({self._name})

    def on_status_change(self, listener: StatusListener) -> Callable[[], None]:
        """Call the listener when this node has started. Returns an unsubscribe function."""
        self._listeners.append(listener)
        return lambda: self._listeners.remove(listener)

    async def transfer_leadership(self, *, timeout_seconds: float = 5.0) -> None:
        """Do nothing, because there is no other node."""
