"""Collapses long series of skipped runs into single entries of a run list."""

from collections.abc import Awaitable, Sequence
from datetime import datetime
from typing import Final, Literal, Protocol

import msgspec

from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import Run
from croncord.operations.runs import SeriesView
from croncord.text.timestamps import iso_utc

LONG: Final = 4
"""Minimum number of consecutive skipped runs that are collapsed."""
COUNTED_MAX: Final = 1000
_INCLUSIVE_SUFFIX = "0"
"""Appended to a run ID, gives a cursor that sorts between that ID and the next higher one."""


class Series(msgspec.Struct, frozen=True, kw_only=True):
    """Consecutive skipped runs in a run list."""

    after: str
    """ID of the preceding run in the list; empty at the start of the list."""
    ticks: tuple[Run, ...]
    """Newest first, at most `COUNTED_MAX`."""
    is_more: bool


def series_view(series: Series) -> SeriesView:
    ticks = series.ticks
    jobs = {run.job for run in ticks}
    reasons = {run.reason for run in ticks}
    return SeriesView(
        after=series.after,
        count=len(ticks),
        is_more=series.is_more,
        since=iso_utc(ticks[-1].nominal_time),
        until=iso_utc(ticks[0].nominal_time),
        job=ticks[0].job if len(jobs) == 1 else None,
        reason=ticks[0].reason if len(reasons) == 1 else None,
    )


Which = Literal["all", "skipped", "others"]


class Page(Protocol):
    """Reads runs, newest first."""

    def __call__(
        self, which: Which, most: int, before: str, **period: datetime
    ) -> Awaitable[Sequence[Run]]:
        """Return up to `most` runs with IDs below `before`.

        `period` is `since`, `until` or both.
        """


async def shorten(
    page: Page, *, limit: int, before: str
) -> tuple[list[Run], list[Series], str | None]:
    """Return the runs, the collapsed series and the next cursor (None on the last page)."""
    shown: list[Run] = []
    series: list[Series] = []
    at = before
    while len(shown) + len(series) < limit:
        rows = await page("all", limit - len(shown) - len(series) + LONG, at)
        count = _until_series(rows)
        taken = rows[: min(count, limit - len(shown) - len(series))]
        shown += taken
        if taken:
            at = taken[-1].id
        if count == len(rows) or len(shown) + len(series) >= limit:
            return shown, series, at if len(taken) < len(rows) else None
        ticks, end = await _series_from(page, rows[count:], at)
        series.append(
            Series(
                after=shown[-1].id if shown else "",
                ticks=tuple(ticks[:COUNTED_MAX]),
                is_more=len(ticks) > COUNTED_MAX,
            )
        )
        if not end:
            return shown, series, None
        at = end + _INCLUSIVE_SUFFIX
    return shown, series, at


async def _series_from(page: Page, first: Sequence[Run], before: str) -> tuple[list[Run], str]:
    """Return the skipped runs that start with `first`, and the ID of the next run, if any."""
    others = [run for run in first if run.state is not RunState.SKIPPED]
    if not others:
        others += await page("others", 1, before)
        period = {"since": others[0].nominal_time} if others else {}
        # The runs may have been deleted since the first read.
        first = await page("skipped", COUNTED_MAX + 1, before, **period) or first
    end = others[0].id if others else ""
    return [run for run in first if run.id > end], end


def _until_series(rows: Sequence[Run]) -> int:
    """Return the number of runs before the first long series, or the total if there is none."""
    streak = 0
    for index, run in enumerate(rows):
        streak = streak + 1 if run.state is RunState.SKIPPED else 0
        if streak == LONG:
            return index + 1 - LONG
    return len(rows)
