"""Metrics of the consensus layer."""

from collections.abc import Iterator

from croncord.metrics import Family, counter, gauge
from croncord.raft.entrylog import EntryLog
from croncord.raft.snapshotfile import SnapshotFiles


def stall_transfers(count: int) -> Family:
    """Return the counter of leadership transfers that a stalled event loop caused."""
    return counter(
        "croncord_leader_stall_transfers_total",
        "Number of times that this node gave up leadership because its event loop was stalled, since it started",
        [({}, count)],
    )


def storage_metrics(log: EntryLog, snapshots: SnapshotFiles) -> Iterator[Family]:
    """Yield journal and snapshot metrics. Runs on the event loop while the engine writes."""
    yield log.sync_seconds.family(
        "croncord_journal_sync_duration_seconds",
        "Time in seconds to sync Raft journal entries to disk",
    )
    yield gauge(
        "croncord_journal_entries", "Number of entries in the Raft journal", len(log.entries)
    )
    written = snapshots.written_at()
    if written is not None:
        yield gauge(
            "croncord_snapshot_timestamp_seconds",
            "Unix time at which the latest snapshot of the replicated state was written on this node",
            written,
        )
