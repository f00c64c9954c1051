"""The time range of a timeline, and its division into cells for frequent jobs."""

from collections.abc import Hashable
from datetime import datetime
from typing import Final, NamedTuple

RUNS_MAX: Final = 100
"""A job with more runs in the range is sampled once per cell, which bounds the cost of its row."""
CELLS: Final = 72
BAR_BYTES: Final = 250
"""The memory of one run or planned run in a row."""


class Window(NamedTuple):
    start: datetime
    end: datetime

    def cache_key(self, kind: str, job_id: str) -> Hashable:
        """Return the key for a part of a row. Ranges that start now replace each other's entries."""
        start = None if self.start.second else self.start
        return f"timeline {kind}", job_id, start, self.end - self.start

    def cell(self, at: datetime) -> "Window":
        """Return the cell that contains the time."""
        length = (self.end - self.start) / CELLS
        start = self.start + (at - self.start) // length * length
        return Window(start, start + length)
