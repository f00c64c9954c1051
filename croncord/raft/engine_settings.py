"""Timeouts and batch sizes of the Raft engine."""

import msgspec
from pysyncobj import SyncObjConf


class EngineSettings(msgspec.Struct, frozen=True, kw_only=True):
    """Raft protocol settings. The default times were measured on two busy cores.

    After a crash, the broken connection triggers an election without waiting for these timeouts.
    """

    election_min_seconds: float = 1.0
    election_max_seconds: float = 2.0
    heartbeat_seconds: float = 0.1
    batch_bytes: int = 256 * 1024
    entries_kept: int = 5000
    """Log entries kept before a snapshot, so that a briefly absent node needs no snapshot
    transfer."""

    def conf(self) -> SyncObjConf:
        """Return the pysyncobj configuration, with which the library does no file I/O."""
        return SyncObjConf(
            autoTick=False,
            appendEntriesUseBatch=True,
            dynamicMembershipChange=True,
            raftMinTimeout=self.election_min_seconds,
            raftMaxTimeout=self.election_max_seconds,
            appendEntriesPeriod=self.heartbeat_seconds,
            leaderFallbackTimeout=self.election_max_seconds,
            connectionTimeout=max(4.0, 2 * self.election_max_seconds),
            appendEntriesBatchSizeBytes=self.batch_bytes,
        )
