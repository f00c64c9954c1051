"""Sends a node's entries to the cluster. Backlogs go separately, so that they delay no other job."""

import asyncio
import logging
from collections.abc import Callable, Iterator
from datetime import datetime
from itertools import islice, takewhile
from typing import Final, Protocol

from msgspec.structs import replace

from croncord.clock import Clock
from croncord.domain.delegation import REPORT_ENTRIES_MAX, Delegation, Entry
from croncord.errors import CronCordError
from croncord.node.autonomous.journal import LocalJob
from croncord.protocol.ports import LogKey
from croncord.state.delegations.reports import JobReport, ReportRuns
from croncord.state.port import ReplicatedState

log = logging.getLogger(__name__)

BACKLOG_BATCH: Final = 20
"""The next batch follows when these have their logs and results in the cluster."""
_PAUSE_SECONDS: Final = 0.1
_PAUSE_SECONDS_MAX: Final = 2.0


class Reportable(Protocol):
    """What the reporter needs of `LocalJobs`."""

    def stored_jobs(self) -> Iterator[tuple[LocalJob, Delegation]]:
        """Yield the jobs whose terms and entries are on disk, and whose scripts were launched."""

    async def note_sent(self, reports: list[JobReport]) -> None:
        """Keep these times from becoming due again. Raises StoreError."""

    def scripts(self) -> set[LogKey]:
        """Return the local attempts that are starting or running."""

    def has_attempt(self, key: LogKey) -> bool:
        """Whether this node has started the attempt itself, and still has its files."""

    def is_uploading(self) -> bool:
        """Whether reported runs of a backlog have ended, but lack their results in the cluster."""


class Reporter:
    def __init__(
        self,
        jobs: Reportable,
        *,
        name: str,
        instance: str,
        replica: ReplicatedState,
        clock: Clock,
        leader_now: Callable[[], datetime],
        is_for_backlog: bool,
    ) -> None:
        self._jobs = jobs
        self._name = name
        self._instance = instance
        self._replica = replica
        self._clock = clock
        self._leader_now = leader_now
        self._is_for_backlog = is_for_backlog
        self._early_seconds: list[float] = []
        self.wakeup = asyncio.Event()

    async def run(self) -> None:
        pause_seconds = _PAUSE_SECONDS
        sent = list[JobReport]()
        while True:
            self.wakeup.clear()
            reports = self._reports()
            if not reports:
                await wait_for(self.wakeup, self._clock, min(self._early_seconds, default=None))
                pause_seconds = _PAUSE_SECONDS
                sent = []
            elif reports == sent or not await self._send(reports):
                await self._clock.sleep(pause_seconds)
                pause_seconds, sent = min(2 * pause_seconds, _PAUSE_SECONDS_MAX), []
            else:
                sent = reports

    async def _send(self, reports: list[JobReport]) -> bool:
        try:
            await self._jobs.note_sent(reports)
            command = ReportRuns(
                at=self._leader_now(),
                by=f"node:{self._name}",
                node=self._name,
                instance=self._instance,
                member=self._name,
                reports=tuple(reports),
            )
            return (await self._replica.propose(command)).refusal is None
        except CronCordError as error:
            log.debug("cannot report the runs of autonomous jobs yet: %s", error)
            return False

    def _reports(self) -> list[JobReport]:
        self._early_seconds = []
        me = self._replica.state.nodes.get(self._name)
        now = self._leader_now()
        if me is None or not me.up or (self._is_for_backlog and self._jobs.is_uploading()):
            return []
        room = BACKLOG_BATCH if self._is_for_backlog else REPORT_ENTRIES_MAX
        reports = []
        # A nightly job does not wait for the backlog of a minutely one.
        for local, owner in sorted(self._jobs.stored_jobs(), key=lambda it: len(it[0].entries)):
            report = self._report(local, owner, now, room)
            if report is not None:
                reports.append(report)
                room -= max(1, len(report.entries))
            if room <= 0:
                break
        return reports

    def _report(
        self, local: LocalJob, owner: Delegation, now: datetime, room: int
    ) -> JobReport | None:
        first = next(local.entries.after(owner.reported_until), None)
        report = JobReport(
            job_id=local.id,
            delegation=local.terms.id,
            job_version=owner.confirmed_version,
            until=owner.reported_until,
        )
        is_overdue = first is not None and first.is_overdue(now)
        if is_overdue != self._is_for_backlog:
            # The cluster learns of a backlog at once, even if its entries have to wait.
            is_news = is_overdue and not owner.has_backlog
            return replace(report, has_backlog=True) if is_news else None
        done_until = local.progress.done_until
        is_recalled = local.terms.is_recalled
        unsent = islice(local.entries.after(owner.reported_until), room)
        passed = takewhile(lambda it: self._has_passed(owner, it.time, now), unsent)
        entries = tuple(it for it in passed if is_recalled or it.time <= done_until)
        until = entries[-1].time if entries else owner.reported_until
        following = next(local.entries.after(until), None)
        is_final = following is None and self._may_end(local, owner, entries, now)
        entries += self._early(local, owner, until, now, room - len(entries))
        report = replace(
            report,
            job_version=local.entries.oldest_version(until, default=local.terms.job_version),
            until=max(until, done_until) if is_final else until,
            entries=entries,
            newest_start=local.entries.newest_start(owner.reported_until),
            ended=self._ended(local, entries) if is_recalled else (),
            has_backlog=following is not None and following.is_overdue(now),
            is_final=is_final,
        )
        is_news = report.job_version > owner.confirmed_version or owner.has_backlog > is_overdue
        return report if entries or is_final or is_news else None

    def _may_end(
        self, local: LocalJob, owner: Delegation, unsent: tuple[Entry, ...], now: datetime
    ) -> bool:
        if not (
            local.terms.is_recalled and self._has_passed(owner, local.progress.done_until, now)
        ):
            return False
        if owner.left_at is None:
            return True
        # The results of the outage go first, or a time that is handed back would overlap them.
        runs = self._replica.state.runs_of_node(self._name)
        active = {LogKey(it.id, 1) for it in runs if it.job_id == local.id and it.claimed_at}
        return not unsent and not any(map(self._jobs.has_attempt, active - self._jobs.scripts()))

    def _early(
        self, local: LocalJob, owner: Delegation, after: datetime, now: datetime, room: int
    ) -> tuple[Entry, ...]:
        if self._is_for_backlog:
            return ()
        return tuple(owner.early_entries(local.entries.after(max(after, now)), now)[:room])

    def _ended(self, local: LocalJob, entries: tuple[Entry, ...]) -> tuple[datetime, ...]:
        scripts = self._jobs.scripts()
        return tuple(it.time for it in entries if local.key_of(it) not in scripts)

    def _has_passed(self, owner: Delegation, time: datetime, now: datetime) -> bool:
        if time > now:
            self._early_seconds.append((time - now).total_seconds())
        return owner.has_passed(time, now)


LOOK_SECONDS: Final = 5.0
"""The longest sleep, because the clock may be corrected or the host suspended."""


async def wait_for(event: asyncio.Event, clock: Clock, seconds: float | None) -> None:
    """Wait for the event, and set it after that time."""
    if seconds is None:
        await event.wait()
        return

    async def ring() -> None:
        await clock.sleep(min(max(seconds, 0.001), LOOK_SECONDS))
        event.set()

    alarm = asyncio.create_task(ring())
    try:
        await event.wait()
    finally:
        alarm.cancel()
