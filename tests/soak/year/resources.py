"""Checks that the node's memory, descriptors, threads and disk use level off."""

from collections.abc import Iterator
from itertools import groupby
from statistics import median
from typing import NamedTuple

from tests.soak import steady_hour
from tests.soak.year.diary import YEAR_DAYS, Diary, local
from tests.support.nodes.fleet import FleetNode

WINDOW_DAYS = 60
_LIMITS = {
    # Bounded caches, the Raft log and the IDs of the last 65,536 commands explain 3 MiB. A second
    # year adds about 6 MiB, mostly in steps of 2 MiB whose cause is unknown.
    "memory_kib": (180, 5120),
    "descriptors": (180, 2),
    "threads": (180, 2),  # pools grow on demand
    "data_kib": (180, 512),  # daily totals are kept for 400 days, and monthly jobs' runs for months
    "raft_kib": (270, 384),  # the journal is full after about 290 days
}
"""The first of the earlier days, long after the last restart, and the growth that is allowed."""


class Usage(NamedTuple):
    memory_kib: int
    descriptors: int
    threads: int
    data_kib: int
    """Without the Raft journal and snapshot."""
    raft_kib: int


def measure(node: FleetNode) -> Usage:
    return Usage(*steady_hour.sample(node), steady_hour.disk_kib(node.data_dir / "raft"))


def growth(samples: dict[int, Usage]) -> Iterator[str]:
    """Compare the median of the year's last 60 days with that of 60 earlier days."""
    if max(samples, default=0) < YEAR_DAYS - 1:
        return

    def level(name: str, first: int) -> float:
        return median(getattr(samples[day], name) for day in range(first, first + WINDOW_DAYS))

    for name, (first, allowance) in _LIMITS.items():
        before, last = level(name, first), level(name, max(samples) + 1 - WINDOW_DAYS)
        if last > before + allowance:
            yield f"growth: {name} rose from {before:.0f} to {last:.0f}, by more than {allowance}"


def table(diary: Diary, samples: dict[int, Usage]) -> Iterator[str]:
    yield "median   RssAnon MiB  descriptors  threads  data MiB  Raft MiB"
    for month, days in groupby(samples, lambda it: f"{local(diary.inspections[it]):%Y-%m}"):
        it = Usage(*map(median, zip(*map(samples.get, days), strict=True)))
        yield (
            f"{month} {it.memory_kib / 1024:12.1f} {it.descriptors:12.0f} {it.threads:8.0f} "
            f"{it.data_kib / 1024:9.2f} {it.raft_kib / 1024:9.2f}"
        )
    if len(diary.inspections) < YEAR_DAYS:
        yield "Only a whole year is checked for growth."
