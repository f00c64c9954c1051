"""Raft snapshots: restore at startup, log compaction, sending and installation.

Fixes scenarios s8 (a dump newer than the journal discards acknowledged entries), s11 (a corrupt
dump produces an empty leader) and s19 (an observer's dump), and avoids pysyncobj's fork. Transfers
use bounded chunks with a sliding window. The receiver reports the next offset, so a transfer
resumes after a lost connection. A received snapshot is verified before it replaces the whole state.
"""

from typing import Any

from pysyncobj.node import Node

from croncord.raft.engine.membership import Membership
from croncord.raft.engine.pysyncobj_base import LEADER, NO_OP, Message
from croncord.raft.engine.replicate import Replicate
from croncord.raft.journal import RaftDamaged
from croncord.raft.snapshotfile import SNAPSHOT_MISSING, SnapshotMeta, SnapshotReader

CHUNK_BYTES = 256 * 1024
WINDOW_CHUNKS = 8
STALLED_SECONDS = 5.0


class _Sending:
    """Progress of a snapshot transfer to one node."""

    def __init__(self, reader: SnapshotReader, now: float) -> None:
        self.reader = reader
        self.sent = 0
        self.wanted = 0
        self.moved_at = now


class Snapshots(Replicate, Membership):
    """Handles snapshots as opaque bytes with a log position."""

    entries_kept: int = 5000
    """Log entries kept before a snapshot, so that a briefly absent node needs no snapshot
    transfer."""

    def prepare(self) -> None:
        super().prepare()
        self._sending: dict[Node, _Sending] = {}

    # Startup

    def recover(self) -> None:
        """Reconcile the snapshot, log and membership. Raises StoreError if they conflict."""
        super().recover()
        stored = self.snapshots.load()
        log = self.log
        last = log.first_index  # 1 on a founding node, 0 on an empty joiner
        founders = self.founding_members()
        if stored is not None:
            meta, state = stored
            last = meta.index
            self._check_against_log(meta)
            self.machine.restored(meta.index, state)
            self.adopt_members(meta.members)
        elif log.first_index > 1:
            raise RaftDamaged(SNAPSHOT_MISSING)
        elif founders is not None:
            self.adopt_members(founders)
        self.applied_index = last
        self.commit_index = max(last, min(log.commit, log.last_index))
        for command, _index, _term in log[last + 1 - log.first_index :]:
            self.configure(command)
        log.sync()

    def _check_against_log(self, meta: SnapshotMeta) -> None:
        log = self.log
        mine = log.at(meta.index)
        if mine is not None and mine[2] == meta.term:
            return
        if log.first_index > meta.index or (mine is not None and log.commit >= meta.index):
            raise RaftDamaged(f"The Raft snapshot and journal disagree about entry {meta.index}")
        # The log ends before the snapshot or in uncommitted entries, because the node crashed
        # between installing the snapshot and resetting the log.
        log.replace(self._placeholders(meta))

    @staticmethod
    def _placeholders(meta: SnapshotMeta) -> list[tuple[bytes, int, int]]:
        """Return placeholders for the snapshot's last two entries, whose terms are still needed."""
        return [(NO_OP, meta.index - 1, meta.previous_term), (NO_OP, meta.index, meta.term)]

    # Creating

    def take_snapshot(self, index: int, encode: Any) -> bool:
        """Start writing a snapshot of the state at `index`. `encode` runs on another thread.

        Returns False if a snapshot is being written or verified, or if the index is no longer in
        the log.
        """
        entry = self.log.at(index)
        before = self.log.at(index - 1)
        if entry is None or before is None or index < 2:
            return False
        if self.snapshots.is_writing or self.snapshots.is_verifying:
            return False
        meta = SnapshotMeta(
            index=index,
            term=entry[2],
            previous_term=before[2],
            members=self.members_as_of(index),
        )
        self.snapshots.write(meta, encode)
        return True

    def compact(self) -> None:
        """Drop old entries once a snapshot is on disk, and install any received snapshot."""
        written = self.snapshots.poll_written()
        if written is not None:
            drop = written - max(self.entries_kept, 1) - self.log.first_index
            self.log.deleteEntriesTo(drop)
        self._install_received()

    # Sending

    def send_snapshot(self, node: Node) -> None:
        """Send the next chunks, at most a window ahead of what was acknowledged."""
        sending = self._sending.get(node)
        if sending is not None and sending.reader.index < self.next_index.get(node, 0):
            self.abandon_transfer(node)  # the node has that snapshot and has fallen behind again
            sending = None
        if sending is None:
            reader = self.snapshots.open_reader()
            if reader is None:
                if not self.snapshots.is_writing:
                    self.machine.snapshot_wanted()
                self.send(node, self.heading())
                return
            sending = self._sending[node] = _Sending(reader, self.now())
        if self.now() - sending.moved_at > STALLED_SECONDS:
            sending.sent = sending.wanted
            sending.moved_at = self.now()
            if sending.wanted >= sending.reader.size:
                sending.sent = sending.wanted = (
                    0  # all bytes arrived, but the install confirmation was lost
                )
        reader = sending.reader
        limit = min(sending.wanted + WINDOW_CHUNKS * CHUNK_BYTES, reader.size)
        if sending.sent >= limit:
            self.send(node, self.heading())
            return
        while sending.sent < limit:
            data = reader.read(sending.sent, CHUNK_BYTES)
            self.send(
                node,
                {
                    "type": "snapshot",
                    "term": self.term,
                    "commit_index": self.commit_index,
                    "probe": self.probe,
                    "index": reader.index,
                    "digest": reader.digest,
                    "size": reader.size,
                    "offset": sending.sent,
                    "data": data,
                },
            )
            sending.sent += len(data)

    def abandon_transfer(self, node: Node) -> None:
        """Discard the transfer's progress. The receiver reports where to resume."""
        sending = self._sending.pop(node, None)
        if sending is not None:
            sending.reader.close()

    def become_leader(self) -> None:
        for node in list(self._sending):
            self.abandon_transfer(node)
        super().become_leader()

    def _on_snapshot_at(self, node: Node, message: Message) -> None:
        sending = self._sending.get(node)
        if message["term"] != self.term or self.role != LEADER:
            return
        self.last_response[node] = self.now()
        if sending is None or message["index"] != sending.reader.index:
            return
        offset = min(message["offset"], sending.reader.size)
        if offset != sending.wanted:
            sending.wanted = offset
            sending.moved_at = self.now()
        if message["gap"]:
            sending.sent = offset
        if node in self.next_index and self.next_index[node] > self.log.first_index:
            self.abandon_transfer(node)
        elif node in self.connected:
            self.send_snapshot(node)

    # Receiving

    def on_message(self, node: Node, message: Message) -> None:
        if message["type"] == "snapshot":
            if self._accept_leader(node, message):
                self._on_chunk(node, message)
        elif message["type"] == "snapshot_at":
            self._on_snapshot_at(node, message)
        else:
            super().on_message(node, message)

    def on_append(self, node: Node, message: Message) -> None:
        """While a received snapshot is being verified, treat appends as heartbeats only."""
        if self.snapshots.is_verifying:
            self.ack(node, message)
        else:
            super().on_append(node, message)

    def _on_chunk(self, node: Node, message: Message) -> None:
        if message["index"] <= self.commit_index:
            # Already committed here, so acknowledge the snapshot instead of receiving it.
            self.ack(node, message, next_index=message["index"] + 1, success=True)
            return
        if self.snapshots.is_verifying:
            self.ack(node, message)
            return
        wanted = self.snapshots.receive(
            message["index"], message["digest"], message["size"], message["offset"], message["data"]
        )
        self.send(
            node,
            {
                "type": "snapshot_at",
                "term": self.term,
                "index": message["index"],
                "offset": wanted,
                "gap": wanted != message["offset"] + len(message["data"]),
            },
        )

    def _install_received(self) -> None:
        """Replace the log, membership and state with a received and verified snapshot."""
        if self.snapshots.is_writing:
            return  # the older local snapshot would overwrite the received one
        received = self.snapshots.poll_received()
        if received is None:
            return
        meta, state = received
        if meta.index <= self.commit_index:
            self.snapshots.discard_received()
            return
        self.snapshots.publish_received()
        mine = self.log.at(meta.index)
        if mine is None or mine[2] != meta.term:
            self.log.replace(self._placeholders(meta))
        self.applied_index = meta.index
        self.commit_index = meta.index
        self.log.sync()
        self.machine.restored(meta.index, state)
        self.adopt_members(meta.members)
        for command, _index, _term in self.log[meta.index + 1 - self.log.first_index :]:
            self.configure(command)
        if self.leader is not None and self.leader in self.connected:
            self.ack(self.leader, {}, next_index=meta.index + 1, success=True)
