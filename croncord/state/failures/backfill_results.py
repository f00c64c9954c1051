# Replicated state: CONTRIBUTING.md says how to change it.
"""The results of the most recent backfills, which outlast their runs."""

from datetime import datetime
from typing import Final

from msgspec.structs import replace

from croncord.domain.model import Value
from croncord.state.state import ClusterState, FeatureTable

BACKFILLS_KEPT: Final = 1000


class BackfillResult(Value, frozen=True, kw_only=True):
    """Counts the runs of all nodes, items and downstream steps."""

    first: datetime
    last: datetime
    """Its first and last scheduled time."""
    succeeded: int = 0
    failed: int = 0
    """Becomes a success when the same work succeeds."""
    skipped: int = 0
    """Canceled, killed, or skipped on purpose."""

    @property
    def state(self) -> str:
        """Once all of its runs have finished."""
        if self.failed:
            return "failed"
        return "incomplete" if self.skipped else "succeeded"


BACKFILLS = FeatureTable("backfill_results", BackfillResult)
"""By `backfill_key`, oldest first."""


def add_backfill(state: ClusterState, key: str, result: BackfillResult) -> None:
    table = BACKFILLS.of(state)
    table[key] = result
    while len(table) > BACKFILLS_KEPT:
        del table[next(iter(table))]


def count_in_backfill(
    state: ClusterState, key: str, *, succeeded: int = 0, failed: int = 0, skipped: int = 0
) -> None:
    if key and (known := BACKFILLS.of(state).get(key)):
        BACKFILLS.of(state)[key] = replace(
            known,
            succeeded=known.succeeded + succeeded,
            failed=max(0, known.failed + failed),
            skipped=known.skipped + skipped,
        )
