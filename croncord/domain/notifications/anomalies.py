"""Which run is far from what is usual for its job: how long it takes, how much it prints. Pure.

Not for what applies commands: the leader decides by it, and what it found is agreed.
"""

from collections.abc import Iterable, Sequence
from datetime import datetime
from typing import Final, Literal, NamedTuple

from croncord.domain.runs.explanation import span
from croncord.domain.runs.lifecycle import RunState, Trigger
from croncord.domain.runs.record import Run

HISTORY: Final = 20
"""So many of the last runs that succeeded say what is usual."""
ENOUGH: Final = 10
"""With fewer nobody knows."""
SECONDS: Final = 60.0
"""Runs that usually end sooner may end at any time; others may take so much longer."""
_LINES: Final = 10


class Usual(NamedTuple):
    """What nearly all of some runs had: without the least and the greatest, which may be chance."""

    low: float
    high: float
    of: str
    """Says which runs: `18 of the last 20`."""

    def is_far_below(self, value: float) -> bool:
        """Whether it is below a quarter of them all, and further away than they are from each other."""
        return value < min(self.low / 4, self.low - 2 * (self.high - self.low))

    def is_far_above(self, value: float) -> bool:
        """Whether it is above twice them all, and further away than they are from each other."""
        return value > max(2 * self.high, self.high + 2 * (self.high - self.low))


class Finding(NamedTuple):
    """How a run is unusual."""

    kind: Literal["longer", "shorter", "quieter"]
    words: str


def alike(rows: Iterable[Run], run: Run) -> list[Run]:
    """Return the rows that a run can be held against: succeeded, with its values, on its node."""
    return [
        row
        for row in rows
        if row.state is RunState.SUCCEEDED
        and row.trigger is not Trigger.BACKFILL
        and (row.target, row.environment) == (run.target, run.environment)
        and row.id != run.id
        and seconds_of(row) is not None
    ]


def find(run: Run, rows: Sequence[Run], now: datetime) -> Finding | None:
    """Say how a run that goes on or succeeded is far from all of these; None if it is not."""
    seconds = seconds_of(run, now)
    if seconds is None or not rows:
        return None
    took = _usual([seconds_of(row) or 0.0 for row in rows])
    if took.is_far_above(seconds) and seconds - took.high > SECONDS:
        so_far = "ran for over" if run.is_open else "took"  # also read when it has ended
        return Finding("longer", f"{so_far} {_span(seconds)}; {_took(took)}")
    if run.state is not RunState.SUCCEEDED:
        return None
    if took.is_far_below(seconds) and took.low >= SECONDS:
        return Finding("shorter", f"took {_span(seconds)}; {_took(took)}")
    lines = _usual([row.log.lines for row in rows])
    if lines.is_far_below(run.log.lines) and lines.low >= _LINES:
        count = run.log.lines
        printed = f"{count:,} line{'s' if count > 1 else ''}" if count else "nothing"
        return Finding("quieter", f"printed {printed}; {_printed(lines)}")
    return None


def seconds_of(run: Run, now: datetime | None = None) -> float | None:
    """Return how long a run took, or has taken until now; None when nobody can say."""
    began, ended = run.started_at or run.claimed_at, run.finished_at or now
    if began is None or ended is None or run.state not in (RunState.SUCCEEDED, RunState.RUNNING):
        return None
    return max(0.0, (ended - began).total_seconds())


def _usual(values: Sequence[float]) -> Usual:
    ordered = sorted(values)
    count = len(ordered)
    if count < ENOUGH:
        return Usual(ordered[0], ordered[-1], f"the last {count}")
    return Usual(ordered[1], ordered[-2], f"{count - 2} of the last {count}")


def _took(usual: Usual) -> str:
    low, high = _span(usual.low), _span(usual.high)
    if low == high:
        return f"{usual.of} took {high}"
    number, _, unit = low.partition(" ")
    return f"{usual.of} took {number if high.endswith(f' {unit}') else low} to {high}"


def _printed(usual: Usual) -> str:
    low, high = f"{usual.low:,.0f}", f"{usual.high:,.0f}"
    return f"{usual.of} printed {high if low == high else f'{low} to {high}'} lines"


def _span(seconds: float) -> str:
    return span(round(seconds) if seconds >= 10 else round(seconds, 1))
