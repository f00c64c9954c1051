"""When the disk is synced: before anything leaves this node that depends on it.

pysyncobj never syncs at all. Here one sync serves everything that a poll brought in (group
commit), and a leader sends entries to the others before it syncs its own copy, so that all disks
work at the same time; its own copy counts only afterwards.

A disk that many share may take a second for a sync, or several. The engine's thread waits for it, and
who says nothing meanwhile is taken for dead: a leader is replaced, and one whose followers are silent
resigns. So while the thread waits, and only then, another one may say in its stead that this node lives:
it is `turn` that keeps the two apart.
"""

import threading
from collections.abc import Callable
from typing import Final

from croncord.raft.engine.append import Append
from croncord.raft.engine.pysyncobj_base import LEADER, AroundPoller
from croncord.raft.engine.replicate import Replicate

STALLED_TIMEOUTS: Final = 3
"""A disk that takes longer than this many election timeouts has stalled, and its node falls silent."""
STALLED_SYNCS: Final = 3
"""But not before this many times what a sync took lately: where all disks are slow, somebody must lead."""
_REMEMBERED: Final = 0.9
"""How much of the longest sync still counts after a further one."""


class Durable(Replicate, Append):
    """Syncs around every wait for the network."""

    def prepare(self) -> None:
        """Take the turn."""
        super().prepare()
        self.turn = threading.Lock()
        """Held by the engine's thread except while it waits for the disk."""
        self.turn.acquire()
        self._sync_began = 0.0
        self._sync_seconds = 0.0
        """What a sync takes, of the longest lately."""
        self._may_speak = False
        """Whether this node's term is on the disk, so that messages may name it."""

    def _sync(self) -> None:
        """Sync the log and leave the turn to `beat` meanwhile."""
        if self.log.dirty:
            self._wait_for(self.log.sync, may_speak=True)
        else:
            self.log.sync()

    def set_term(self, term: int, vote: str | None = None) -> None:
        """Enter a term; the connections are kept meanwhile, and nothing is said in it yet."""
        enter = super().set_term
        self._wait_for(lambda: enter(term, vote), may_speak=False)

    def _wait_for(self, write: Callable[[], None], *, may_speak: bool) -> None:
        self._sync_began, self._may_speak = self.now(), may_speak
        self.turn.release()
        try:
            write()
        finally:
            self.turn.acquire()
        took = self.now() - self._sync_began
        self._sync_seconds = max(took, _REMEMBERED * self._sync_seconds)

    def beat(self) -> None:
        """Say that this node lives. For the thread that holds the turn while the disk is slow."""
        now = self.now()
        waited = now - self._sync_began
        patience = max(
            STALLED_TIMEOUTS * self.conf.raftMaxTimeout, STALLED_SYNCS * self._sync_seconds
        )
        if waited < self.conf.appendEntriesPeriod or waited > patience:
            return
        if not self._may_speak:
            self.transport.keep_alive()
        elif self.role == LEADER:
            self._beat_as_leader(now)
        elif self.leader is not None and self.leader in self.connected:
            self.send(self.leader, self.answer())
        self.transport.flush()

    def _beat_as_leader(self, now: float) -> None:
        if now > self._SyncObj__newAppendEntriesTime:
            self._SyncObj__newAppendEntriesTime = now + self.conf.appendEntriesPeriod
            for node in (self.peers | self.observers) & self.connected:
                self.send(node, self.heading())

    def recover(self) -> None:
        """Put the syncs around pysyncobj's poller."""
        super().recover()
        self._poller = AroundPoller(self.transport.poller, self._before_poll, self._after_poll)

    def tick(self, timeout: float) -> None:
        """Make the own copy durable before it is counted."""
        self._sync()
        super().tick(timeout)

    def _before_poll(self) -> bool:
        self._send_first()
        commits_alone = self.log.dirty and self.role == LEADER and not self.peers
        self._sync()
        return commits_alone or self.applied_index < self.commit_index

    def _after_poll(self) -> None:
        if self.role == LEADER and not self.log.dirty:  # its news need not wait for the next tick
            if self.commit_index < self.awaited_index:  # else the own loop hears of it first
                self._advance_commit()
            if self.applied_index == self.log.last_index:  # else a sync would delay those before
                self.take_commands()
        self._send_first()
        self._sync()
        self.send_acks()
        self.transport.flush()

    def _send_first(self) -> None:
        """Let the other disks work while this one does: also for what others forwarded."""
        if self.role == LEADER:
            self.send_news()
        self.transport.flush()
