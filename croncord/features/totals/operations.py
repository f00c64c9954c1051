"""The API operation for a job's daily totals."""

import datetime as dt
from typing import Final

from croncord.operations import Operation, Time, View
from croncord.operations.jobs import JobQuery

STATES: Final = ("succeeded", "failed", "timed_out", "lost", "missed", "killed", "skipped")


class TotalsQuery(JobQuery, frozen=True, kw_only=True):
    since: str = ""
    """A date or time on the first day, or an age such as `90d`. By default, all days that are kept."""
    until: str = ""
    """Only days that begin before this date or time. By default, up to and including today."""
    timezone: str = ""
    """The time zone of the days. By default, that of the job."""


class RunCounts(View, frozen=True, kw_only=True):
    """Finished runs by state. A run with retries counts once."""

    succeeded: int
    failed: int
    timed_out: int
    lost: int
    missed: int
    killed: int
    skipped: int
    warnings: int
    """The successful runs that had a warning."""
    mean_duration_ms: int | None
    """Of the successful runs, without those that had nothing to do."""
    max_duration_ms: int | None
    is_complete: bool
    """If false, there may have been more runs, so a count of zero means unknown."""
    has_unrecorded_misses: bool
    """Whether the period overlaps an outage in which more runs were missed than were recorded."""

    @property
    def by_state(self) -> dict[str, int]:
        return {state: count for state in STATES if (count := getattr(self, state))}

    @property
    def summary(self) -> str:
        parts = [f"{count:,} {state.replace('_', ' ')}" for state, count in self.by_state.items()]
        if self.has_unrecorded_misses:
            parts.append(("and more " if parts else "") + "missed runs that were not recorded")
        if not parts:
            return "no runs" if self.is_complete else "unknown"
        if self.warnings:
            parts[0] += f" ({self.warnings:,} with a warning)"
        return ("at least " if self.by_state and not self.is_complete else "") + ", ".join(parts)


class DayCounts(RunCounts, frozen=True, kw_only=True):
    """The finished runs that were scheduled on one day."""

    date: str
    """Such as `2027-01-31`."""

    @property
    def day(self) -> dt.date:
        return dt.date.fromisoformat(self.date)


class JobTotals(View, frozen=True, kw_only=True):
    """A job's results by day."""

    job: str
    timezone: str
    items: list[DayCounts]
    """Oldest first. Days before the job's creation or first run are omitted."""
    total: RunCounts
    complete_since: Time | None
    """Earlier runs may be missing. Null while this member is still counting earlier runs."""
    notice: str
    """What the totals lack, if anything."""

    @property
    def successful_days(self) -> str:
        good = sum(it.succeeded > 0 for it in self.items)
        text = f"Days with a successful run: {good} of {len(self.items)}"
        if unknown := sum(not (it.succeeded or it.is_complete) for it in self.items):
            text += f", and {unknown} unknown"
        return f"{text} ({self.timezone})."


GET_TOTALS = Operation(
    "GET /api/v1/jobs/{job}/totals",
    TotalsQuery,
    JobTotals,
    "Count a job's runs by day and result, for up to 13 months, including deleted run records",
)
