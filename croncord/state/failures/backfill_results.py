# Replicated state: CONTRIBUTING.md says how to change it.
"""The stored counts of the most recent backfills.

A result is derived from run records; see `croncord.features.backfills.results`. These counts show
progress, and stand in for the records once retention has deleted them.
"""

from datetime import datetime
from typing import Final

from msgspec.structs import replace

from croncord.domain.model import Value
from croncord.state.command import LeaderCommand
from croncord.state.state import ClusterState, FeatureTable, Outcome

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
    blocked: int = 0
    """Steps that were skipped because an earlier one did not succeed, and have not run since."""
    records: int = 0
    newest_record: datetime | None = None
    """The run records from which the counts were last derived: their number and latest creation."""
    is_derived: bool = False
    """Whether no run has changed the counts since."""

    @property
    def canceled(self) -> int:
        """Blocked steps count once their cause is gone, as after a repair without downstream jobs."""
        return self.skipped if self.failed or self.skipped else self.blocked

    @property
    def state(self) -> str:
        """Once all of its runs have finished."""
        if self.failed:
            return "failed"
        return "incomplete" if self.canceled else "succeeded"


BACKFILLS = FeatureTable("backfill_results", BackfillResult)
"""By `backfill_key`, oldest first."""


class PutBackfillResult(LeaderCommand[None], frozen=True, kw_only=True, tag="PutBackfillResult"):
    """Store a derived result, unless a run of the backfill has ended since it was derived."""

    key: str
    result: BackfillResult
    replaces: BackfillResult

    def apply(self, state: ClusterState) -> Outcome[None]:
        if BACKFILLS.of(state).get(self.key) == self.replaces:
            BACKFILLS.of(state)[self.key] = self.result
        return Outcome()


def add_backfill(state: ClusterState, key: str, result: BackfillResult) -> None:
    table = BACKFILLS.of(state)
    table[key] = result
    while len(table) > BACKFILLS_KEPT:
        del table[next(iter(table))]


def count_in_backfill(
    state: ClusterState,
    key: str,
    *,
    succeeded: int = 0,
    failed: int = 0,
    skipped: int = 0,
    blocked: int = 0,
) -> None:
    if key and (known := BACKFILLS.of(state).get(key)):
        BACKFILLS.of(state)[key] = replace(
            known,
            succeeded=known.succeeded + succeeded,
            failed=max(0, known.failed + failed),
            skipped=known.skipped + skipped,
            blocked=max(0, known.blocked + blocked),
            is_derived=False,
        )
