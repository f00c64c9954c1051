"""Retention of logs and run records: by age, by runs and bytes per job, and by disk space.

The age, run and byte limits depend only on the run history and the job settings, which are the same
on every node. Each node applies them to its own data, so a deletion reaches every copy without a
message, and a node that was down catches up the same way. Disk space is handled per node: a node
that is short of it deletes its oldest days, and the others keep theirs.

Jobs can override the limits. A day's files are removed once no job retains that day; until then,
expired logs are deleted individually. All work is done in small batches so that writers are not
blocked.
"""

import asyncio
import logging
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from types import MappingProxyType
from typing import Final

from croncord.clock import Clock
from croncord.clock.pacing import paced
from croncord.domain import model
from croncord.domain.model import Job
from croncord.domain.retention import RetentionLimits
from croncord.domain.runs.record import Run
from croncord.errors import StoreError
from croncord.logs.history.keys import first_id
from croncord.logs.history.run_history import RunHistoryStore
from croncord.logs.output.disk_budget import EARLY
from croncord.logs.output.keys import day_of, day_start
from croncord.logs.output.local import DELETED_AT_ONCE, LocalLogs
from croncord.protocol.ports import LogKey, RunFilter

PASS_SECONDS: Final = 60.0
JOBS_AT_ONCE: Final = 200
FLUSH_SECONDS: Final = 1.0
"""How long a pass waits for unwritten records. A full disk needs the pass before it can write them."""
SOON: Final = timedelta(minutes=15)
"""Records scheduled further ahead are not counted. A clock that runs ahead creates thousands, which
would displace real runs before they are retracted."""
_AT_ONCE = DELETED_AT_ONCE
_log = logging.getLogger(__name__)
RetentionOverrides = Mapping[str, model.Retention]
"""Retention overrides by job ID."""


def overrides_of(jobs: Iterable[Job]) -> RetentionOverrides:
    """Return the retention settings of the jobs that have any."""
    default = model.Retention()
    return {job.id: job.spec.retention for job in jobs if job.spec.retention != default}


class Retention:
    """Deletes expired logs and run records. There is one per node."""

    def __init__(
        self,
        local: LocalLogs,
        ledger: RunHistoryStore,
        clock: Clock,
        keep: RetentionLimits | None = None,
        overrides: Callable[[], RetentionOverrides] = lambda: MappingProxyType({}),
        *,
        stop_copying: Callable[[LogKey], None] = lambda _: None,
        active_runs: Callable[[], Iterable[Run]] = tuple,
    ) -> None:
        self._local = local
        self._ledger = ledger
        self._clock = clock
        self._keep = keep or RetentionLimits()
        self._overrides = overrides
        self._stop_copying = stop_copying
        self._active_runs = active_runs
        self._applied: RetentionOverrides | None = None
        """The jobs' settings at the last pass; None before the first one."""
        self._unchecked: set[str] = set()
        """Jobs with new records or settings that no pass has handled yet."""
        self._aged_by: tuple[object, ...] = ()
        """The settings and dates with which the age of every job's records was last checked."""

    async def run(self) -> None:
        """Apply retention periodically until cancelled."""
        while True:
            try:
                await self.apply()
            except StoreError as error:
                # The next pass deletes the rest.
                _log.warning("retention cleanup failed: %s", error)
            await self._clock.sleep(PASS_SECONDS)

    async def apply(self) -> None:
        """Run one retention pass. Raises StoreError."""
        with suppress(TimeoutError, StoreError):
            async with asyncio.timeout(FLUSH_SECONDS):
                await self._ledger.flush()
        self._unchecked |= self._ledger.take_changed_jobs()
        settings = self._overrides()
        oldest = self._oldest(settings)
        await self._by_age(oldest)
        await self._by_age_of_job(settings, oldest)
        try:
            await self._by_job(settings)
        except StoreError:
            await self._by_disk_space()  # building the counts needs free space
            raise
        await self._by_disk_space()

    def oldest(self) -> datetime:
        """Return the earliest time that any job retains."""
        return self._oldest(self._overrides())

    def _oldest(self, settings: RetentionOverrides) -> datetime:
        longest = max((setting.days or 0 for setting in settings.values()), default=0)
        by_age = oldest_kept(self._clock.now(), max(self._keep.days, longest))
        return min(by_age, self._needed_since())

    def _active_steps(self) -> Iterator[Run]:
        """Yield active runs whose workflow runs must be kept, as steps read inputs from them."""
        return (
            run
            for run in self._active_runs()
            if run.upstream or run.group or run.inherited.is_backfill
        )

    def _needed_since(self) -> datetime:
        """Return the beginning of the first day that an active workflow run needs."""
        times = (run.nominal_time for run in self._active_steps())
        return oldest_kept(min(times, default=self._clock.now()), 0)

    async def _by_age(self, oldest: datetime) -> None:
        first = f"blocks-{oldest:%Y%m%d}"
        for day in await self._days():
            if day < first:
                count = await self._local.drop_day(day)
                _log.info("day %s is past the retention period: deleted %d run logs", day, count)
        limit = first_id(oldest)
        while rows := await self._local.in_thread(lambda: self._ledger.rows(b"", limit, _AT_ONCE)):
            await self._ledger.delete([run_id.decode() for run_id, _ in rows])

    async def _by_age_of_job(self, settings: RetentionOverrides, longest: datetime) -> None:
        """Delete the runs that have expired for their own job but not for all jobs."""
        now, needed = self._clock.now(), self._needed_since()
        default = oldest_kept(now, self._keep.days)
        inputs = (settings, longest, needed, default)
        jobs = {*self._unchecked}
        if inputs != self._aged_by:
            jobs.update(settings)
            if longest < default:
                jobs.update(await self._local.in_thread(self._ledger.job_ids))
        async for job_id in paced(jobs):
            oldest = min(needed, oldest_kept(now, self._keep.of(settings.get(job_id)).days))
            if oldest > longest:
                where = RunFilter(job_id=job_id, until=oldest)
                while rows := self._ledger.page(where, limit=_AT_ONCE):
                    await self._delete(rows)
        self._aged_by = inputs
        await self._drop_empty_days(min(needed, default))

    async def _drop_empty_days(self, before: datetime) -> None:
        disk = self._local.disk
        for day in disk.days.names():
            if day >= f"blocks-{before:%Y%m%d}":
                return
            first = day_start(day)
            found = await self._local.in_thread(lambda: disk.outputs(first, 1))  # noqa: B023 - awaited
            if not found or day_of(found[0][0]) != day:
                await self._local.drop_day(day)

    async def _days(self) -> list[str]:
        """Return the days on disk and the oldest day in the index, oldest first."""
        disk = self._local.disk
        days = set(disk.days.names())
        rows = await self._local.in_thread(lambda: disk.outputs(b"", 1))
        days |= {day_of(raw_key) for raw_key, _ in rows}
        return sorted(days)

    async def _by_job(self, settings: RetentionOverrides) -> None:
        """Apply the limits on runs and bytes to the jobs whose records or settings changed."""
        if self._applied is None:
            self._unchecked.update(await self._local.in_thread(self._ledger.job_ids))
        else:
            changed = settings.items() ^ self._applied.items()
            self._unchecked.update(job_id for job_id, _ in changed)
        self._applied = settings
        jobs = list(self._unchecked)
        for first in range(0, len(jobs), JOBS_AT_ONCE):
            batch = jobs[first : first + JOBS_AT_ONCE]
            limits = {job_id: self._keep.of(settings.get(job_id)) for job_id in batch}
            await self._trim(await self._ledger.excess(limits, self._clock.now() + SOON))
            self._unchecked.difference_update(batch)

    async def _trim(self, run_ids: list[str]) -> None:
        """Delete these runs, except those that an active workflow run needs."""
        for first in range(0, len(run_ids), _AT_ONCE):
            batch = run_ids[first : first + _AT_ONCE]
            runs = [run async for run_id in paced(batch) if (run := self._ledger.get(run_id))]
            needed = {run.flow_id for run in self._active_steps()}
            await self._delete([run for run in runs if run.flow_id not in needed])

    async def _delete(self, runs: list[Run]) -> None:
        # Attempt 0 holds a run's input files.
        outputs = [LogKey(run.id, number) for run in runs for number in range(run.attempt + 1)]
        keys = [key for output in outputs for key in (output, output.files)]
        for key in keys:
            self._stop_copying(key)
        held = [key async for key in paced(keys) if self._local.row(key) is not None]
        if held:
            await self._local.delete(held)
        if runs:
            await self._ledger.delete([run.id for run in runs])

    async def _by_disk_space(self) -> None:
        disk, budget = self._local.disk, self._local.budget
        sizes = await self._local.in_thread(disk.days.disk_bytes)
        used = await self._local.in_thread(disk.file_bytes)
        *older, _newest = sorted(sizes) or [""]
        for day in older:
            if used <= budget.bytes_max * EARLY:
                return
            self._local.give_up_before(day_start(day, days_later=1))
            count = await self._local.drop_day(day)
            used -= sizes[day]
            budget.invalidate_cache()
            _log.warning(
                "not enough disk space to keep the logs of day %s: deleted %d run logs from this node",
                day,
                count,
            )


def oldest_kept(now: datetime, days: int) -> datetime:
    """Return the retention cutoff: the start of a UTC day, since days are dropped whole."""
    day = now.astimezone(UTC).replace(hour=0, minute=0, second=0, microsecond=0)
    return day - timedelta(days=days)
