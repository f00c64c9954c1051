"""Geometry of the schedule timeline. A bar is a horizontal SVG line. Pure functions."""

from collections.abc import Iterable, Sequence
from datetime import datetime, timedelta
from typing import Final, NamedTuple

from msgspec.structs import replace

from croncord.domain.runs.status import UNSUCCESSFUL_STATES
from croncord.domain.runs.status_style import WORST_FIRST
from croncord.features.timeline.operations import Interval, TimelineRow, TimelineRun
from croncord.features.timeline.window import Window
from croncord.schedule import zone_info

WIDTH: Final = 1000
LINKS_MAX: Final = 240
"""Bars per page that link to their run, for the page size. The others link to the run list."""
_BAR_MIN: Final = 7
_QUARTER_HOUR: Final = timedelta(minutes=15)


class Bar(NamedTuple):
    state: str
    path: str
    run: TimelineRun | None
    """None if the path stands for several runs."""


class Track(NamedTuple):
    """The drawing of one row. The worst bars are last, so that nothing covers a failure."""

    row: TimelineRow
    bars: list[Bar]
    planned: str
    blocked: str
    worst: TimelineRun | None


def position(window: Window, at: datetime) -> int:
    return round(min(max((at - window.start) / (window.end - window.start), 0), 1) * WIDTH)


def axis(window: Window, zone: str, step_hours: int) -> list[tuple[int, str]]:
    """Return the position and label of each local hour that is a multiple of the step."""
    at = window.start.replace(minute=0, second=0, microsecond=0)
    labels = []
    while at < window.end:
        local = at.astimezone(zone_info(zone))
        is_new_day = local.date() != (at - _QUARTER_HOUR).astimezone(local.tzinfo).date()
        is_step = local.minute == 0 and local.hour % step_hours == 0
        if at >= window.start and (is_new_day or is_step):
            text = f"{local:%a} {local.day}" if is_new_day else f"{local:%H:%M}"
            labels.append((position(window, at), text))
        at += _QUARTER_HOUR
    return labels


def linked_runs(rows: Sequence[TimelineRow]) -> set[str]:
    """Choose the runs that get a link: failures first, then the runs of infrequent jobs."""
    ranked = sorted(
        (run.state not in UNSUCCESSFUL_STATES, len(row.runs), run.id)
        for row in rows
        for run in row.runs
        if not row.runs_condensed or run.state in UNSUCCESSFUL_STATES
    )
    return {run_id for _, _, run_id in ranked[:LINKS_MAX]}


def track(window: Window, row: TimelineRow, linked: set[str]) -> Track:
    bars = []
    worst = None
    for state in reversed(WORST_FIRST):
        runs = [run for run in row.runs if run.state == state]
        if others := [run for run in runs if run.id not in linked]:
            bars.append(Bar(state, _path(window, others), None))
        bars += [Bar(state, _path(window, [run]), run) for run in runs if run.id in linked]
        worst = runs[-1] if runs else worst
    return Track(row, bars, _path(window, row.planned), _path(window, row.blocked), worst)


def track_stamp(window: Window, row: TimelineRow, linked: set[str]) -> object:
    """Return a value that changes with `track`, but not while the last bar grows by less than a step."""
    last = [(run.id, run.state, run.start, position(window, run.end)) for run in row.runs[-1:]]
    return replace(row, runs=row.runs[:-1]), last, [run.id in linked for run in row.runs]


def _path(window: Window, intervals: Iterable[Interval]) -> str:
    """Draw sorted intervals, joining those that touch."""
    spans: list[list[int]] = []
    for it in intervals:
        left = min(position(window, it.start), WIDTH - _BAR_MIN)
        right = max(position(window, it.end), left + _BAR_MIN)
        if spans and left <= spans[-1][1]:
            spans[-1][1] = max(spans[-1][1], right)
        else:
            spans.append([left, right])
    return "".join(f"M{left} 0h{right - left}" for left, right in spans)
