"""Layout of the workflow graph: top to bottom, narrow enough for a phone. Pure functions."""

from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from croncord.operations.runs import FlowPart

BOX_WIDTH, BOX_HEIGHT = 120, 44
_GAP, _DROP, _PASSING = 10, 28, 12
PARTS_MAX: Final = 100
"""Workflows with more steps get no graph."""
_LABEL_CHARACTERS: Final = 14
"""Characters that fit in a box."""


class Box(NamedTuple):
    """A step's box, positioned by its top left corner."""

    x: int
    y: int
    label: str
    part: FlowPart


class GraphLayout(NamedTuple):
    """Template data for the graph."""

    width: int
    height: int
    boxes: tuple[Box, ...]
    lines: tuple[str, ...]
    """SVG paths from the bottom of a box to the top of a downstream box."""


_Key = tuple[str, str, int]
"""For a box, only the job. For an edge that crosses a row, also its target job and the row."""


class _Place(NamedTuple):
    """A box, or an edge that passes between the boxes of a row."""

    key: _Key
    before: tuple[_Key, ...]
    """Its predecessors in the row above."""

    @property
    def is_box(self) -> bool:
        return not self.key[1]

    @property
    def width(self) -> int:
        return BOX_WIDTH if self.is_box else _PASSING


def flow_picture(parts: Sequence[FlowPart]) -> GraphLayout | None:
    """Lay out steps given in topological order. Return None for one step or too many."""
    if not 1 < len(parts) <= PARTS_MAX:
        return None
    rows = _rows(parts)
    width = max(_width(row) for row in rows)
    middles: dict[_Key, int] = {}
    for row in rows:
        row.sort(key=lambda place: _preferred_x(place, middles))
        x = (width - _width(row)) // 2
        for place in row:
            middles[place.key] = x + place.width // 2
            x += place.width + _GAP
    by_name = {part.job: part for part in parts}
    boxes, lines = [], []
    for number, row in enumerate(rows):
        y = number * (BOX_HEIGHT + _DROP)
        for place in row:
            middle = middles[place.key]
            for before in place.before:
                start = middles[before]
                bend = y - _DROP // 2
                lines.append(f"M{start} {y - _DROP}C{start} {bend} {middle} {bend} {middle} {y}")
            if place.is_box:
                name = place.key[0]
                label = (
                    name if len(name) <= _LABEL_CHARACTERS else name[: _LABEL_CHARACTERS - 1] + "…"
                )
                boxes.append(Box(middle - BOX_WIDTH // 2, y, label, by_name[name]))
            else:
                lines.append(f"M{middle} {y}v{BOX_HEIGHT}")
    height = len(rows) * (BOX_HEIGHT + _DROP) - _DROP
    return GraphLayout(width, height, tuple(boxes), tuple(lines))


def _rows(parts: Sequence[FlowPart]) -> list[list[_Place]]:
    """Put each step below its deepest upstream step. Edges get a slot in each row they cross."""
    rows: list[list[_Place]] = []
    above: dict[str, set[str]] = {}
    depth: dict[str, int] = {}
    for part in parts:
        name, after = part.job, part.after
        far = set[str]().union(*(above[each] for each in after))
        above[name] = far | {*after}
        depth[name] = max((depth[each] + 1 for each in after), default=0)
        before = []
        for each in after:
            if each in far:  # implied by a longer path
                continue
            key: _Key = (each, "", 0)
            for number in range(depth[each] + 1, depth[name]):
                rows[number].append(_Place((each, name, number), (key,)))
                key = (each, name, number)
            before.append(key)
        if depth[name] == len(rows):
            rows.append([])
        rows[depth[name]].append(_Place((name, "", 0), tuple(before)))
    return rows


def _width(row: Sequence[_Place]) -> int:
    return sum(place.width + _GAP for place in row) - _GAP


def _preferred_x(place: _Place, middles: Mapping[_Key, int]) -> float:
    """Return the preferred x position: the mean of the predecessors' centers."""
    return sum(middles[each] for each in place.before) / max(1, len(place.before))
