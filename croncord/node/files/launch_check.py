"""Checks the files of assigned runs again, just before the node claims the runs.

A run waits again if a file is gone, too small, not readable or changed, or if the check takes more than
10 seconds.
"""

import asyncio
import logging
from collections.abc import Callable, Coroutine, Iterable, Iterator, Sequence
from datetime import datetime
from typing import Any, Final

from croncord.clock import Clock
from croncord.domain.model import Job, WaitCondition
from croncord.domain.runs.record import Run
from croncord.domain.runs.wait import Condition
from croncord.errors import CronCordError
from croncord.node.files.watcher import HANGS_SECONDS
from croncord.protocol.file_checks import FileCheck, FileQuery, JobWatch, Listing, RunWatch
from croncord.state.cluster.job_users import user_on
from croncord.state.port import ReplicatedState
from croncord.state.waiting.file_conditions import FINDINGS_MAX
from croncord.state.waiting.lost_files import ChangedFiles, ReportChangedFiles

log = logging.getLogger(__name__)

VALID_SECONDS: Final = 1.0
"""A run that could not be claimed this soon after its check is checked again."""
_RETRY_SECONDS: Final = 0.5


class LaunchCheck:
    """Only one check of a job version is under way at a time, and none delays other jobs."""

    def __init__(
        self,
        *,
        name: str,
        replica: ReplicatedState,
        clock: Clock,
        leader_now: Callable[[], datetime],
        check: FileCheck | None,
        spawn: Callable[[Coroutine[Any, Any, None]], object],
        on_checked: Callable[[], None],
    ) -> None:
        self._name = name
        self._replica = replica
        self._clock = clock
        self._leader_now = leader_now
        self._check = check
        self._spawn = spawn
        self._on_checked = on_checked
        self._checking: set[tuple[str, int]] = set()
        self._valid_until: dict[tuple[str, int], float] = {}
        """By run ID and fence."""

    def applies_to(self, run: Run) -> bool:
        return self._check is not None and run.wait is not None and run.wait.needs_launch_check

    def passed(self, runs: Iterable[Run]) -> list[Run]:
        """Return the runs that may be claimed now, and start to check the others."""
        now = self._clock.monotonic()
        self._valid_until = {key: it for key, it in self._valid_until.items() if it >= now}
        passed: list[Run] = []
        unchecked: dict[tuple[str, int], list[Run]] = {}
        for run in runs:
            if not self.applies_to(run) or (run.id, run.fence) in self._valid_until:
                passed.append(run)
            else:
                unchecked.setdefault((run.job_id, run.job_version), []).append(run)
        for version, of_job in unchecked.items():
            job = self._replica.state.job_version(*version)
            if job is None:  # the starter reports that
                passed += of_job
            elif version not in self._checking:
                self._checking.add(version)
                self._spawn(self._check_runs(job, of_job))
        return passed

    async def _check_runs(self, job: Job, runs: Sequence[Run]) -> None:
        try:
            paths = {it.met_by for run in runs if run.wait for it in run.wait.files}
            listings = await self._listings(job, sorted(paths))
            changes = []
            for run in runs:
                if positions := tuple(_changed_positions(job, run, listings)):
                    changes.append(
                        ChangedFiles(run_id=run.id, fence=run.fence, positions=positions)
                    )
                else:
                    self._valid_until[run.id, run.fence] = self._clock.monotonic() + VALID_SECONDS
            if changes:
                self._on_checked()
                await self._report(job, tuple(changes[:FINDINGS_MAX]))
        finally:
            self._checking.discard((job.id, job.version))
            self._on_checked()

    async def _listings(self, job: Job, paths: Sequence[str]) -> dict[str, Listing]:
        assert self._check is not None
        queries = tuple(FileQuery(key=0, path=it, is_literal=True) for it in paths)
        watch = JobWatch(
            job_id=job.id,
            job_version=job.version,
            user=user_on(self._replica.state, job, self._name),
            needs_own_user=job.rights.needs_own_user,
            newest_wait=self._leader_now(),
            runs=(RunWatch("", queries),),
        )
        check = asyncio.ensure_future(self._check(watch))
        timeout = asyncio.ensure_future(self._clock.sleep(HANGS_SECONDS))
        try:
            await asyncio.wait((check, timeout), return_when=asyncio.FIRST_COMPLETED)
            if not check.done():
                return dict.fromkeys(paths, Listing(status="hangs"))
            return dict(zip(paths, check.result(), strict=True))
        finally:
            check.cancel()
            timeout.cancel()

    async def _report(self, job: Job, changes: tuple[ChangedFiles, ...]) -> None:
        log.info("a file of job %s is no longer as it was found, so its run waits again", job.name)
        name = self._name
        at = self._leader_now()
        try:
            await self._replica.propose(
                ReportChangedFiles(at=at, by=f"node:{name}", node=name, changes=changes)
            )
        except CronCordError as error:
            log.warning("could not report changed files; the next check retries: %s", error.message)
        # Also after a success: a worker's view of the state may still show the assignments.
        await self._clock.sleep(_RETRY_SECONDS)


def _changed_positions(job: Job, run: Run, listings: dict[str, Listing]) -> Iterator[int]:
    pairs = zip(run.wait.conditions if run.wait else (), job.spec.wait_for, strict=False)
    for position, (it, rule) in enumerate(pairs):
        if it.file and not _holds(run, it, rule, listings[it.met_by]):
            yield position


def _holds(run: Run, condition: Condition, rule: WaitCondition, listing: Listing) -> bool:
    if not listing.files:
        return bool(run.attempts) and listing.status == "missing"  # an attempt has moved it away
    file = listing.files[0]
    found = condition.found
    if not file.is_readable or file.size < rule.min_bytes:
        return False
    if not rule.steady_seconds and not rule.new:  # the job accepts a file that keeps changing
        return True
    return found is not None and found.ctime_ns == file.ctime_ns and found.size in (None, file.size)
