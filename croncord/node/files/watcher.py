"""Checks a node's file watches, decides when a file is steady, and reports it."""

import asyncio
import logging
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from datetime import timedelta
from itertools import islice
from typing import Final, NamedTuple

from croncord.clock import Clock
from croncord.domain.feature_level import Rule
from croncord.errors import CronCordError
from croncord.node.pace import FifoThrottle
from croncord.protocol.file_checks import (
    EXCEPTIONS_MAX,
    FileCheck,
    FileInfo,
    FileQuery,
    FileStatuses,
    JobWatch,
    Listing,
)
from croncord.state.port import ReplicatedState
from croncord.state.waiting.file_conditions import FINDINGS_MAX, Finding, ReportFiles

log = logging.getLogger(__name__)

PERIOD_SECONDS: Final = 5.0
HANGS_SECONDS: Final = 10.0
_REMEMBERED_SECONDS: Final = 600.0
"""Observations outlast a wait, so that the next run need not wait for `steady_seconds` again."""


class _Observation(NamedTuple):
    file: FileInfo
    first_at: float
    last_at: float
    has_changed: bool


@dataclass(slots=True)
class _Progress:
    """The checks of one job version. Only one is under way at a time, even if it hangs."""

    statuses: dict[int, str] = field(default_factory=dict)
    checking_since: float | None = None
    pause: asyncio.Task[None] | None = None


class FileWatcher:
    def __init__(
        self,
        *,
        name: str,
        replica: ReplicatedState,
        clock: Clock,
        offset: Callable[[], int],
        check: FileCheck,
    ) -> None:
        """`offset` returns how many milliseconds `clock` is ahead of the leader's."""
        self._name = name
        self._replica = replica
        self._clock = clock
        self._offset = offset
        self._check = check
        self._watches: dict[tuple[str, int], JobWatch] = {}
        self._progress: dict[tuple[str, int], _Progress] = {}
        self._observations: dict[str, _Observation] = {}
        """By path, the least recently seen first."""
        self._findings: dict[str, Finding] = {}
        self._has_work = asyncio.Event()
        self._pace = FifoThrottle()

    def update(self, watches: Sequence[JobWatch]) -> None:
        """Replace the watches. New and changed ones are checked at once."""
        before, self._watches = self._watches, {(it.job_id, it.job_version): it for it in watches}
        for key, progress in self._progress.items():
            if progress.pause is not None and before.get(key) != self._watches.get(key):
                progress.pause.cancel()
        self._has_work.set()

    async def receive(self, watches: Sequence[JobWatch]) -> None:
        """`update` as the callback of `follow_watches`, on a member."""
        self.update(watches)

    def statuses(self) -> FileStatuses | None:
        """Return the results of the last checks, for the node's heartbeat."""
        found: dict[int, str] = {}
        now = self._clock.monotonic()
        for key, watch in self._watches.items():
            progress = self._progress.get(key) or _Progress()
            since = progress.checking_since
            hangs = since is not None and now - since >= HANGS_SECONDS
            for run in watch.runs:
                for it in run.queries:
                    found[it.key] = "hangs" if hangs else progress.statuses.get(it.key, "unchecked")
        if not found:
            return None
        [(usual, _)] = Counter(found.values()).most_common(1)
        exceptions = [(key, status) for key, status in found.items() if status != usual]
        return FileStatuses(
            newest_wait=max(it.newest_wait for it in self._watches.values()),
            usual=usual if len(exceptions) <= EXCEPTIONS_MAX else "",
            exceptions=dict(exceptions[:EXCEPTIONS_MAX]),
        )

    async def run(self) -> None:
        """Check and report until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            while True:
                await self._has_work.wait()
                self._has_work.clear()
                for key in self._watches:
                    if key not in self._progress:
                        self._progress[key] = _Progress()
                        tasks.create_task(self._follow(key, tasks))
                while self._findings:
                    await self._report()

    async def _follow(self, key: tuple[str, int], tasks: asyncio.TaskGroup) -> None:
        progress = self._progress[key]
        while watch := self._watches.get(key):
            await self._pace.turn()
            began = progress.checking_since = self._clock.monotonic()
            listings = await self._check(watch)
            progress.checking_since = None
            progress.statuses = self._evaluate(watch, listings, began)
            if self._watches.get(key) == watch:
                progress.pause = tasks.create_task(self._clock.sleep(PERIOD_SECONDS))
                await asyncio.wait([progress.pause])
        del self._progress[key]

    def _evaluate(
        self, watch: JobWatch, listings: Sequence[Listing], began: float
    ) -> dict[int, str]:
        """Queue the findings, and return the status of each query."""
        statuses: dict[int, str] = {}
        remaining = iter(listings)
        for run in watch.runs:
            files = []
            for query in run.queries:
                statuses[query.key], file = self._choose(query, next(remaining), began)
                if file is not None:
                    files.append(file)
            self._findings.pop(run.run_id, None)
            if len(files) == len(run.queries):
                self._findings[run.run_id] = self._finding(run.run_id, files)
                self._has_work.set()
        while (oldest := next(iter(self._observations.values()), None)) and (
            began - oldest.last_at > _REMEMBERED_SECONDS
        ):
            del self._observations[oldest.file.path]
        return statuses

    def _finding(self, run_id: str, files: Sequence[FileInfo]) -> Finding:
        has_sizes = self._replica.state.has(Rule.FILES_AT_LAUNCH)
        return Finding(
            run_id=run_id,
            files=tuple((it.ctime_ns, it.path) for it in files),
            sizes=tuple(it.size for it in files) if has_sizes else (),
        )

    def _choose(
        self, query: FileQuery, listing: Listing, began: float
    ) -> tuple[str, FileInfo | None]:
        statuses = [self._observe(file, query.steady_seconds, began) for file in listing.files]
        if "ready" in (statuses[:1] if query.is_new else statuses):
            return "ready", listing.files[statuses.index("ready")]
        return statuses[0] if statuses else listing.status, None

    def _observe(self, file: FileInfo, steady_seconds: int, began: float) -> str:
        """Return a file's status. Its own times do not count: a file server has another clock."""
        if not file.is_readable:
            return "denied"
        now = self._clock.monotonic()
        seen = self._observations.pop(file.path, None)
        if seen is None or seen.file != file:
            seen = _Observation(file, now, now, has_changed=seen is not None)
        self._observations[file.path] = seen._replace(last_at=now)
        if not steady_seconds or began >= seen.first_at + steady_seconds:
            return "ready"
        is_growing = seen.has_changed and now < seen.first_at + PERIOD_SECONDS
        return "growing" if is_growing else "settling"

    async def _report(self) -> None:
        findings = tuple(map(self._findings.pop, list(islice(self._findings, FINDINGS_MAX))))
        name, at = self._name, self._clock.now() - timedelta(milliseconds=self._offset())
        try:
            await self._replica.propose(
                ReportFiles(at=at, by=f"node:{name}", node=name, findings=findings)
            )
        except CronCordError as error:
            self._findings.clear()
            log.warning("could not report awaited files; the next check retries: %s", error.message)
