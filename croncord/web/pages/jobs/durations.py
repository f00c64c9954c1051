"""A job's typical run duration. Pure functions."""

from collections.abc import Sequence
from statistics import median, quantiles
from typing import NamedTuple

from croncord.domain.runs.summary import work_durations_ms
from croncord.web.charts import Row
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
    if len(good) < _RUNS_MIN:
        return None
    return TypicalDuration(median(good), quantiles(good, n=20, method="inclusive")[18])
