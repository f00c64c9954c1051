"""Retention of logs and run records: by age, by runs and bytes per job, and by disk space.

The age, run and byte limits depend only on the run history and the job settings, which are the same
on every node. Each node applies them to its own data, so a deletion reaches every copy without a
message, and a node that was down catches up the same way. Disk space is handled per node: a node
that is short of it deletes its oldest days, and the others keep theirs.

All work is done in small batches so that writers are not blocked.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from datetime import datetime, timedelta
from functools import partial
from typing import Final, TypeVar

from msgspec.structs import replace

from croncord.clock import Clock
from croncord.clock.pacing import paced
from croncord.domain.retention import Cutoff, RetentionLimits
from croncord.domain.runs.record import Run
from croncord.errors import StoreError
from croncord.logs.history.job_retention import (
    BEGINNING,
    age_cutoff,
    cutoff_after,
    last_runs_since,
    oldest_kept,
    presumed_cutoffs,
    records_before,
)
from croncord.logs.history.run_history import RunHistoryStore
from croncord.logs.output.days import disk_bytes
from croncord.logs.output.disk_budget import EARLY
from croncord.logs.output.keys import day_of, day_start, pack
from croncord.logs.output.local import DELETED_AT_ONCE, LocalLogs
from croncord.logs.store import Reading
from croncord.protocol.ports import LogKey
from croncord.state.cluster.retention import default_retention, retention_limits
from croncord.state.state import ClusterState

PASS_SECONDS: Final = 60.0
TRIM_SECONDS: Final = 600
TRIM_SHARE: Final = 0.01
"""New runs may exceed a job's run limit by this share until the next multiple of `TRIM_SECONDS`.
Deleting ten records of a job writes hardly more than deleting one."""
JOBS_AT_ONCE: Final = 200
SOON: Final = timedelta(minutes=15)
"""Records scheduled further ahead are not counted. A clock that runs ahead creates thousands, which
would displace real runs before they are retracted."""
SPARED_SHARE: Final = 0.1
"""The share of the disk budget for the exempt logs of the days that a node has given up."""

_T = TypeVar("_T")
_Limits = Mapping[str, RetentionLimits]
_log = logging.getLogger(__name__)


class Retention:
    """Deletes expired logs and run records. There is one per node."""

    def __init__(
        self,
        local: LocalLogs,
        run_history: RunHistoryStore,
        clock: Clock,
        state: Callable[[], ClusterState],
        *,
        stop_copying: Callable[[LogKey], None] = lambda _: None,
    ) -> None:
        self._local = local
        self._run_history = run_history
        self._clock = clock
        self._state = state
        self._stop_copying = stop_copying
        self._inputs: tuple[object, ...] = ()
        """The date and the cluster's default with which all jobs and days were last checked."""
        self._needed = BEGINNING
        self._job_inputs: Mapping[str, object] = {}
        """Each job's settings and open failures at the last pass."""
        self._unchecked: set[str] = set()
        """Jobs with changes that no pass has handled yet."""
        self._untrimmed: set[str] = set()
        """Jobs that may exceed their run limit by `TRIM_SHARE`."""
        self._trim_period = 0
        self._unchecked_days: set[str] = set()
        """Days that may have free space, or logs without a record."""
        self._given_up_days: set[str] = set()
        """Days that were reduced to their exempt logs today, for lack of space."""
        self._presumed_at: int | None = None
        """The sync revision of the run history for which the cutoffs were last presumed."""
        self.has_run = asyncio.Event()

    async def run(self) -> None:
        """Apply retention periodically until cancelled."""
        while True:
            try:
                await self.apply()
            except StoreError as error:
                # The next pass deletes the rest.
                _log.warning("retention cleanup failed: %s", error)
            self.has_run.set()
            await self._clock.sleep(PASS_SECONDS)

    async def apply(self) -> None:
        """Run one retention pass. Raises StoreError."""
        await self._run_history.try_to_flush()
        try:
            await self._find_changes()
            self._find_new_records()
            jobs = sorted(self._unchecked)  # neighbors share index pages
            for batch in _batches(jobs, JOBS_AT_ONCE):
                await self._by_age(self._limits(batch))
            await self._shrink_old_days()
            for batch in _batches(jobs, JOBS_AT_ONCE):
                await self._by_count(self._limits(batch))
                self._unchecked.difference_update(batch)
        except StoreError:
            await self._by_disk_space()  # building the counts needs free space
            raise
        await self._by_disk_space()
        await self._presume_cutoffs()
        await self._run_history.save_cutoffs()

    def oldest(self) -> datetime:
        """Return the earliest time that any job may retain."""
        state = self._state()
        if (default := default_retention(state).days) is None:
            return BEGINNING
        longest = max((job.spec.retention.days or 0 for job in state.jobs.values()), default=0)
        return min(oldest_kept(self._clock.now(), max(default, longest)), self._needed_since())

    async def unexpired(self, runs: Sequence[Run]) -> list[Run]:
        """Return those of another node's records that this node would not delete for their age."""
        now = self._clock.now()
        needed = self._needed_since()
        limits = self._limits({run.job_id for run in runs})
        old = {
            it.job_id for it in runs if it.nominal_time < oldest_kept(now, limits[it.job_id].days)
        }
        cutoffs = await self._run_history.inspect(
            lambda reading: {it: age_cutoff(reading, it, limits[it], now) for it in old}
        )
        return [
            run
            for run in runs
            if run.job_id not in old
            or run.nominal_time >= min(needed, cutoffs[run.job_id])
            or self._outlasts_age(run, limits[run.job_id])
        ]

    def _limits(self, job_ids: Iterable[str]) -> _Limits:
        state = self._state()
        return {job_id: retention_limits(state, job_id) for job_id in job_ids}

    def _outlasts_age(self, run: Run, keep: RetentionLimits) -> bool:
        """Whether an open failure needs the run, or it is a recent rerun of old work."""
        if not keep.has_age_exemptions:
            return False
        failures = self._state().failures
        if failures.of_run(run.id) or failures.owed_in(run.flow_id):
            return True
        return bool(run.rerun_of) and run.decided_at >= oldest_kept(self._clock.now(), keep.days)

    def _active_steps(self) -> Iterator[Run]:
        """Yield active runs whose workflow runs must be kept, as steps read inputs from them."""
        return (
            run
            for run in self._state().open_runs.values()
            if run.upstream or run.group or run.inherited.is_backfill
        )

    def _needed_since(self) -> datetime:
        """Return the beginning of the first day that an active workflow run needs.

        Deletion by age stops at that day, for all jobs.
        """
        times = (run.nominal_time for run in self._active_steps())
        return oldest_kept(min(times, default=self._clock.now()), 0)

    async def _find_changes(self) -> None:
        """Note the jobs and days to check: the changed ones, and once a day all."""
        state = self._state()
        cutoffs = self._run_history.cutoffs
        before = self._job_inputs
        stamps = state.failures.job_stamps
        self._job_inputs = current = {
            job.id: (job.spec.retention, stamps.get(job.id))
            async for job in paced(list(state.jobs.values()))
        }
        self._unchecked.update(
            it for it in {*before, *current} if before.get(it) != current.get(it)
        )
        inputs = oldest_kept(self._clock.now(), 0), default_retention(state)
        needed = self._needed_since()
        if inputs != self._inputs or needed > self._needed:
            self._unchecked.update(await self._local.in_thread(self._run_history.job_ids))
        self._needed = needed
        if inputs != self._inputs:
            self._unchecked_days.update(await self._local.days())
            self._given_up_days.clear()
            for job_id in cutoffs.by_job.keys() - self._unchecked - current.keys():
                if job_id not in state.deleted_jobs:
                    cutoffs.forget(job_id)
            self._inputs = inputs

    def _find_new_records(self) -> None:
        """Note the jobs with new records. All members trim them in the same minute."""
        changed = self._run_history.take_changed_jobs()
        self._untrimmed = (self._untrimmed | changed) - self._unchecked
        self._unchecked |= changed
        period = int(self._clock.now().timestamp()) // TRIM_SECONDS
        if period != self._trim_period:
            self._unchecked |= self._untrimmed
            self._untrimmed = set()
            self._trim_period = period

    async def _by_age(self, limits: _Limits) -> None:
        now = self._clock.now()
        needed = self._needed_since()

        def find(reading: Reading) -> tuple[dict[str, datetime], list[str]]:
            cutoffs = {
                job_id: min(needed, age_cutoff(reading, job_id, keep, now))
                for job_id, keep in limits.items()
                if any(records_before(reading, job_id, oldest_kept(now, keep.days)))
            }
            found = (records_before(reading, job_id, at) for job_id, at in cutoffs.items())
            return cutoffs, sorted(key.decode() for keys in found for key in keys)

        cutoffs, run_ids = await self._run_history.inspect(find)
        for batch in _batches(run_ids, DELETED_AT_ONCE):
            runs = await self._records(batch)
            if corrupted := set(batch) - {run.id for run in runs}:
                await self._run_history.delete(sorted(corrupted))
            runs = [run for run in runs if not self._outlasts_age(run, limits[run.job_id])]
            for run in runs:
                cutoff = Cutoff(cutoffs[run.job_id], "days", limits[run.job_id].days)
                self._run_history.cutoffs.advance(run.job_id, [run.state], cutoff)
            await self._delete(runs)

    async def _by_count(self, limits: _Limits) -> None:
        """Apply the limits on runs and bytes, except to what an active workflow run needs."""
        tolerated = {
            job_id: replace(keep, runs_per_job=int(keep.runs_per_job * (1 + TRIM_SHARE)))
            for job_id, keep in limits.items()
            if job_id in self._untrimmed
        }
        revision = self._run_history.revision()
        run_ids = await self._run_history.excess({**limits, **tolerated}, self._clock.now() + SOON)
        for batch in _batches(run_ids, DELETED_AT_ONCE):
            runs = await self._records(batch)
            needed = {run.flow_id for run in self._active_steps()}
            failures = self._state().failures
            runs = [
                run
                for run in runs
                if run.flow_id not in needed
                and not (limits[run.job_id].exempts_open_failures and failures.of_run(run.id))
                # It may have just replaced the unreported record that was in excess.
                and not (run.late_report and self._run_history.revision(run.job_id) > revision)
            ]
            for run, cutoff in await self._run_history.inspect(
                partial(_cutoffs_after, runs, limits)
            ):
                self._run_history.cutoffs.advance(run.job_id, [run.state], cutoff)
            await self._delete(runs)

    async def _presume_cutoffs(self) -> None:
        """Account for what was deleted elsewhere: by other members, before a backup or an upgrade."""
        revision = self._run_history.sync_revision()
        if revision not in (None, self._presumed_at):
            for jobs in _batches(list(self._state().jobs.values()), JOBS_AT_ONCE):
                await self._presume_for({job.id: job.created_at for job in jobs})
            self._presumed_at = revision

    async def _presume_for(self, created_at: Mapping[str, datetime]) -> None:
        limits = self._limits(created_at)
        now = self._clock.now()
        found = await self._run_history.inspect(
            lambda reading: [
                (job_id, states, cutoff)
                for job_id, at in created_at.items()
                for states, cutoff in presumed_cutoffs(reading, job_id, limits[job_id], at, now)
            ]
        )
        for job_id, states, cutoff in found:
            self._run_history.cutoffs.advance(job_id, states, cutoff)

    async def _records(self, run_ids: Iterable[str]) -> list[Run]:
        return [run async for run_id in paced(run_ids) if (run := self._run_history.get(run_id))]

    async def _delete(self, runs: list[Run]) -> None:
        # A log with the ID of an unreported record belongs to the run that replaces it.
        ended = (run for run in runs if not run.is_unreported)
        # Attempt 0 holds a run's input files.
        outputs = [LogKey(run.id, number) for run in ended for number in range(run.attempt + 1)]
        keys = [key for output in outputs for key in (output, output.files)]
        for key in keys:
            self._stop_copying(key)
        held = [key async for key in paced(keys) if self._local.row(key) is not None]
        if held:
            self._unchecked_days.update(day_of(pack(key)) for key in held)
            await self._local.delete(held)
        if run_ids := [
            it.id for it in runs if not it.is_unreported or self._run_history.get(it.id) == it
        ]:
            await self._run_history.delete(run_ids)

    async def _shrink_old_days(self) -> None:
        """Free the space of the days that are past the cluster's age limit."""
        by_age = oldest_kept(self._clock.now(), retention_limits(self._state()).days)
        first = f"blocks-{min(by_age, self._needed_since()):%Y%m%d}"
        for day in sorted(it for it in self._unchecked_days if it < first):
            has_all_records = self._run_history.sync_revision() is not None
            if has_all_records:
                await self._delete_logs(day, spare=self._recorded)
            if await self._local.shrink_day(day) and has_all_records:
                self._unchecked_days.remove(day)

    async def _delete_logs(self, day: str, spare: Callable[[set[str]], Awaitable[set[str]]]) -> int:
        """Delete and count a day's logs, except those of active runs and those that are spared."""
        count = 0
        async for keys in self._local.logs_of_day(day):
            active = self._state().open_runs
            finished = {key.run_id for key in keys if key.run_id not in active}
            unwanted = finished - await spare(finished)
            if deleted := [key for key in keys if key.run_id in unwanted]:
                await self._local.delete(deleted)
                count += len(deleted)
        return count

    async def _recorded(self, run_ids: set[str]) -> set[str]:
        return {run.id for run in await self._records(run_ids)}

    async def _exempt(self, run_ids: set[str]) -> set[str]:
        """Return those of the runs that are among their job's last, or have an open failure."""
        state = self._state()
        now = self._clock.now()
        runs = [run for run in await self._records(run_ids) if run.job_id in state.jobs]
        jobs = {run.job_id for run in runs}
        since = await self._run_history.inspect(
            lambda reading: {it: last_runs_since(reading, it, now) for it in jobs}
        )
        return {
            run.id
            for run in runs
            if run.nominal_time >= since[run.job_id] or state.failures.of_run(run.id)
        }

    async def _by_disk_space(self) -> None:
        disk = self._local.disk
        budget = self._local.budget
        sizes = await self._local.in_thread(disk.days.disk_bytes)
        used = await self._local.in_thread(disk.file_bytes)
        spared: dict[str, int] = {}
        for day in sorted(sizes)[:-1]:
            if used <= budget.bytes_max * EARLY:
                return
            if day not in self._given_up_days:
                await self._give_up(day)
            spared[day] = disk_bytes(disk.root / day)
            used -= sizes[day] - spared[day]
            while sum(spared.values()) > budget.bytes_max * SPARED_SHARE:
                largest = max(spared, key=spared.__getitem__)
                _log_shortage(largest, await self._local.drop_day(largest))
                used -= spared.pop(largest)
            budget.invalidate_cache()

    async def _give_up(self, day: str) -> None:
        """Reduce a day to its exempt logs, or delete it whole if the disk does not allow that."""
        self._local.give_up_before(day_start(day, days_later=1))
        if self._local.failure is None:
            try:
                _log_shortage(day, await self._delete_logs(day, spare=self._exempt))
                if await self._local.shrink_day(day):
                    self._given_up_days.add(day)
            except StoreError as error:
                _log.warning("could not keep any logs of day %s: %s", day, error)
            else:
                return
        _log_shortage(day, await self._local.drop_day(day))


def _log_shortage(day: str, count: int) -> None:
    if count:
        _log.warning(
            "not enough disk space to keep the logs of day %s: deleted %d run logs from this node",
            day,
            count,
        )


def _cutoffs_after(
    runs: Iterable[Run], limits: _Limits, reading: Reading
) -> list[tuple[Run, Cutoff]]:
    newest = {(run.job_id, run.state): run for run in sorted(runs, key=lambda run: run.id)}
    return [(run, cutoff_after(reading, run, limits[run.job_id])) for run in newest.values()]


def _batches(items: Sequence[_T], size: int) -> Iterator[Sequence[_T]]:
    return (items[first : first + size] for first in range(0, len(items), size))
