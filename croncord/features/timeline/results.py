"""The active and finished runs of a job within a timeline's range."""

from collections.abc import Sequence
from datetime import datetime, timedelta
from itertools import groupby

from msgspec.structs import replace

from croncord.clock.pacing import checkpoint, paced
from croncord.domain.runs.lifecycle import OPEN_STATES, Reason, RunState, Trigger
from croncord.domain.runs.outcome import GroupOutcome, group_outcome
from croncord.domain.runs.record import Run
from croncord.domain.runs.status import shown_state
from croncord.domain.runs.status_style import WORST_FIRST
from croncord.features.timeline.operations import TimelineRun
from croncord.features.timeline.window import RUNS_MAX, Window
from croncord.protocol.ports import RunFilter, RunHistory
from croncord.service.runs.history import run_page
from croncord.state.state import ClusterState


def _band_state(run: Run) -> str:
    """One run with nothing to do does not show that the others in its cell had no work."""
    return shown_state(run.state, run.reason if run.reason is Reason.WARNING else None)


class Results:
    """Reads runs by scheduled time, without those that were skipped while the job was paused."""

    def __init__(
        self, state: ClusterState, history: RunHistory, window: Window, now: datetime
    ) -> None:
        self._state = state
        self._history = history
        self._window = window
        self._now = now
        self._where = RunFilter(since=window.start, until=window.end, paused=False)

    def is_running(self, job_id: str) -> bool:
        """Whether the range includes the present, and the job has a run in progress."""
        return self._window.start <= self._now < self._window.end and any(
            run.state is RunState.RUNNING and run.claimed_at and run.claimed_at <= self._now
            for run in self._state.runs_of_job(job_id)
        )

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
        where = replace(self._where, job_id=job_id)
        runs = await self._read(where, RUNS_MAX + 1)
        if len(runs) > RUNS_MAX:
            return await self._condensed(where), True
        runs += await self._carried_over(job_id)
        groups = groupby(runs, key=lambda run: run.nominal_time)
        bars = [self._bar(group_outcome(group)) async for _, group in paced(groups)]
        shown = (bar for bar in bars if bar.end >= self._window.start)
        return sorted(shown, key=lambda bar: bar.start), False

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

    def _bar(self, outcome: GroupOutcome) -> TimelineRun:
        """Place a run at its start; a backfill or a start after the range at its scheduled time."""
        run = outcome.run
        start, duration = run.nominal_time, timedelta()
        if started := run.started_at or run.claimed_at:
            end = self._now if run.state is RunState.RUNNING else run.finished_at
            duration = max(duration, (end or started) - started)
            is_backfill = run.trigger is Trigger.BACKFILL or run.inherited.backfill
            if not is_backfill and started < self._window.end:
                start = max(start, started)
        state = shown_state(outcome.status, run.reason)
        return TimelineRun(id=run.id, state=state, start=start, end=start + duration)

    async def _condensed(self, where: RunFilter) -> list[TimelineRun]:
        """Return the worst run of each cell, with one index lookup per state and cell, or rerun."""
        window = self._window
        active = list(self._state.runs_of_job(where.job_id))
        samples = [it async for it in paced(active) if window.start <= it.nominal_time < window.end]
        manual = await self._read(replace(where, trigger=Trigger.MANUAL), RUNS_MAX)
        superseded = {run.rerun_of for run in manual}
        kinds = [replace(where, state=state) for state in {*RunState} - OPEN_STATES]
        for kind in (*kinds, replace(where, state=RunState.SUCCEEDED, reason=Reason.WARNING)):
            rest, before = kind, ""
            while found := await self._history.paced_page(rest, limit=1, before=before):
                before = found[0].id
                if before not in superseded:
                    samples += found
                    rest = replace(rest, until=window.cell(found[0].nominal_time).start)
                await checkpoint()
        samples.sort(key=lambda run: -WORST_FIRST.index(_band_state(run)))
        worst = {window.cell(run.nominal_time): run async for run in paced(samples)}
        bars = [
            TimelineRun(
                id=run.id,
                state=_band_state(run),
                start=cell.start,
                end=min(cell.end, max(self._now, run.nominal_time)),
            )
            for cell, run in worst.items()
        ]
        # A run that hangs lasts longer than its cell, and may be older than the range.
        running = [
            it for it in active if it.state is RunState.RUNNING and it.nominal_time < window.end
        ]
        if running and window.start <= self._now:
            oldest = self._bar(group_outcome([min(running, key=lambda run: run.id)]))
            bars = [oldest, *(bar for bar in bars if bar.id != oldest.id)]
        return sorted(bars, key=lambda bar: bar.start)
