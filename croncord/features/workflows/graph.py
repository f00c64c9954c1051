"""Boxes and edges of the workflow graph. Pure functions; the sizes match `workflows.css`."""

from collections.abc import Mapping, Sequence
from functools import cache
from textwrap import wrap
from typing import Final, NamedTuple

from croncord.features.workflows.layout import Place, height_of, lay_out
from croncord.features.workflows.operations import StepStatus, WorkflowStep
from croncord.web.format import duration

STEPS_MAX: Final = 100
_CHARACTER = 8
_LINE = 18
_BADGE_CHARACTERS = 12
_CHARACTERS_MAX = 30
_FRAME_WIDTH = 44
_FRAME_HEIGHT = 40
"""These two are the size of a box without its name and notes."""
_CONDITIONS: Final = {"failure": "on failure", "always": "on any result"}


class Box(NamedTuple):
    step: WorkflowStep
    status: StepStatus | None
    notes: list[str]
    top: int
    height: int
    has_arrow: bool

    @property
    def lines(self) -> list[str]:
        return _lines(self.step.job)

    @property
    def took(self) -> str:
        ms = self.status.duration_ms if self.status else None
        return "" if ms is None else duration(ms / 1000)

    @property
    def width(self) -> int:
        texts = map(_characters, self.lines + self.notes)
        longest = max(_BADGE_CHARACTERS + len(self.took), *texts)
        return _FRAME_WIDTH + _CHARACTER * longest


class Column(NamedTuple):
    width: int
    boxes: list[Box]
    lanes: dict[str, list[int]]
    """By condition, the y of each edge that passes between the boxes."""
    edges: dict[str, str]
    """By condition, the SVG path of the edges in the gap to the left, which is 2 units wide."""


class Graph(NamedTuple):
    height: int
    columns: list[Column]


def nearest_steps(steps: Sequence[WorkflowStep], job_id: str) -> list[WorkflowStep]:
    """Return the `STEPS_MAX` steps that are the fewest edges away from a job, in the given order."""
    if len(steps) <= STEPS_MAX:
        return [*steps]
    linked = {step.job: [edge.job for edge in step.after] for step in steps}
    for step in steps:
        for edge in step.after:
            linked[edge.job].append(step.job)
    names = [next((step for step in steps if step.job_id == job_id), steps[0]).job]
    for name in names:
        fresh = [it for it in dict.fromkeys(linked[name]) if it not in names]
        names.extend(fresh[: STEPS_MAX - len(names)])
    return [step for step in steps if step.job in names]


def draw(steps: Sequence[WorkflowStep], statuses: Mapping[str, StepStatus]) -> Graph:
    """Draw one or more steps, given in dependency order, with their statuses by job ID."""
    named = {step.job: step for step in steps}
    conditions = {step.job: _conditions(step) for step in steps}
    notes = {step.job: _notes(step, statuses.get(step.job_id)) for step in steps}
    places = lay_out(
        {name: [it for it in conditions[name] if it in named] for name in named},
        {name: _FRAME_HEIGHT + _LINE * len(_lines(name) + notes[name]) for name in named},
    )

    def box(place: Place) -> Box:
        step = named[place.name]
        top = place.y - place.height // 2
        status = statuses.get(step.job_id)
        return Box(step, status, notes[step.job], top, place.height, bool(place.left))

    @cache
    def condition(source: str, target: Place) -> str:
        """Return an edge's condition. A lane that serves different conditions is drawn solid."""
        if target.height:
            return conditions[target.name][source]
        served = {condition(source, it) for it in target.right}
        return served.pop() if len(served) == 1 else "success"

    columns = []
    for column in places:
        edges: dict[str, str] = {}
        lanes: dict[str, list[int]] = {}
        for place in column:
            if not place.height:
                lanes.setdefault(condition(place.name, place), []).append(place.y)
            for source in place.left:
                on = condition(source.name, place)
                curve = f"M0 {source.y}C1 {source.y} 1 {place.y} 2 {place.y}"
                edges[on] = edges.get(on, "") + curve
        boxes = [box(place) for place in column if place.height]
        width = max(it.width for it in boxes)
        columns.append(Column(width, boxes, lanes, edges))
    return Graph(height_of(places), columns)


def _conditions(step: WorkflowStep) -> dict[str, str]:
    """Return one condition per upstream job. Two different ones cover every result."""
    found: dict[str, str] = {}
    for edge in step.after:
        found[edge.job] = edge.on if found.get(edge.job, edge.on) == edge.on else "always"
    return found


def _notes(step: WorkflowStep, status: StepStatus | None) -> list[str]:
    conditions = [*_conditions(step).values()]
    nodes = "on every node" if step.every_node else ""
    notes = [
        f"after {step.after_mode} of {len(conditions)}" if len(conditions) > 1 else "",
        _CONDITIONS.get(conditions[0], "") if len(set(conditions)) == 1 else "",
        "also scheduled" if step.after and step.schedule else "",
        status.summary if status and status.summary else nodes,
        "paused" if step.paused else "",
    ]
    return [*filter(None, notes)]


def _characters(text: str) -> int:
    """Return an upper bound for the width. A fallback font may draw non-ASCII text twice as wide."""
    return sum(1 if character.isascii() else 2 for character in text)


def _lines(name: str) -> list[str]:
    width = max(_CHARACTERS_MAX - (_characters(name) - len(name)), _CHARACTERS_MAX // 2)
    return wrap(name, width, drop_whitespace=False)
