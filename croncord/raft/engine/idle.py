"""Decides how long the engine thread may wait for the network before its next tick.

Most timers of the engine are checked on every tick, so it ticks often while anything is going on.
In a healthy group that commits nothing, only heartbeats are left. The leader then sends fewer of
them, and a follower ticks when one arrives. No message changes, so this works beside every release.
"""

from typing import Final

from croncord.raft.engine.pysyncobj_base import LEADER
from croncord.raft.engine.stalls import Stalls

BUSY_WAIT_SECONDS: Final = 0.05
ALONE_WAIT_SECONDS: Final = 5.0
IDLE_AFTER_SECONDS: Final = 2.0
"""Longer than the journal waits before it folds its tail, which also happens in a tick."""
IDLE_HEARTBEATS: Final = 2.5
"""The idle heartbeat interval, as a multiple of the normal one."""
OVERDUE: Final = 1.5
"""A node that is silent for this many idle heartbeat intervals ends the idle state."""


class Idle(Stalls):
    """Ticks less often while the log, the roles and the connections do not change."""

    def prepare(self) -> None:
        super().prepare()
        self._progress: tuple[int, ...] = ()
        self._busy_at = self.now()

    def note_work(self) -> None:
        """Leave the idle state, because the next ticks may have something to do."""
        self._busy_at = self.now()

    def wait_seconds(self) -> float:
        """Return the timeout for the next tick."""
        now = self.now()
        interval: float = min(
            IDLE_HEARTBEATS * self.conf.appendEntriesPeriod, self.conf.raftMinTimeout / 4
        )
        progress = (self.term, self.log.last_index, self.applied_index)
        if progress != self._progress:
            self._progress = progress
            self._busy_at = now
        is_quiet = now - self._busy_at >= IDLE_AFTER_SECONDS
        if not is_quiet or not self._is_at_rest(now - OVERDUE * interval):
            return BUSY_WAIT_SECONDS
        if self.role != LEADER:
            return self.last_contact + OVERDUE * interval - now
        if not self.connected:
            return ALONE_WAIT_SECONDS
        until_heartbeat = self.heartbeat_due_at - now
        if until_heartbeat < 0:  # this tick sends one
            return interval
        period: float = self.conf.appendEntriesPeriod
        return until_heartbeat + interval - period

    def _is_at_rest(self, heard_since: float) -> bool:
        last = self.log.last_index
        if self.applied_index != last or not self.accepts_commands:
            return False
        if self.snapshots.is_writing or self.snapshots.is_verifying:
            return False
        if self.loop_lag_seconds > BUSY_WAIT_SECONDS or not self.transport.is_at_rest():
            return False
        if self.role != LEADER:
            return self.log.founded and self.last_contact > heard_since
        return all(
            self.match_index.get(node) == last and self.last_response.get(node, 0.0) > heard_since
            for node in self.peers | self.observers
        )
