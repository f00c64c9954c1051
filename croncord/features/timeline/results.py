"""The active and finished runs of a job within a timeline's range."""

from collections.abc import Sequence
from datetime import datetime, timedelta
from itertools import groupby
from operator import attrgetter
from typing import NamedTuple

from msgspec.structs import replace

from croncord.clock.pacing import checkpoint, paced
from croncord.domain.runs.lifecycle import OPEN_STATES, Reason, RunState, Trigger
from croncord.domain.runs.outcome import GroupOutcome, group_outcome
from croncord.domain.runs.record import Run
from croncord.domain.runs.status import shown_state
from croncord.domain.runs.status_style import WORST_FIRST
from croncord.features.timeline.operations import TimelineRun
from croncord.features.timeline.window import BAR_BYTES, RUNS_MAX, Window
from croncord.protocol.ports import RunFilter
from croncord.service import Services
from croncord.service.runs.history import run_page
from croncord.service.runs.stamps import has_records_since, job_runs_stamp, runs_bytes


class _Cell(NamedTuple):
    """A cell of a band, whose bar ends at the present until the cell is over."""

    bar: TimelineRun
    due: datetime


_Part = TimelineRun | _Cell | Run
"""A bar, or what it is made of if it grows with time. A `Run` is running."""


def _band_state(run: Run) -> str:
    """One run with nothing to do does not show that the others in its cell had no work."""
    return shown_state(run.state, run.reason if run.reason is Reason.WARNING else None)


class Results:
    """Reads runs by scheduled time, without those that were skipped while the job was paused."""

    def __init__(self, services: Services, window: Window, now: datetime) -> None:
        self._state = services.replica.state
        self._history = services.run_history
        self._cache = services.cache
        self._window = window
        self._now = now
        self._where = RunFilter(since=window.start, until=window.end, paused=False)

    def running_jobs(self) -> set[str]:
        """Return the IDs of the jobs with a run in progress, if the range includes the present."""

        def is_running(run: Run) -> bool:
            claimed_at = run.claimed_at if run.state is RunState.RUNNING else None
            return claimed_at is not None and claimed_at <= self._now

        state = self._state
        is_present = self._window.start <= self._now < self._window.end
        job_ids = state.jobs_with_runs() if is_present else ()
        return {it for it in job_ids if any(map(is_running, state.runs_with_node(it)))}

    async def last(self, job_id: str) -> datetime | None:
        """Return the scheduled time of the job's last run."""
        until = min(self._window.end, self._now)
        runs = await self._read(replace(self._where, job_id=job_id, until=until), 1)
        return runs[0].nominal_time if runs else None

    async def last_among_newest(self, limit: int) -> tuple[dict[str, datetime], bool]:
        """Return `last` for the jobs that ran most recently, and whether other jobs may have run."""
        runs = await self._read(replace(self._where, until=min(self._window.end, self._now)), limit)
        has_more = len(runs) == limit
        if has_more:  # the limit may have cut off runs of the oldest time
            runs = [run for run in runs if run.nominal_time > runs[-1].nominal_time]
        return {run.job_id: run.nominal_time for run in reversed(runs)}, has_more

    async def runs(self, job_id: str) -> tuple[list[TimelineRun], bool]:
        """Return the job's runs, and whether they are condensed."""
        window = self._window
        stamp = (job_runs_stamp(self._state, self._history, job_id), window)
        key = window.cache_key("runs", job_id)
        found: tuple[list[_Part], bool] | None = self._cache.find(key, stamp)
        if found is None:
            found = await self._parts(job_id)
            size = runs_bytes([it for it in found[0] if isinstance(it, Run)])
            self._cache.put(key, stamp, found, size + BAR_BYTES * len(found[0]))
        parts, is_condensed = found
        if is_condensed and self._now < window.start:
            parts = [it for it in parts if not isinstance(it, Run)]
        bars = {bar.id: bar for bar in map(self._as_of_now, parts)}
        shown = (bar for bar in bars.values() if is_condensed or bar.end >= window.start)
        return sorted(shown, key=attrgetter("start")), is_condensed

    def _as_of_now(self, part: _Part) -> TimelineRun:
        if isinstance(part, TimelineRun):
            return part
        if isinstance(part, Run):
            return self._bar(part, part.state)
        end = max(self._now, part.due)
        return replace(part.bar, end=end) if end < part.bar.end else part.bar

    async def _parts(self, job_id: str) -> tuple[list[_Part], bool]:
        if self._state.count_runs(job_id) or has_records_since(
            self._cache, self._history, job_id, self._window.start
        ):
            where = replace(self._where, job_id=job_id)
            runs = await self._read(where, RUNS_MAX + 1)
            if len(runs) > RUNS_MAX:
                return await self._condensed(where), True
            runs += await self._carried_over(job_id)
        else:
            runs = await self._last_runs(job_id)
        groups = groupby(runs, key=lambda run: run.nominal_time)
        return [self._part(group_outcome(group)) async for _, group in paced(groups)], False

    async def _last_runs(self, job_id: str) -> list[Run]:
        """Return `_carried_over` for a range after all runs of the job, wherever it starts."""
        key = ("timeline last runs", job_id)
        stamp = self._history.revision(job_id)
        runs: list[Run] | None = self._cache.find(key, stamp)
        if runs is None:
            runs = [*await self._carried_over(job_id)]
            self._cache.put(key, stamp, runs, runs_bytes(runs))
        return runs

    async def _read(self, where: RunFilter, limit: int) -> list[Run]:
        return await run_page(self._state, self._history, where, limit=limit, before="")

    async def _carried_over(self, job_id: str) -> Sequence[Run]:
        """Return the runs of the last scheduled time before the range, which may reach into it."""
        where = RunFilter(job_id=job_id, until=self._window.start, skipped=False)
        last = await self._read(where, 1)
        if not last:
            return ()
        runs = await self._read(replace(where, since=last[0].nominal_time), RUNS_MAX + 1)
        return runs if len(runs) <= RUNS_MAX else ()

    def _part(self, outcome: GroupOutcome) -> _Part:
        is_running = outcome.state is RunState.RUNNING
        return outcome.run if is_running else self._bar(outcome.run, outcome.status)

    def _bar(self, run: Run, status: str) -> TimelineRun:
        """Place a run at its start; a backfill or a start after the range at its scheduled time."""
        start = run.nominal_time
        duration = timedelta()
        if started := run.started_at or run.claimed_at:
            end = self._now if run.state is RunState.RUNNING else run.finished_at
            if end and run.state is not RunState.LOST:  # its host may have been off for days
                duration = max(duration, end - started)
            is_backfill = run.trigger is Trigger.BACKFILL or run.inherited.backfill
            if not is_backfill and started < self._window.end:
                start = max(start, started)
        state = shown_state(status, run.reason)
        return TimelineRun(id=run.id, state=state, start=start, end=start + duration)

    async def _condensed(self, where: RunFilter) -> list[_Part]:
        """Return the worst run of each cell, with one index lookup per state and cell, or rerun."""
        window = self._window
        active = list(self._state.runs_of_job(where.job_id))
        samples = [it async for it in paced(active) if window.start <= it.nominal_time < window.end]
        manual = await self._read(replace(where, trigger=Trigger.MANUAL), RUNS_MAX)
        superseded = {run.rerun_of for run in manual}
        kinds = [replace(where, state=state) for state in {*RunState} - OPEN_STATES]
        for kind in (*kinds, replace(where, state=RunState.SUCCEEDED, reason=Reason.WARNING)):
            rest = kind
            before = ""
            while found := await self._history.paced_page(rest, limit=1, before=before):
                before = found[0].id
                if before not in superseded:
                    samples += found
                    rest = replace(rest, until=window.cell(found[0].nominal_time).start)
                await checkpoint()
        samples.sort(key=lambda run: -WORST_FIRST.index(_band_state(run)))
        worst = {window.cell(run.nominal_time): run async for run in paced(samples)}
        cells: list[_Part] = [
            _Cell(
                TimelineRun(id=run.id, state=_band_state(run), start=cell.start, end=cell.end),
                run.nominal_time,
            )
            for cell, run in worst.items()
        ]
        # A run that hangs lasts longer than its cell, which it replaces, and may be older than the range.
        running = [
            it for it in active if it.state is RunState.RUNNING and it.nominal_time < window.end
        ]
        return cells + sorted(running, key=attrgetter("id"))[:1]
