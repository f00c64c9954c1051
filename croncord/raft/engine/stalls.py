"""Moves leadership away from a node whose event loop is stalled.

The scheduler runs on the event loop, but heartbeats come from the consensus thread, so a stalled
leader would otherwise stay leader and schedule nothing. These rules need no new message type, so
they work with peers of every release. Times are multiples of the longest election timeout, 2 s by
default. With that default, these rules keep leadership stable:

- A stalled node declines leadership. If all voters are stalled, or there is only one, the leader
  stays.
- A stalled node starts an election only if the cluster has had no leader for 10 seconds.
- After each transfer, the same node waits twice as long before the next, from 3 up to 48 seconds.
  Ten minutes without a stall reset this time.
- Startup, loading a snapshot, and a freeze of the whole process or virtual machine do not count as
  a stall.
"""

import logging
from typing import Final

from pysyncobj.node import Node

from croncord.raft.engine.leader_election import Votes
from croncord.raft.engine.pysyncobj_base import LEADER, Message
from croncord.raft.engine.transfer import Transfer

STALL_TIMEOUTS: Final = 1.5
RETRY_TIMEOUTS: Final = 1.5
"""Interval between transfer attempts. Each takes one timeout, during which the leader accepts no
commands."""
LEADERLESS_TIMEOUTS: Final = 5
"""After this long without a leader, a stalled node campaigns anyway, since only it may have the
newest entries."""
DOUBLINGS_MAX: Final = 4
CALM_SECONDS: Final = 600.0
"""After this time without a stall, earlier transfers no longer delay the next one."""

_log = logging.getLogger(__name__)


class Stalls(Votes, Transfer):
    """Transfers leadership away from a stalled node, and keeps the node from taking it back."""

    def prepare(self) -> None:
        super().prepare()
        self.loop_lag_seconds = 0.0
        """How long the event loop has not responded. Set by the engine's owner."""
        self.stall_transfers = 0
        self._doublings = 0
        """Each transfer doubles the stall threshold for the next one, in case every leader
        stalls."""
        self._stalled_at = self._retry_at = 0.0
        self._leader_heard_at = self.now()
        self._is_resigning = False

    def _stall_seconds(self) -> float:
        seconds: float = STALL_TIMEOUTS * self.conf.raftMaxTimeout
        return seconds

    def tick(self, timeout: float) -> None:
        """On the leader, transfer leadership while the event loop is stalled."""
        now = self.now()
        if self.leader_is_heard():
            self._leader_heard_at = now
        if self.loop_lag_seconds >= self._stall_seconds():
            self._stalled_at = now
        elif now - self._stalled_at > CALM_SECONDS:
            self._doublings = 0
        if self.role != LEADER:
            if self._is_resigning:
                self._note_transfer()
        elif self.loop_lag_seconds >= self._stall_seconds() * 2**self._doublings:
            if now >= self._retry_at and self.hand_leadership_over():
                self._is_resigning = True
                self._retry_at = now + RETRY_TIMEOUTS * self.conf.raftMaxTimeout
        elif self._is_resigning:
            self._is_resigning = False
            self.end_transfer()
        super().tick(timeout)

    def _note_transfer(self) -> None:
        self._is_resigning = False
        self.stall_transfers += 1
        self._doublings = min(self._doublings + 1, DOUBLINGS_MAX)
        _log.warning(
            "this node gave up leadership because its event loop has not responded for %.1f s",
            self.loop_lag_seconds,
        )

    def may_campaign(self) -> bool:
        """Do not campaign while the event loop is stalled, unless no other node gets elected."""
        leaderless_seconds = self.now() - self._leader_heard_at
        return super().may_campaign() and (
            self.loop_lag_seconds < self._stall_seconds()
            or leaderless_seconds > LEADERLESS_TIMEOUTS * self.conf.raftMaxTimeout
        )

    def _on_timeout_now(self, node: Node, message: Message) -> None:
        """Decline at a lower lag threshold, so that nodes that stall together keep their leader."""
        if self.loop_lag_seconds < self.conf.raftMinTimeout:
            super()._on_timeout_now(node, message)
