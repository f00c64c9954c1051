"""Run duration statistics, and the chart below a job's run strip. Pure functions."""

from collections.abc import Callable, Sequence
from statistics import median, quantiles
from typing import NamedTuple

from croncord.domain.runs.status_style import look
from croncord.domain.runs.summary import work_durations_ms
from croncord.web.charts import CELL, STEP, Row, state_of
from croncord.web.format import duration

_RUNS_MIN = 3


class TypicalDuration(NamedTuple):
    """A job's typical run duration in seconds."""

    median: float
    p95: float

    @property
    def words(self) -> str:
        """The formatted median."""
        return duration(self.median)


def usual(rows: Sequence[Row]) -> TypicalDuration | None:
    """Return the typical duration of successful runs; None if there are fewer than three.

    Lost runs that were resolved manually have no duration and are ignored.
    """
    good = [taken / 1000 for taken in work_durations_ms(rows)]
    return _usual(good) if len(good) >= _RUNS_MIN else None


def _usual(seconds: Sequence[float]) -> TypicalDuration:
    return TypicalDuration(median(seconds), quantiles(seconds, n=20, method="inclusive")[18])


class Bar(NamedTuple):
    """One run in the chart of durations."""

    x: float
    height: float
    """In percent."""
    clipped: bool
    state: str
    label: str
    href: str


class DurationChart(NamedTuple):
    """Template data for the chart: bars, and median and p95 lines at heights in percent."""

    bars: tuple[Bar, ...]
    median_at: float
    median_words: str
    p95_at: float
    p95_words: str
    top_words: str
    bar_width: int = CELL


def durations(
    rows: Sequence[Row], *, title: Callable[[Row], str], places: int
) -> DurationChart | None:
    """Lay out a zero-based bar chart of run durations; None with fewer than three runs.

    `rows` are newest first. Each bar is below its run in a strip with `places` cells. A bar beyond
    twice the 95th percentile is clipped and marked, so that one outlier does not flatten all
    others.
    """
    timed = [
        (places - 1 - index, row, row["duration_ms"] / 1000)
        for index, row in enumerate(rows[:places])
        if row.get("duration_ms") is not None and state_of(row) != "nothing_to_do"
    ]
    if len(timed) < _RUNS_MIN:
        return None
    seconds = [taken for _, _, taken in timed]
    middle, p95 = _usual(seconds)
    top = max(min(max(seconds), 2 * p95), 0.001)
    bars = tuple(
        Bar(
            x=place * STEP,
            height=round(max(2.0, min(taken / top, 1.0) * 100), 2),
            clipped=taken > top,
            state=state_of(row),
            label=f"{title(row)}: {duration(taken)}, {look(state_of(row)).word.lower()}",
            href=f"/runs/{row['id']}",
        )
        for place, row, taken in reversed(timed)
    )
    return DurationChart(
        bars=bars,
        median_at=round(middle / top * 100, 2),
        median_words=duration(middle),
        p95_at=round(min(p95 / top, 1.0) * 100, 2),
        p95_words=duration(p95),
        top_words=duration(top),
    )
