"""Totals of finished runs, which outlive the run records.

Every member stores all totals, and a new member copies them. They contain no logs, parameters or names.
The overview, the weekly report and the duration chart read them.
"""

from collections import Counter
from datetime import UTC, datetime
from typing import Final

import msgspec

from croncord.domain.runs.status import FAILURE_STATES

KEPT_DAYS: Final = 400
"""Thirteen months, so that each month can be compared with that of the year before."""


class Total(msgspec.Struct, kw_only=True):
    """The finished runs that were scheduled in one period."""

    states: Counter[str] = msgspec.field(default_factory=Counter)
    warnings: int = 0
    """Of the runs that succeeded."""
    timed: int = 0
    """The successful runs that did work and have a duration. The next two fields cover these."""
    total_ms: int = 0
    max_ms: int = 0
    last_failure: tuple[int, str] = (0, "")
    """The scheduled time in milliseconds, and the state."""
    has_gap: bool = False
    """The period overlaps one whose runs have no records, or one that a restore has skipped."""
    has_unrecorded_misses: bool = False

    @property
    def failures(self) -> int:
        return sum(self.states.get(state, 0) for state in FAILURE_STATES)

    @property
    def last_failure_at(self) -> datetime:
        return datetime.fromtimestamp(self.last_failure[0] / 1000, UTC)

    @property
    def mean_ms(self) -> float:
        return self.total_ms / self.timed if self.timed else 0.0


class SampledTotal(Total, kw_only=True):
    """A total with durations for a median. On a very busy day, each stands for a quarter-hour.

    The median is such an estimate from more than 1,500 runs a day.
    """

    succeeded_ms: list[int] = []
    failed_ms: list[int] = []


class TotalsIndex(msgspec.Struct, frozen=True, kw_only=True):
    """What a member has counted."""

    checksums: dict[int, int]
    """By UTC day since 1970."""
    complete_since_ms: int | None


class TotalsPage(msgspec.Struct, frozen=True, kw_only=True):
    """Stored totals of one UTC day, for another member or a backup."""

    day: int
    cells: list[tuple[str, bytes]]
    """By job ID. A large cell comes in several pieces."""
