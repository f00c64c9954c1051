"""Checks a node's file watches, decides when a file is steady, and reports it."""

import asyncio
import logging
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from datetime import timedelta
from functools import partial
from itertools import islice, takewhile
from typing import Final, NamedTuple

from croncord.clock import Clock
from croncord.clock.pacing import paced
from croncord.errors import CronCordError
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
"""After this long, a check is shown as hanging."""
_REMEMBERED_SECONDS: Final = 600.0
"""Observations outlast a wait, so that the next run need not wait for `steady_seconds` again."""
_UNSTEADY: Final = frozenset({"settling", "growing"})


class _Observation(NamedTuple):
    file: FileInfo
    first_at: float
    last_at: float
    has_changed: bool


@dataclass(slots=True, eq=False)
class _Progress:
    """The checks of one job version. Only one is under way at a time, even if it hangs."""

    watch: JobWatch
    statuses: dict[int, str] = field(default_factory=dict)
    round: "_Round | None" = None


_Round = list[_Progress]
"""Checks that start together, so that they can share the listing of a directory."""
_Check = asyncio.Future[Sequence[Listing]]


class _Started(NamedTuple):
    watch: JobWatch
    at: float
    check: _Check


def _key(watch: JobWatch) -> tuple[str, int]:
    return watch.job_id, watch.job_version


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
        self._started: dict[_Progress, _Started] = {}
        """The oldest first."""
        self._answered: list[_Progress] = []
        self._common_round: _Round = []
        """The next round of the jobs that have no unsteady file."""
        self._summary: FileStatuses | None = None
        """The result of `statuses`, until a watch or a status changes."""
        self._observations: dict[str, _Observation] = {}
        """By path, the least recently seen first."""
        self._findings: dict[str, Finding] = {}
        self._has_new_watches = False
        self._has_work = asyncio.Event()
        self._has_findings = asyncio.Event()

    def update(self, watches: Sequence[JobWatch]) -> None:
        """Replace the watches. New and changed ones are checked at once."""
        self._watches = {_key(it): it for it in watches}
        self._summary = None
        self._has_new_watches = True
        self._has_work.set()

    async def receive(self, watches: Sequence[JobWatch]) -> None:
        """`update` as the callback of `WatchFeed.follow`, on a member."""
        self.update(watches)

    def statuses(self) -> FileStatuses | None:
        """Return the results of the last checks, for the node's heartbeat."""
        hung_since = self._clock.monotonic() - HANGS_SECONDS
        hanging = set(takewhile(lambda it: self._started[it].at <= hung_since, self._started))
        if hanging:
            return self._summarize(hanging)
        self._summary = self._summary or self._summarize(hanging)
        return self._summary

    def _summarize(self, hanging: set[_Progress]) -> FileStatuses | None:
        found: dict[int, str] = {}
        for key, watch in self._watches.items():
            progress = self._progress.get(key) or _Progress(watch)
            hangs = progress in hanging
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
        try:
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self._report_findings())
                while True:
                    await self._has_work.wait()
                    self._has_work.clear()
                    await self._handle_answers(tasks)
                    if self._has_new_watches:
                        self._follow_watches()
        finally:
            for it in self._started.values():
                it.check.cancel()

    def _follow_watches(self) -> None:
        self._has_new_watches = False
        for key in self._progress.keys() - self._watches.keys():
            if self._progress[key] not in self._started:
                self._progress.pop(key).round = None
        for key, watch in self._watches.items():
            progress = self._progress.get(key)
            if progress is None:
                progress = self._progress[key] = _Progress(watch)
                self._start(progress)
            elif progress.watch != watch:
                progress.watch = watch
                if progress not in self._started:
                    self._start(progress)

    def _start(self, progress: _Progress) -> None:
        progress.round = None
        began = self._clock.monotonic()
        check = asyncio.ensure_future(self._check(progress.watch))
        check.add_done_callback(partial(self._note_answer, progress))
        self._started[progress] = _Started(progress.watch, began, check)

    def _note_answer(self, progress: _Progress, _check: _Check) -> None:
        self._answered.append(progress)
        self._has_work.set()

    async def _handle_answers(self, tasks: asyncio.TaskGroup) -> None:
        answered, self._answered = self._answered, []
        now = self._clock.monotonic()
        own_round: _Round = []
        async for progress in paced(answered):
            watch, began, check = self._started.pop(progress)
            if check.cancelled():  # the node is stopping
                continue
            statuses = self._evaluate(watch, check.result(), began, now)
            if statuses != progress.statuses:
                progress.statuses = statuses
                self._summary = None
            if _key(watch) not in self._watches:
                del self._progress[_key(watch)]
            elif progress.watch is not watch:
                self._start(progress)
            elif _UNSTEADY.isdisjoint(statuses.values()):
                self._join(progress, self._common_round, tasks)
            else:  # other intervals would prolong the wait for `steady_seconds`
                self._join(progress, own_round, tasks)
        while (oldest := next(iter(self._observations.values()), None)) and (
            now - oldest.last_at > _REMEMBERED_SECONDS
        ):
            del self._observations[oldest.file.path]

    def _join(self, progress: _Progress, due: _Round, tasks: asyncio.TaskGroup) -> None:
        """Add a check to a round, which starts one period after its first check was added."""
        if not due:
            tasks.create_task(self._start_after_period(due))
        due.append(progress)
        progress.round = due

    async def _start_after_period(self, due: _Round) -> None:
        await self._clock.sleep(PERIOD_SECONDS)
        for progress in due:
            if progress.round is due:
                self._start(progress)
        due.clear()

    def _evaluate(
        self, watch: JobWatch, listings: Sequence[Listing], began: float, now: float
    ) -> dict[int, str]:
        """Queue the findings, and return the status of each query."""
        statuses: dict[int, str] = {}
        remaining = iter(listings)
        for run in watch.runs:
            files = []
            for query in run.queries:
                statuses[query.key], file = self._choose(query, next(remaining), began, now)
                if file is not None:
                    files.append(file)
            self._findings.pop(run.run_id, None)
            if len(files) == len(run.queries):
                self._findings[run.run_id] = self._finding(run.run_id, files)
                self._has_findings.set()
        return statuses

    def _finding(self, run_id: str, files: Sequence[FileInfo]) -> Finding:
        return Finding(
            run_id=run_id,
            files=tuple((it.ctime_ns, it.path) for it in files),
            sizes=tuple(it.size for it in files),
        )

    def _choose(
        self, query: FileQuery, listing: Listing, began: float, now: float
    ) -> tuple[str, FileInfo | None]:
        if not listing.files:
            return listing.status, None
        statuses = [self._observe(it, query.steady_seconds, began, now) for it in listing.files]
        if "ready" in (statuses[:1] if query.is_new else statuses):
            return "ready", listing.files[statuses.index("ready")]
        return statuses[0], None

    def _observe(self, file: FileInfo, steady_seconds: int, began: float, now: float) -> str:
        """Return a file's status. Its own times do not count: a file server has another clock."""
        if not file.is_readable:
            return "denied"
        seen = self._observations.pop(file.path, None)
        if seen is None or seen.file != file:
            seen = _Observation(file, now, now, has_changed=seen is not None)
        self._observations[file.path] = seen._replace(last_at=now)
        if not steady_seconds or began >= seen.first_at + steady_seconds:
            return "ready"
        is_growing = seen.has_changed and now < seen.first_at + PERIOD_SECONDS
        return "growing" if is_growing else "settling"

    async def _report_findings(self) -> None:
        while True:
            await self._has_findings.wait()
            self._has_findings.clear()
            while self._findings:
                await self._report()

    async def _report(self) -> None:
        findings = tuple(map(self._findings.pop, list(islice(self._findings, FINDINGS_MAX))))
        name = self._name
        at = self._clock.now() - timedelta(milliseconds=self._offset())
        try:
            await self._replica.propose(
                ReportFiles(at=at, by=f"node:{name}", node=name, findings=findings)
            )
        except CronCordError as error:
            self._findings.clear()
            log.warning("could not report awaited files; the next check retries: %s", error.message)
