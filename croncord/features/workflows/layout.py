"""Layered layout of a directed acyclic graph, left to right (Sugiyama's method). Pure functions.

Edges bend only in the gaps between columns. An edge that skips a column gets a lane of its own in
that column, so no edge passes through a box.
"""

from bisect import bisect_right, insort
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from statistics import fmean
from typing import Final

_SPACING: Final = 16
_SWEEPS: Final = 4


@dataclass(eq=False)
class Place:
    """The box of a node, or with height 0 a lane for the edges that leave this node."""

    name: str
    height: int
    left: list["Place"] = field(default_factory=list, repr=False)
    right: list["Place"] = field(default_factory=list, repr=False)
    y: int = 0
    """The vertical center."""


def lay_out(upstream: Mapping[str, Sequence[str]], heights: Mapping[str, int]) -> list[list[Place]]:
    """Return the columns, each from top to bottom. `upstream` must be in dependency order."""
    columns = _untangled(_columns(upstream, heights))
    for column in columns:
        _align(column, [it.left for it in column])
    for column in reversed(columns):
        _align(column, [it.right for it in column])
    for column in columns:
        _align(column, [it.left for it in column])
    top = min(column[0].y - column[0].height // 2 for column in columns)
    for column in columns:
        for place in column:
            place.y += _SPACING // 2 - top
    return columns


def height_of(columns: Sequence[Sequence[Place]]) -> int:
    return max(column[-1].y + column[-1].height // 2 for column in columns) + _SPACING // 2


def crossings(columns: Sequence[Sequence[Place]]) -> int:
    """Count the pairs of edges that cross."""
    count = 0
    for left, right in pairwise(columns):
        rows = {place: row for row, place in enumerate(left)}
        starts: list[int] = []
        for place in right:
            for start in sorted(rows[it] for it in place.left):
                count += len(starts) - bisect_right(starts, start)
                insort(starts, start)
    return count


def _columns(
    upstream: Mapping[str, Sequence[str]], heights: Mapping[str, int]
) -> list[list[Place]]:
    depths: dict[str, int] = {}
    for name, sources in upstream.items():
        depths[name] = max((depths[it] + 1 for it in sources), default=0)
    columns: list[dict[str, Place]] = [{} for _ in range(max(depths.values()) + 1)]

    def add(depth: int, name: str, height: int, sources: Sequence[str]) -> None:
        left = [columns[depth - 1][it] for it in sources]
        columns[depth][name] = place = Place(name, height, left)
        for source in left:
            source.right.append(place)

    for name, sources in upstream.items():
        for source in sources:
            for depth in range(depths[source] + 1, depths[name]):
                if source not in columns[depth]:
                    add(depth, source, 0, [source])
        add(depths[name], name, heights[name], sources)
    return [[*column.values()] for column in columns]


def _untangled(columns: list[list[Place]]) -> list[list[Place]]:
    """Sort each column by its neighbors, in alternating directions, and keep the best result."""
    tried = [columns]
    for _ in range(_SWEEPS):
        swept = [tried[-1][0]]
        for column in tried[-1][1:]:
            swept.append(_sorted_by(swept[-1], column))
        tried.append(swept[::-1])
    return min((it[::-1] if odd % 2 else it for odd, it in enumerate(tried)), key=crossings)


def _sorted_by(fixed: Sequence[Place], column: Sequence[Place]) -> list[Place]:
    """Sort by the mean row of the neighbors in `fixed`. A place without any keeps its row."""
    rows = {place: row for row, place in enumerate(fixed)}
    linked = {
        place: [rows[it] for it in place.left + place.right if it in rows] for place in column
    }
    moved = iter(sorted(filter(linked.get, column), key=lambda place: fmean(linked[place])))
    return [next(moved) if linked[place] else place for place in column]


def _align(column: Sequence[Place], neighbors: Sequence[Sequence[Place]]) -> None:
    """Move each place toward its neighbors. Places that would overlap move as one block."""
    offsets = [0]
    for above, below in pairwise(column):
        offsets.append(offsets[-1] + (above.height + below.height) // 2 + _SPACING)
    blocks: list[list[float]] = []
    for place, others, offset in zip(column, neighbors, offsets, strict=True):
        block = [fmean([it.y for it in others or [place]]) - offset]
        while blocks and fmean(blocks[-1]) > fmean(block):
            block += blocks.pop()
        blocks.append(block)
    shifts = [shift for block in blocks for shift in [round(fmean(block))] * len(block)]
    for place, shift, offset in zip(column, shifts, offsets, strict=True):
        place.y = shift + offset
