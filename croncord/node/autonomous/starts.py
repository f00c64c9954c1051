"""Starts the runs of the jobs in the journal. It knows no cluster, so it never waits for one.

Timeouts work without the cluster too. If the daemon is killed between the journal's entry and the
launch, the run is lost.
"""

import asyncio
import logging
from collections import Counter
from contextlib import suppress
from datetime import datetime, timedelta
from typing import Final

from msgspec.structs import replace

from croncord.clock import Clock, to_milliseconds
from croncord.clock.cluster import TOLERANCE
from croncord.domain.delegation import REPORT_WITHIN, Entry, run_of
from croncord.domain.model import Job
from croncord.domain.runs.record import Run
from croncord.errors import ScheduleError, StoreError
from croncord.node.agent.inputs import Inputs
from croncord.node.agent.starter import launch_request
from croncord.node.autonomous import terms
from croncord.node.autonomous.decisions import Decider, Facts
from croncord.node.autonomous.journal import ENTRIES_MAX, Journal, LocalJob
from croncord.node.autonomous.ports import LocalHost
from croncord.node.autonomous.reporter import LOOK_SECONDS, wait_for
from croncord.node.task_set import TaskSet
from croncord.protocol.ports import LaunchRequest
from croncord.state.port import ReplicatedState

log = logging.getLogger(__name__)

RETRY_SECONDS: Final = 1.0
_TOGETHER_SECONDS: Final = 0.1
_BURST_JOBS: Final = 20
_BURST_AHEAD: Final = timedelta(seconds=1.5)
"""With the usual head start, it must stay below what `terms.rewind` takes for a clock step."""
_REST_SECONDS_PER_JOB: Final = 0.0001
"""A step passes over all jobs, so a node with many collects its wakeups for this long."""
_MISSED_PER_STEP: Final = 500
"""Further jobs wait for the next step, because the memory of a large write stays with the process."""
_LATE_MIN = 10
_LATE_MAX = 5000

_Start = tuple[LocalJob, Entry, LaunchRequest]


class LocalStarts:
    def __init__(
        self,
        host: LocalHost,
        journal: Journal,
        *,
        name: str,
        replica: ReplicatedState,
        clock: Clock,
        wakeup: asyncio.Event,
        background: TaskSet,
    ) -> None:
        self._host = host
        self._journal = journal
        self._name = name
        self._replica = replica
        self._clock = clock
        self._wakeup = wakeup
        self._background = background
        self._looked_at = to_milliseconds(clock.now())
        self._instance_since = self._looked_at - timedelta(seconds=host.instance_seconds())
        self._began_monotonic = clock.monotonic()
        self._passed_over: tuple[datetime, datetime] | None = None
        """The interval that the last forward step of the clock skipped."""
        self._problem = ""
        self._next_in_turn: dict[str, tuple[str, float]] = {}
        """By job ID, a claimed run that precedes the next local start, as long as it keeps asking."""
        self.starting = Counter[str]()
        """By job ID, the journaled starts whose scripts have not been launched."""
        self.confirmed_at = float("-inf")
        """See `Facts`."""

    def blocks(self, run: Run) -> bool:
        """Whether a run from the cluster would overlap a local one. If claimed, it goes next."""
        runner = self._host.runner
        own = (it in runner.local_attempts() for it in runner.scripts_of(run.job_id))
        is_blocked = run.job_id in self.starting or any(own)
        if is_blocked and run.claimed_at:
            self._next_in_turn[run.job_id] = run.id, self._clock.monotonic() + RETRY_SECONDS
        elif run.claimed_at:
            self._next_in_turn.pop(run.job_id, None)
        return is_blocked

    async def wait(self, seconds: float | None) -> None:
        count = len(self._journal.jobs)
        began = self._clock.monotonic()
        if seconds is not None and count > _BURST_JOBS:
            await self._clock.sleep(max(0.0, min(seconds, count * _REST_SECONDS_PER_JOB)))
            seconds -= self._clock.monotonic() - began
        await wait_for(self._wakeup, self._clock, seconds)

    async def start_due(self, *, is_allowed: bool) -> float | None:
        """Journal and launch what is due, and return the seconds until the next time."""
        facts = self.facts()
        starts = list[_Start]()
        obstacle = self._host.obstacle()
        is_set_back = facts.now < self._looked_at
        self._note_time(facts)
        running_since = facts.now - timedelta(
            seconds=self._clock.monotonic() - self._began_monotonic
        )
        may_start = is_allowed and not obstacle
        count = self._journal.count
        for local in self._journal.jobs.values():
            terms.rewind(self._journal, local, facts.now)
            terms.resume(self._journal, local, self._passed_over, running_since)
            if is_set_back:
                local.look_at = facts.now
            has_room = self._journal.count - count - len(starts) < _MISSED_PER_STEP
            if may_start and local.look_at is not None and local.look_at <= facts.now and has_room:
                starts += self._decide(local, facts)
        burst_at, burst = self._next_burst(facts.now)
        if may_start and burst_at <= facts.now:
            for local in burst:
                starts += self._decide(local, facts._replace(ahead=_BURST_AHEAD))
        self.starting.update(local.id for local, _, _ in starts)
        try:
            await self._journal.sync()
        except StoreError as error:
            self._withdraw(starts, error)
            self._note_problem(f"{error.message} {error.hint}")
            return RETRY_SECONDS
        self._note_problem(obstacle or self._clock_problem(facts.now))
        for local, _, request in starts:
            self._background.start(self._launch(local.id, request))
        if not may_start:
            return RETRY_SECONDS
        looks = [it.look_at for it in self._journal.jobs.values() if it.look_at]
        if burst_at > facts.now:
            looks.append(burst_at)
        return (min(looks) - self._clock.now()).total_seconds() if looks else None

    def _note_time(self, facts: Facts) -> None:
        step = facts.instance_since - self._instance_since
        if abs(step) > TOLERANCE:
            self._passed_over = (self._looked_at, facts.now) if step > timedelta() else None
        self._looked_at = facts.now
        self._instance_since = facts.instance_since

    def _next_burst(self, now: datetime) -> tuple[datetime, list[LocalJob]]:
        """Return when to prepare the next jobs of which many are due together, and those jobs."""
        groups = dict[datetime, list[LocalJob]]()
        soon = now + timedelta(seconds=2 * LOOK_SECONDS)
        for local in self._journal.jobs.values():
            at = local.look_at or soon
            # A very frequent job would always be starting, and never be reported.
            if now < at < soon and at - local.progress.done_until > 2 * _BURST_AHEAD:
                groups.setdefault(at, []).append(local)
        first = min((at for at, jobs in groups.items() if len(jobs) > _BURST_JOBS), default=None)
        return (first - _BURST_AHEAD, groups[first]) if first else (now, [])

    def _decide(self, local: LocalJob, facts: Facts) -> list[_Start]:
        job = local.definition.job
        if job is None or local.terms.is_recalled:
            local.look_at = None
            return []
        running = min((it.run_id for it in self._host.runner.scripts_of(local.id)), default="")
        if local.id in self.starting and not running:  # the runner does not know it yet
            return []
        claimed, until = self._next_in_turn.get(local.id, ("", 0.0))
        if not running and facts.monotonic < until:
            running = claimed
        try:
            entries = Decider(local, job, facts, running).entries()
        except ScheduleError as error:  # for instance a time zone that only other nodes know
            log.error("cannot schedule job %s: %s", job.name, error.message)  # noqa: TRY400
            local.look_at = facts.now + timedelta(hours=1)
            return []
        if not entries:
            return []
        entries = [self._unless_released(local, job, it) for it in entries]
        terms.record(self._journal, local, entries)
        self._journal.unsynced.add(local.id)
        last = entries[-1]
        if not last.has_started:
            return []
        level = local.definition.level  # without its cluster, the node's state lacks it
        request = replace(
            launch_request(level, self._run_of(local, job, last), job, self._name, Inputs()),
            not_before=facts.monotonic + (last.at - facts.now).total_seconds(),
        )
        return [(local, last, request)]

    def give_up(self, local: LocalJob, facts: Facts) -> None:
        """Journal the late times of a job that is being recalled."""
        if job := local.definition.job:
            with suppress(ScheduleError):  # it was logged, and its times stay lost
                late = Decider(local, job, facts, "").given_up()
                terms.record(
                    self._journal, local, [self._unless_released(local, job, it) for it in late]
                )

    def _run_of(self, local: LocalJob, job: Job, entry: Entry) -> Run:
        return run_of(job, self._name, local.terms.target, local.progress.shard, entry)

    def _unless_released(self, local: LocalJob, job: Job, entry: Entry) -> Entry:
        cause = local.terms.is_adopted and self._host.release_cause(self._run_of(local, job, entry))
        return replace(entry, action="released", detail=cause) if cause else entry

    def _withdraw(self, starts: list[_Start], error: StoreError) -> None:
        """Record as missed the runs whose starts could not be journaled."""
        self.starting -= Counter(local.id for local, _, _ in starts)
        for local, entry, _ in starts:
            if local.entries.has(entry.time):
                self._journal.remove(local, [entry])
                detail = error.message[:400]
                self._journal.add(local, [replace(entry, action="late", detail=detail)])

    async def _launch(self, job_id: str, request: LaunchRequest) -> None:
        try:
            await self._host.runner.launch_local(request)
        finally:
            self.starting[job_id] -= 1
            if not self.starting[job_id]:
                del self.starting[job_id]
        if self.starting:  # runs that start together share a report
            await self._clock.sleep(_TOGETHER_SECONDS)
        self._wakeup.set()

    def facts(self) -> Facts:
        # In this order, preemption in between delays a start instead of advancing it.
        now = to_milliseconds(self._clock.now())
        monotonic = self._clock.monotonic()
        share = ENTRIES_MAX // max(1, len(self._journal.jobs))
        return Facts(
            node=self._name,
            now=now,
            monotonic=monotonic,
            instance_since=now - timedelta(seconds=self._host.instance_seconds()),
            confirmed_at=self.confirmed_at,
            off_periods=self._host.off_periods(),
            late_max=min(max(share, _LATE_MIN), _LATE_MAX),
        )

    def _clock_problem(self, now: datetime) -> str:
        # Only the cluster knows which clock was wrong, and a guess could repeat runs.
        until = max((it.progress.sent_until for it in self._journal.jobs.values()), default=now)
        if until - now <= REPORT_WITHIN:
            return ""
        return (
            f"runs were reported up to {until:%F %T} UTC, but this host's clock shows an earlier "
            "time. Correct the clock. If it is right, let this node reach the cluster."
        )

    def _note_problem(self, problem: str) -> None:
        if problem and problem != self._problem:
            log.warning("autonomous jobs cannot start: %s", problem)
        self._problem = problem
