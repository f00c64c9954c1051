"""Small SVG charts of API data. Pure functions.

Colors come from CSS classes, and no chart relies on color alone: in the run strip, each state has
its own height and outline. Every chart has a text alternative. To keep a page of a hundred strips
small, each state is one path, and consecutive successes are one dashed line.
"""

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from functools import lru_cache
from itertools import groupby
from typing import Any, NamedTuple

from markupsafe import Markup

from croncord.domain.runs.status import shown_state
from croncord.domain.runs.status_style import WORST_FIRST, look
from croncord.web.format import count, stamp

Row = Mapping[str, Any]

CELL = 5
GAP = 1
HEIGHT = 20
STEP = CELL + GAP
"""Width of one run in a strip."""


def _full_notched(x: int) -> str:
    """Draw full height with a notch cut into its top."""
    return f"M{x} 0l2.5 5 2.5-5v20h-5z"


def _full_split(x: int) -> str:
    """Draw full height, cut across the middle."""
    return f"M{x} 0h5v9h-5zm0 11h5v9h-5z"


def _square(x: int) -> str:
    return f"M{x} 11h5v9h-5z"


def _bar(x: int) -> str:
    return f"M{x} 8h5v12h-5z"


def _pointed(x: int) -> str:
    return f"M{x} 8l2.5-5 2.5 5v12h-5z"


def _low(x: int) -> str:
    return f"M{x} 15h5v5h-5z"


def _hollow(x: int) -> str:
    """Draw a low outline, for a run that was skipped on purpose."""
    return f"M{x + 0.5} 14.5h4v5h-4z"


def _hollow_tall(x: int) -> str:
    """Draw a full-height outline, for a run that should have started."""
    return f"M{x + 0.5} .5h4v19h-4z"


def _three_dots(x: int) -> str:
    return f"M{x} 0h5v5h-5zm0 7.5h5v5h-5zm0 7.5h5v5h-5z"


def _line(x: int) -> str:
    return f"M{x} 18h5v2h-5z"


def _frame(x: int) -> str:
    return f"M{x + 0.5} 8.5h4v11h-4z"


_SHAPES: Mapping[str, Callable[[int], str]] = {
    "bar": _bar,
    "pointed": _pointed,
    "low": _low,
    "hollow": _hollow,
    "hollow_tall": _hollow_tall,
    "notched": _full_notched,
    "split": _full_split,
    "square": _square,
    "dots": _three_dots,
    "line": _line,
    "frame": _frame,
}
_OUTLINED = frozenset({"hollow", "hollow_tall", "frame"})


def state_of(row: Row) -> str:
    return shown_state(row["state"], row.get("reason"))


def tally(rows: Sequence[Row]) -> str:
    """Summarize run states, most frequent first: `28 succeeded, 2 failed`."""
    return _counted([state_of(row) for row in rows])


def _counted(states: Sequence[str]) -> str:
    counted = Counter(look(state).word.lower() for state in states)
    return ", ".join(f"{number} {word}" for word, number in counted.most_common()) or "no runs yet"


def strip(rows: Sequence[Row], *, cells: int = 30) -> Markup:
    """Draw the last runs of a job, oldest left; `rows` come newest first."""
    return _draw_strip(tuple(state_of(row) for row in reversed(rows[:cells])), cells)


@lru_cache(maxsize=4096)
def _draw_strip(shown: tuple[str, ...], cells: int) -> Markup:
    """Draw a strip of states. Cached, because most jobs have identical strips."""
    width = cells * STEP - GAP
    paths: dict[str, list[str]] = {}
    good: list[str] = []
    place = cells - len(shown)
    for state, same in groupby(shown):
        length = sum(1 for _ in same)
        if state == "succeeded":
            good.append(f"M{place * STEP} 14h{length * STEP - GAP}")
        else:
            shape = _SHAPES[look(state).shape]
            path = paths.setdefault(state, [])
            path += [shape((place + index) * STEP) for index in range(length)]
        place += length
    body = [Markup('<path class="sd" d="{}"/>').format("".join(good))] if good else []
    body += [
        Markup('<path class="s-{} t-{}{}" d="{}"/>').format(
            state,
            look(state).tone,
            " so" if look(state).shape in _OUTLINED else "",
            "".join(shapes),
        )
        for state, shapes in paths.items()
    ]
    noun = "run" if len(shown) == 1 else "runs"
    return Markup(
        '<svg class="strip" role="img" aria-label="{label}"'
        ' viewBox="0 0 {width} {height}">{body}</svg>'
    ).format(
        label=f"Last {len(shown)} {noun}: {_counted(shown)}" if shown else "No runs yet",
        width=width,
        height=HEIGHT,
        body=Markup("").join(body),
    )


def meter(share: float | None, *, label: str) -> Markup:
    """Draw a bar filled to `share` (0 to 1), as a warning from 85% and an error from 95%."""
    if share is None:
        return Markup("")
    filled = round(max(0.0, min(1.0, share)) * 100, 1)
    if filled >= 95:
        tone = "bad"
    elif filled >= 85:
        tone = "warn"
    else:
        tone = "calm"
    return Markup(
        '<svg class="meter t-{tone}" role="img" aria-label="{label}" width="64" height="6"'
        ' viewBox="0 0 100 6" preserveAspectRatio="none"><path class="mx" d="M0 0h100v6H0z"/>'
        '<path class="mf" d="M0 0h{filled}v6H0z"/></svg>'
    ).format(tone=tone, label=label, filled=filled)


class Quorum(NamedTuple):
    """Quorum arithmetic for charts and status text."""

    voters: int
    answering: int

    @property
    def needed(self) -> int:
        """The number of voters in a quorum."""
        return self.voters // 2 + 1

    @property
    def spare(self) -> int:
        """The number of further voter failures tolerated; negative without a quorum."""
        return self.answering - self.needed

    @property
    def sentence(self) -> str:
        """A description of the cluster's current fault tolerance."""
        if self.voters == 1:
            return "The cluster has a single voter. If it fails, no new runs start."
        if self.spare < 0:
            return f"A quorum needs {self.needed} voters. Reachable voters: {self.answering}."
        if self.spare == 0:
            return "If one more voter fails, no new runs start."
        return f"The cluster can tolerate {count(self.spare, 'voter failure')}."


class Cell(NamedTuple):
    """One run in the large strip: a labeled link."""

    x: int
    shape: str
    state: str
    outlined: bool
    label: str
    href: str


def cell(row: Row, title: str, place: int = 0) -> Cell:
    """Return a run's cell at that position in the strip. `title` is its formatted time."""
    state = state_of(row)
    return Cell(
        x=place * STEP,
        shape=_SHAPES[look(state).shape](place * STEP),
        state=state,
        outlined=look(state).shape in _OUTLINED,
        label=f"{title}: {look(state).word.lower()}",
        href=f"/runs/{row['id']}",
    )


_LEVELS = 4


def minute_strip(counts: Sequence[int], top: int, *, label: str) -> Markup:
    """Draw one hour by minute. More runs make a taller, darker bar; one path per shade."""
    paths: dict[int, list[str]] = {}
    for minute, number in enumerate(counts):
        if number:
            level = max(1, -(-number * _LEVELS // max(top, _LEVELS)))
            height = 5 * level
            paths.setdefault(level, []).append(f"M{minute * 6} {HEIGHT - height}h5v{height}h-5z")
    width = len(counts) * STEP - GAP
    body = Markup("").join(
        Markup('<path class="h{}" d="{}"/>').format(level, "".join(shapes))
        for level, shapes in sorted(paths.items())
    )
    return Markup(
        '<svg class="minutes" role="img" aria-label="{label}" viewBox="0 0 {width} {height}"'
        ' preserveAspectRatio="none"><path class="sx" d="M0 19h{width}v1h-{width}z"/>{body}</svg>'
    ).format(label=label, width=width, height=HEIGHT, body=body)


class Stack(NamedTuple):
    """A half-hour bar of the timeline. `parts` are (state, y, height) in percent, bottom first."""

    x: int
    parts: tuple[tuple[str, float, float], ...]
    at: str
    label: str
    is_planned: bool


_STACK_ORDER = (*reversed(WORST_FIRST), "planned")


def _stack_word(state: str) -> str:
    return "scheduled" if state == "planned" else look(state).word.lower()


def stack_legend(steps: Sequence[tuple[str, Mapping[str, int]]]) -> list[tuple[str, str]]:
    """Return the states that `stacks` draws, each with its name."""
    states = {state for _, counts in steps for state in counts}
    ordered = [*sorted(states - {*_STACK_ORDER}), *(it for it in _STACK_ORDER if it in states)]
    return [(it, _stack_word(it)) for it in ordered]


def stacks(steps: Sequence[tuple[str, Mapping[str, int]]], zone: str) -> tuple[Stack, ...]:
    """Lay out half-hours of `(time, {state: count})` as stacked bars.

    The tallest bar has full height. Failures are on top for visibility, below only `planned` runs,
    which are outlined. Each part has a minimum height.
    """
    top = max((sum(counts.values()) for _, counts in steps), default=0) or 1
    found = []
    for index, (at, counts) in enumerate(steps):
        parts = []
        y = 100.0
        unknown = [state for state in counts if state not in _STACK_ORDER]
        for state in [*unknown, *(state for state in _STACK_ORDER if state in counts)]:
            height = max(3.0, counts[state] / top * 92)
            y -= height
            parts.append((state, round(max(y, 0.0), 2), round(height, 2)))
        words = [f"{n:,} {_stack_word(s)}" for s, n in counts.items()]
        found.append(
            Stack(
                x=index * 10,
                parts=tuple(parts),
                at=at,
                label=f"{stamp(at, zone)}: {', '.join(words) or 'no runs'}",
                is_planned=set(counts) == {"planned"},
            )
        )
    return tuple(found)
