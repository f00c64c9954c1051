"""Syncs the log before any message that depends on it is sent.

pysyncobj never syncs. Here, one sync covers everything received in a poll (group commit). A leader
sends entries before syncing its own copy, so that all disks write in parallel. Its own copy counts
only after the sync.

A sync on a shared disk can block the engine thread for seconds, so the node would appear dead: a
leader would be replaced, or resign because its followers do not respond. While the engine thread
waits, and only then, a second thread may send heartbeats. The lock `turn` keeps the two apart.
"""

import threading
from collections.abc import Callable
from typing import Final

from croncord.raft.engine.append import Append
from croncord.raft.engine.pysyncobj_base import LEADER, HookedPoller
from croncord.raft.engine.replicate import Replicate

STALLED_TIMEOUTS: Final = 3
"""A sync that takes longer than this many election timeouts has stalled, and heartbeats stop."""
STALLED_SYNCS: Final = 3
"""It must also take this many times longer than recent syncs, so that a cluster with only slow
disks keeps a leader."""
_SYNC_DECAY: Final = 0.9
"""Decay factor for the longest recent sync time, applied at each sync."""


class Durable(Replicate, Append):
    """Syncs the log before and after every network poll."""

    def prepare(self) -> None:
        super().prepare()
        self.turn = threading.Lock()
        """Held by the engine's thread except while it waits for the disk."""
        self.turn.acquire()
        self.turn_released = threading.Event()
        """Set whenever `turn` is released, so that the second thread can sleep until then."""
        self._sync_began = 0.0
        self._sync_seconds = 0.0
        """Decaying maximum of recent sync times."""
        self._may_send = False
        """Whether the current term is on disk, so that messages may include it."""

    def _sync(self) -> None:
        """Sync the log, releasing `turn` for `beat` in the meantime."""
        if self.log.dirty:
            self._wait_for(self.log.sync, may_send=True)
        else:
            self.log.sync()

    def set_term(self, term: int, vote: str | None = None) -> None:
        """Enter a term. Until it is on disk, only connection keepalives are sent."""
        enter = super().set_term
        self._wait_for(lambda: enter(term, vote), may_send=False)

    def _wait_for(self, write: Callable[[], None], *, may_send: bool) -> None:
        self._sync_began = self.now()
        self._may_send = may_send
        self.turn.release()
        self.turn_released.set()
        try:
            write()
        finally:
            self.turn.acquire()
        took = self.now() - self._sync_began
        self._sync_seconds = max(took, _SYNC_DECAY * self._sync_seconds)

    def beat(self) -> None:
        """Send a heartbeat during a slow sync. The calling thread must hold `turn`."""
        now = self.now()
        waited = now - self._sync_began
        stall_seconds = max(
            STALLED_TIMEOUTS * self.conf.raftMaxTimeout, STALLED_SYNCS * self._sync_seconds
        )
        if waited < self.conf.appendEntriesPeriod or waited > stall_seconds:
            return
        if not self._may_send:
            self.transport.keep_alive()
        elif self.role == LEADER:
            self._beat_as_leader(now)
        elif self.leader is not None and self.leader in self.connected:
            self.send(self.leader, self.answer())
        self.transport.flush()

    def _beat_as_leader(self, now: float) -> None:
        if now > self.heartbeat_due_at:
            self.heartbeat_due_at = now + self.conf.appendEntriesPeriod
            for node in (self.peers | self.observers) & self.connected:
                self.send(node, self.heading())

    def recover(self) -> None:
        """Wrap pysyncobj's poller with the syncs."""
        super().recover()
        self._poller = HookedPoller(self.transport.poller, self._before_poll, self._after_poll)

    def tick(self, timeout: float) -> None:
        """Sync the local log before it counts toward a quorum."""
        self._sync()
        super().tick(timeout)

    def _before_poll(self) -> bool:
        self._send_first()
        commits_alone = self.log.dirty and self.role == LEADER and not self.peers
        self._sync()
        return commits_alone or self.applied_index < self.commit_index

    def _after_poll(self) -> None:
        if self.role == LEADER and not self.log.dirty:  # do not wait for the next tick
            if (
                self.commit_index < self.awaited_index
            ):  # otherwise the local event loop gets it first
                self._advance_commit()
            if (
                self.applied_index == self.log.last_index
            ):  # otherwise a sync would delay earlier entries
                self.take_commands()
        self._send_first()
        self._sync()
        self.send_acks()
        self.transport.flush()

    def _send_first(self) -> None:
        """Send new entries, including forwarded ones, before the sync so that disks overlap."""
        if self.role == LEADER:
            self.send_news()
        self.transport.flush()
