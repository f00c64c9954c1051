"""Detection of runs with an unusual duration or amount of logs.

The functions are pure. The leader calls them in `anomalies`, and commits the result.
"""

from collections.abc import Iterable, Sequence
from datetime import datetime
from typing import Final, Literal, NamedTuple

from croncord.domain.runs.explanation import span
from croncord.domain.runs.lifecycle import RunState, Trigger
from croncord.domain.runs.record import Run

HISTORY: Final = 20
"""Number of recent successful runs in the baseline."""
ENOUGH: Final = 10
"""Minimum number of runs for a baseline."""
SECONDS: Final = 60.0
"""Minimum excess for a long run, and minimum usual duration for reporting a short one."""
_LINES: Final = 10


class Baseline(NamedTuple):
    """The baseline range of a value, without the lowest and highest, which may be outliers."""

    low: float
    high: float
    of: str
    """Description of the sample, such as `18 of the last 20`."""

    def is_far_below(self, value: float) -> bool:
        """Return whether the value is under a quarter of `low`, and two range widths below it."""
        return value < min(self.low / 4, self.low - 2 * (self.high - self.low))

    def is_far_above(self, value: float) -> bool:
        """Return whether the value is over twice `high`, and two range widths above it."""
        return value > max(2 * self.high, self.high + 2 * (self.high - self.low))


class Finding(NamedTuple):
    """The way in which a run is unusual."""

    kind: Literal["longer", "shorter", "quieter"]
    words: str


def alike(rows: Iterable[Run], run: Run) -> list[Run]:
    """Return the comparable runs: successful, with the same parameters, item and node."""
    return [
        row
        for row in rows
        if row.did_work
        and row.trigger is not Trigger.BACKFILL
        and (row.target, row.item, row.environment) == (run.target, run.item, run.environment)
        and row.id != run.id
        and seconds_of(row) is not None
    ]


def find(run: Run, rows: Sequence[Run], now: datetime) -> Finding | None:
    """Return how a running or successful run deviates from `rows`, if it does."""
    seconds = seconds_of(run, now)
    if seconds is None or not rows:
        return None
    took = _usual([seconds_of(row) or 0.0 for row in rows])
    if took.is_far_above(seconds) and seconds - took.high > SECONDS:
        so_far = "ran for over" if run.is_open else "took"  # still shown after the run has ended
        return Finding("longer", f"{so_far} {_span(seconds)}; {_took(took)}")
    if not run.did_work:
        return None
    if took.is_far_below(seconds) and took.low >= SECONDS:
        return Finding("shorter", f"took {_span(seconds)}; {_took(took)}")
    lines = _usual([row.log.lines for row in rows])
    if lines.is_far_below(run.log.lines) and lines.low >= _LINES:
        return Finding("quieter", f"printed {_line_count(run.log.lines)}; {_printed(lines)}")
    return None


def seconds_of(run: Run, now: datetime | None = None) -> float | None:
    """Return the duration of a running or successful run; None if it is unknown."""
    began = run.started_at or run.claimed_at
    ended = run.finished_at or now
    if began is None or ended is None or run.state not in (RunState.SUCCEEDED, RunState.RUNNING):
        return None
    return max(0.0, (ended - began).total_seconds())


def _usual(values: Sequence[float]) -> Baseline:
    ordered = sorted(values)
    count = len(ordered)
    if count < ENOUGH:
        return Baseline(ordered[0], ordered[-1], f"the last {count}")
    return Baseline(ordered[1], ordered[-2], f"{count - 2} of the last {count}")


def _line_count(count: int) -> str:
    if count == 0:
        return "nothing"
    return "1 line" if count == 1 else f"{count:,} lines"


def _took(usual: Baseline) -> str:
    low = _span(usual.low)
    high = _span(usual.high)
    if low == high:
        return f"{usual.of} took {high}"
    number, _, unit = low.partition(" ")
    return f"{usual.of} took {number if high.endswith(f' {unit}') else low} to {high}"


def _printed(usual: Baseline) -> str:
    low = f"{usual.low:,.0f}"
    high = f"{usual.high:,.0f}"
    return f"{usual.of} printed {high if low == high else f'{low} to {high}'} lines"


def _span(seconds: float) -> str:
    return span(round(seconds) if seconds >= 10 else round(seconds, 1))
