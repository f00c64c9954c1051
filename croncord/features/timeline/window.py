"""The time range of a timeline, and its division into cells for frequent jobs."""

from datetime import datetime
from typing import Final, NamedTuple

RUNS_MAX: Final = 100
"""A job with more runs in the range is sampled once per cell, which bounds the cost of its row."""
CELLS: Final = 72


class Window(NamedTuple):
    start: datetime
    end: datetime

    def cell(self, at: datetime) -> "Window":
        """Return the cell that contains the time."""
        length = (self.end - self.start) / CELLS
        start = self.start + (at - self.start) // length * length
        return Window(start, start + length)
