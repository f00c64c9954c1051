"""The timeline of one workflow run: a bar for each attempt, and what joins waited for."""

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import datetime
from typing import Final, NamedTuple

from croncord.clock.pacing import paced
from croncord.domain.runs.status import shown_state
from croncord.operations.runs import AttemptView, FlowPart, RunView
from croncord.service.runs.workflows import NOT_STARTED, WAITING

_IDLE_SECONDS_MIN: Final = 10
_CUT_SHARE: Final = 0.05
_WIDTH_MIN: Final = 0.6


class Row(NamedTuple):
    """A run of a step, or a step that has no current run."""

    part: FlowPart
    run: RunView | None
    is_first: bool


def rows_of(parts: Iterable[FlowPart]) -> Iterator[Row]:
    for part in parts:
        runs = [None, *part.runs] if part.state in (WAITING, NOT_STARTED) else part.runs
        yield from (Row(part, run, not index) for index, run in enumerate(runs))


def main_rows(rows: Sequence[Row], limit: int) -> list[Row]:
    """Shorten the rows. Prefer those at which the workflow stopped, then the first of each step."""

    def rank(index: int) -> tuple[bool, bool]:
        part, run, is_first = rows[index]
        return run is None or run.id not in part.go_on_from, not is_first

    return [rows[index] for index in sorted(sorted(range(len(rows)), key=rank)[:limit])]


class Span(NamedTuple):
    """A period in Unix time. `state` is that of an attempt, or `waiting`."""

    start: float
    end: float
    state: str


class JoinWait(NamedTuple):
    """The upstream job that finished last, and the period since the first one finished."""

    job: str
    span: Span


class Timeline:
    """Maps times to percent of the width.

    Long periods in which nothing ran are shortened. Otherwise a retry on the next morning would
    shrink all bars to lines.
    """

    def __init__(self, spans: Mapping[str, Sequence[Span]], waits: Mapping[str, JoinWait]) -> None:
        self.waits = waits
        self._spans = spans
        ordered = sorted(span for of_run in spans.values() for span in of_run)
        start = ordered[0].start if ordered else 0
        end = max((span.end for span in ordered), default=0)
        self.seconds = end - start
        idle = [*_gaps((it for it in ordered if it.state != "waiting"), start, end)]
        busy = max(self.seconds - sum(until - since for since, until in idle), 0.001)
        self._times = [start]
        self._positions = [0.0]
        cuts = [it for it in idle if it[1] - it[0] > max(busy, _IDLE_SECONDS_MIN)]
        for since, until in cuts:
            self._extend(since, since - self._times[-1])
            self._extend(until, busy * _CUT_SHARE)
        self._extend(end + 0.001, end + 0.001 - self._times[-1])
        self.cuts = [self._percent((since + until) / 2) for since, until in cuts]

    def bars(self, run_id: str) -> Iterator[tuple[float, float, str]]:
        """Yield the left edge, width and state of each bar of a run."""
        for span in self._spans[run_id]:
            left = self._percent(span.start)
            width = round(self._percent(span.end) - left, 1)
            if width >= _WIDTH_MIN or span.state != "waiting":
                yield min(left, 100 - _WIDTH_MIN), max(width, _WIDTH_MIN), span.state

    def _extend(self, time: float, width: float) -> None:
        self._times.append(time)
        self._positions.append(self._positions[-1] + width)

    def _percent(self, time: float) -> float:
        index = bisect_right(self._times, time)
        since, until = self._times[index - 1 : index + 1]
        left, right = self._positions[index - 1 : index + 1]
        position = left + (right - left) * (time - since) / (until - since)
        return round(100 * position / self._positions[-1], 1)


async def timeline_of(parts: Sequence[FlowPart], now: datetime) -> Timeline:
    ends = {
        part.job: sorted(_seconds(run.finished_at) for run in part.runs if run.finished_at)
        async for part in paced(parts)
    }
    spans = {}
    waits = {}
    for part in parts:
        async for run in paced(part.runs):
            since = _seconds(run.decided_at)
            if part.after_mode == "all" and (wait := _join_wait(run, part.after, ends)):
                waits[run.id] = wait
                since = wait.span.start
            spans[run.id] = [*_spans(run, since, now.timestamp())]
    return Timeline(spans, waits)


def _join_wait(
    run: RunView, upstream: Sequence[str], ends: Mapping[str, Sequence[float]]
) -> JoinWait | None:
    decided = _seconds(run.decided_at)
    finished = sorted(
        (ends[name][count - 1], name)
        for name in upstream
        if (count := bisect_right(ends[name], decided))
    )
    if run.rerun_of or len(finished) < max(2, len(upstream)):
        return None
    first, _ = finished[0]
    last, name = finished[-1]
    return JoinWait(name, Span(first, last, "waiting")) if last > first else None


def _spans(run: RunView, since: float, now: float) -> Iterator[Span]:
    """Yield each attempt and the wait before it. Node clocks differ, so times may be out of order."""
    attempts: list[AttemptView | RunView] = [*run.attempts, run]
    for attempt in attempts:
        began = attempt.started_at or attempt.claimed_at
        end = _seconds(attempt.finished_at) if attempt.finished_at else now
        start = min(_seconds(began), end) if began else end
        if since < start:
            yield Span(since, start, "waiting")
        yield Span(start, end, shown_state(attempt.state, attempt.reason))
        since = end


def _gaps(ordered: Iterable[Span], start: float, end: float) -> Iterator[tuple[float, float]]:
    for span in (*ordered, Span(end, end, "")):
        if span.start > start:
            yield start, span.start
        start = max(start, span.end)


def _seconds(time: str) -> float:
    return datetime.fromisoformat(time).timestamp()
