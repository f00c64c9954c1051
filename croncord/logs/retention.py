"""What is deleted when: by age, by number and bytes per job, and by room on this node's disk.

Age, number and bytes are functions of the ledger and of what the jobs say, which are the same on every
node: each node applies them to what it holds, so a deletion reaches every copy without a message, and a
node that was away catches up by doing the same. A disk with too little room is a node's own affair: it
gives up its oldest days, and the other nodes keep theirs.

A job may keep fewer or more than the rest. Whole days are removed as files once no job keeps them; of a
day that only some jobs keep, the others' outputs are deleted one by one.

Everything is done in small bites between which writers go on.
"""

import asyncio
import logging
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from datetime import UTC, datetime, timedelta
from types import MappingProxyType
from typing import Final

import msgspec

from croncord.clock import Clock
from croncord.domain import model
from croncord.domain.lifecycle import RunState
from croncord.domain.model import Job
from croncord.domain.run import Run
from croncord.errors import StoreError
from croncord.logs.budget import EARLY
from croncord.logs.keys import day_of, day_start
from croncord.logs.ledger import RunLedger
from croncord.logs.ledger_rows import first_id, stored_bytes
from croncord.logs.local import DELETED_AT_ONCE, LocalLogs
from croncord.pacing import checkpoint
from croncord.ports import LogKey, RunFilter

PASS_SECONDS: Final = 60.0
FAILURES: Final = frozenset({RunState.FAILED, RunState.TIMED_OUT, RunState.LOST})
SOON: Final = timedelta(minutes=15)
"""Rows of later times are not counted: a clock that is ahead makes thousands, and they would push out
what really ran before they are taken back."""
_AT_ONCE = DELETED_AT_ONCE
_log = logging.getLogger(__name__)
Wishes = Mapping[str, model.Retention]
"""What the jobs say that say anything, by job id."""


class Keep(msgspec.Struct, frozen=True, kw_only=True):
    """How much is kept of a job that says nothing about it."""

    days: int = 90
    runs_per_job: int = 1000
    """Of runs, and as many ticks that never started, which push out no run."""
    failures_per_job: int = 100
    """Of runs that failed, also when newer ones fill `runs_per_job`."""
    bytes_per_job: int = 10 * 1024**3
    """Of output, before compression."""

    def of(self, wish: model.Retention | None) -> "Keep":
        """Return how much is kept of a job that says this."""
        if wish is None:
            return self
        return Keep(
            days=wish.days or self.days,
            runs_per_job=wish.runs or self.runs_per_job,
            failures_per_job=self.failures_per_job if wish.failures is None else wish.failures,
            bytes_per_job=wish.bytes or self.bytes_per_job,
        )


def wishes(jobs: Iterable[Job]) -> Wishes:
    """Return what those jobs say that say anything about what is kept of them."""
    return {job.id: job.spec.retention for job in jobs if job.spec.retention != model.Retention()}


class Quota:
    """Tells which rows of one job are kept. It is shown all of them, the newest first."""

    def __init__(self, keep: Keep) -> None:
        self._keep = keep
        self.runs = self.never_started = self.bytes = 0
        self._failures = 0
        self._is_full = False

    def keeps(self, run: Run) -> bool:
        """Whether this row is kept."""
        if run.never_started:
            self.never_started += 1
            return self.never_started <= self._keep.runs_per_job
        self._failures += run.state in FAILURES
        size = self.bytes + stored_bytes(run)
        fits = size <= self._keep.bytes_per_job or not self.runs
        # What is older than the first one over a limit goes too, however small, if it did not fail.
        self._is_full = self._is_full or not fits or self.runs >= self._keep.runs_per_job
        is_failure = run.state in FAILURES and self._failures <= self._keep.failures_per_job
        if not fits or (self._is_full and not is_failure):
            return False
        self.runs, self.bytes = self.runs + (not self._is_full), size
        return True


class Retention:
    """Deletes what is not to be kept. One of these per node."""

    def __init__(
        self,
        local: LocalLogs,
        ledger: RunLedger,
        clock: Clock,
        keep: Keep | None = None,
        wishes: Callable[[], Wishes] = lambda: MappingProxyType({}),
        *,
        stop_copying: Callable[[LogKey], None] = lambda _: None,
        active_runs: Callable[[], Iterable[Run]] = tuple,
    ) -> None:
        self._local = local
        self._ledger = ledger
        self._clock = clock
        self._keep = keep or Keep()
        self._wishes = wishes
        self._stop_copying = stop_copying
        self._active_runs = active_runs
        self._told: Wishes = {}
        """What the jobs said at the last pass."""
        self._kept: dict[str, tuple[int, int, int]] = {}
        """Runs, ticks that never started, and bytes of each job, as counted last."""
        self._aged: dict[str, datetime] = {}
        """Up to when each job's rows were deleted for their age."""

    async def run(self) -> None:
        """Look again and again; cancel to stop."""
        while True:
            try:
                await self.apply()
            except StoreError as error:
                # What was not deleted now is deleted by the next pass.
                _log.warning("retention cleanup failed: %s", error)
            await self._clock.sleep(PASS_SECONDS)

    async def apply(self) -> None:
        """Delete all that is not to be kept. Raises StoreError."""
        told = self._wishes()
        await self._by_age()
        await self._by_age_of_job(told)
        await self._by_job(told)
        self._told = told
        await self._by_room()

    def oldest(self) -> datetime:
        """Return the first instant of what any job keeps."""
        longest = max((wish.days or 0 for wish in self._wishes().values()), default=0)
        by_age = oldest_kept(self._clock.now(), max(self._keep.days, longest))
        return min(by_age, self._needed_since())

    def _active_steps(self) -> Iterator[Run]:
        """Yield the active runs whose workflow runs must be kept: steps read their inputs from them."""
        return (run for run in self._active_runs() if run.upstream or run.inherited.is_backfill)

    def _needed_since(self) -> datetime:
        """Return the beginning of the first day that an active workflow run needs."""
        times = (run.nominal_time for run in self._active_steps())
        return oldest_kept(min(times, default=self._clock.now()), 0)

    async def _by_age(self) -> None:
        oldest = self.oldest()
        first = f"blocks-{oldest:%Y%m%d}"
        for day in await self._days():
            if day < first:
                count = await self._local.drop_day(day)
                _log.info("day %s is past the retention period: deleted %d run logs", day, count)
        limit = first_id(oldest)
        while rows := await self._local.in_thread(lambda: self._ledger.rows(b"", limit, _AT_ONCE)):
            await self._ledger.delete([run_id.decode() for run_id, _ in rows])

    async def _by_age_of_job(self, told: Wishes) -> None:
        """Delete what is too old for its own job, though others keep as old ones."""
        now, longest, needed = self._clock.now(), self.oldest(), self._needed_since()
        jobs: Iterable[str] = told
        if longest < oldest_kept(now, self._keep.days):
            jobs = await self._local.in_thread(self._ledger.job_ids)
        for job_id in jobs:
            oldest = min(needed, oldest_kept(now, self._keep.of(told.get(job_id)).days))
            if oldest <= longest or self._aged.get(job_id) == oldest:
                continue
            where = RunFilter(job_id=job_id, until=oldest)
            while rows := self._ledger.page(where, limit=_AT_ONCE):
                await self._delete(rows)
                self._kept.pop(job_id, None)
            self._aged[job_id] = oldest
            await asyncio.sleep(0)
        self._aged = {job_id: at for job_id, at in self._aged.items() if job_id in jobs}
        await self._drop_empty_days(min(needed, oldest_kept(now, self._keep.days)))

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
        """Days on disk, and those before them that the index still knows, oldest first."""
        disk = self._local.disk
        days = set(disk.days.names())
        rows = await self._local.in_thread(lambda: disk.outputs(b"", 1))
        days |= {day_of(raw_key) for raw_key, _ in rows}
        return sorted(days)

    async def _by_job(self, told: Wishes) -> None:
        added, self._ledger.added = self._ledger.added, Counter()
        idle, self._ledger.added_idle = self._ledger.added_idle, Counter()
        sizes, self._ledger.added_bytes = self._ledger.added_bytes, Counter()
        jobs = {*added, *(job_id for job_id in told if told[job_id] != self._told.get(job_id))}
        if not self._kept:
            jobs |= set(await self._local.in_thread(self._ledger.job_ids))
        for job_id in jobs:
            await checkpoint()
            keep = self._keep.of(told.get(job_id))
            runs, never_started, size = self._kept.get(job_id, (0, 0, 0))
            never_started += idle[job_id]
            runs, size = runs + added[job_id] - idle[job_id], size + sizes[job_id]
            is_over = max(runs, never_started) > keep.runs_per_job or size > keep.bytes_per_job
            if is_over or job_id not in self._kept:
                quota = await self._trim(job_id, keep)
                runs, never_started, size = quota.runs, quota.never_started, quota.bytes
            self._kept[job_id] = runs, min(never_started, keep.runs_per_job), size

    async def _trim(self, job_id: str, keep: Keep) -> Quota:
        """Delete what a job has too much; returns what was counted."""
        quota = Quota(keep)
        before = ""
        where = RunFilter(job_id=job_id, until=self._clock.now() + SOON)
        while rows := self._ledger.page(where, limit=_AT_ONCE, before=before):
            before = rows[-1].id
            if excess := [run for run in rows if not quota.keeps(run)]:
                needed = {run.flow_id for run in self._active_steps()}
                await self._delete([run for run in excess if run.flow_id not in needed])
            await asyncio.sleep(0)
        return quota

    async def _delete(self, runs: list[Run]) -> None:
        # Under 0 are the files that a run was given.
        outputs = [LogKey(run.id, number) for run in runs for number in range(run.attempt + 1)]
        keys = [key for output in outputs for key in (output, output.files)]
        for key in keys:
            self._stop_copying(key)
        held = [key for key in keys if self._local.row(key) is not None]
        if held:
            await self._local.delete(held)
        if runs:
            await self._ledger.delete([run.id for run in runs])

    async def _by_room(self) -> None:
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
            budget.look_again()
            _log.warning(
                "not enough disk space to keep the logs of day %s: deleted %d run logs from this node",
                day,
                count,
            )


def oldest_kept(now: datetime, days: int) -> datetime:
    """Return the first instant of what is kept: the beginning of a UTC day, as days are dropped whole."""
    day = now.astimezone(UTC).replace(hour=0, minute=0, second=0, microsecond=0)
    return day - timedelta(days=days)
