"""Follows a node's delegations, and starts their runs. Starting never waits for the network."""

import asyncio
import logging
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import suppress
from datetime import datetime, timedelta
from typing import Final

from msgspec.structs import replace

from croncord.clock import Clock, to_milliseconds
from croncord.domain.delegation import Delegation, Entry, run_of
from croncord.domain.model import Job
from croncord.domain.runs.record import Run, tick_run_id
from croncord.domain.runs.start_window import REPEATED_HOURS
from croncord.errors import CronCordError, ScheduleError, StoreError
from croncord.node.agent.inputs import Inputs
from croncord.node.agent.starter import launch_request
from croncord.node.autonomous import terms
from croncord.node.autonomous.decisions import Decider, Facts
from croncord.node.autonomous.journal import ENTRIES_MAX, Journal, LocalJob
from croncord.node.autonomous.ports import LocalHost
from croncord.node.autonomous.reporter import LOOK_SECONDS, Reporter, wait_for
from croncord.node.task_set import TaskSet
from croncord.protocol.ports import LaunchRequest, LogKey
from croncord.state.delegations.reports import JobReport
from croncord.state.port import ReplicatedState

log = logging.getLogger(__name__)

FIRST_CONTACT_SECONDS: Final = 5.0
"""A starting daemon tries the cluster for this long, because a job may have been recalled."""
_RETRY_SECONDS: Final = 1.0
_TOGETHER_SECONDS: Final = 0.1
_BURST_JOBS: Final = 20
_BURST_AHEAD: Final = timedelta(seconds=1.5)
"""With the usual head start, it must stay below what `terms.rewind` takes for a clock step."""
_REST_SECONDS_PER_JOB: Final = 0.0001
"""A step passes over all jobs, so a node with many collects its wakeups for this long."""
_LATE_MIN, _LATE_MAX = 10, 5000


class LocalJobs:
    """A part of the `Agent`, which takes over each run once the cluster knows it."""

    def __init__(
        self,
        host: LocalHost,
        *,
        name: str,
        instance: str,
        replica: ReplicatedState,
        clock: Clock,
        leader_now: Callable[[], datetime],
        is_current: Callable[[], bool],
        take_over: Callable[[LogKey], bool],
    ) -> None:
        """Create it.

        `is_current` tells whether this process has caught up and has the node's identity.
        `take_over` returns False if the cluster accepts no result for an attempt.
        """
        self._host = host
        self._name = name
        self._replica = replica
        self._clock = clock
        self._leader_now = leader_now
        self._is_current = is_current
        self._take_over = take_over
        self._journal = Journal(host.store)
        self._started_at = clock.monotonic()
        self._looked_at = to_milliseconds(clock.now())
        self._confirmed_at = float("-inf")
        self._seen: object = None
        self._unsynced: set[str] = set()
        """The jobs with changes that must be on disk before anything starts or is reported."""
        self._starting = Counter[str]()
        self._released: set[LogKey] = set()
        """Attempts without an entry that the agent has not taken over."""
        self._former_jobs: set[str] = set()
        """Their scripts may outlast their delegations."""
        self._next_in_turn: dict[str, tuple[str, float]] = {}
        """By job ID, a claimed run that precedes the next local start, as long as it keeps asking."""
        self._is_stopping = False
        self._problem = ""
        self._writing = asyncio.Lock()
        self._wakeup, self._needs_cluster = asyncio.Event(), asyncio.Event()
        self._background = TaskSet("the autonomous jobs")
        self._reporters = [
            Reporter(
                self,
                name=name,
                instance=instance,
                replica=replica,
                clock=clock,
                leader_now=leader_now,
                is_for_backlog=is_for_backlog,
            )
            for is_for_backlog in (False, True)
        ]

    async def run(self) -> None:
        """Work until cancelled. The runner must have been started."""
        self._journal.load()
        jobs = self._journal.jobs.values()
        noted = (local.key_of(it) for local in jobs for it in local.entries if it.has_started)
        self._released = set(self._host.runner.local_attempts()).difference(noted)
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._confirm())
                for reporter in self._reporters:
                    group.create_task(reporter.run())
                while True:
                    self._wakeup.clear()
                    await self._wait(await self._step())
        finally:
            await self._background.cancel()

    async def _wait(self, seconds: float | None) -> None:
        count, began = len(self._journal.jobs), self._clock.monotonic()
        if seconds is not None and count > _BURST_JOBS:
            await self._clock.sleep(max(0.0, min(seconds, count * _REST_SECONDS_PER_JOB)))
            seconds -= self._clock.monotonic() - began
        await wait_for(self._wakeup, self._clock, seconds)

    def stop_starting(self) -> None:
        self._is_stopping = True

    @property
    def is_starting(self) -> bool:
        return bool(self._starting)

    @property
    def has_entries(self) -> bool:
        return any(it.entries for it in self._journal.jobs.values())

    def scripts(self) -> set[LogKey]:
        return set(self._host.runner.local_scripts())

    def has_attempt(self, key: LogKey) -> bool:
        return key in self._host.runner.local_attempts()

    def blocks(self, run: Run) -> bool:
        """Whether a run from the cluster would overlap or repeat one that this node starts itself."""
        if run.rerun_of and self._will_report_original(run):
            return True
        if run.job_id not in self._journal.jobs and run.job_id not in self._former_jobs:
            return False
        job = self._replica.state.job_version(run.job_id, run.job_version)
        if job is None or job.spec.overlap == "allow" or run.backfill:
            return False
        own = map(self.has_attempt, self._host.runner.scripts_of(job.id))
        is_blocked = job.id in self._starting or any(own)
        if is_blocked and run.claimed_at:
            self._next_in_turn[job.id] = run.id, self._clock.monotonic() + _RETRY_SECONDS
        elif run.claimed_at:
            self._next_in_turn.pop(job.id, None)
        return is_blocked

    def _will_report_original(self, rerun: Run) -> bool:
        local, time = self._journal.jobs.get(rerun.job_id), rerun.nominal_time
        owner = self._replica.state.delegations.of_node(self._name).get(rerun.job_id)
        job = local.definition.job if local else None
        if not (local and job and owner) or time <= owner.reported_until:
            return False
        is_scheduled = rerun.rerun_of == tick_run_id(job, time, local.terms.target)
        return is_scheduled and (local.has_entry(time) or local.progress.done_until < time)

    # The cluster

    def on_state_change(self) -> None:
        state = self._replica.state
        owners = state.delegations.of_node(self._name)
        if not (owners or self._journal.jobs or self._released) or not self._is_current():
            return
        seen = state.nodes.get(self._name), state.load_of(self._name), [*owners.values()]
        if seen != self._seen:
            self._seen = seen
            self._wakeup.set()

    def _is_outdated(self) -> bool:
        owners, jobs = self._replica.state.delegations.of_node(self._name), self._journal.jobs
        if owners.keys() != jobs.keys():
            return True
        return any(it.terms != jobs[job_id].terms for job_id, it in owners.items())

    async def _confirm(self) -> None:
        """Take new terms and allow catch-ups, each after a barrier: a stale state could undo a recall."""
        while True:
            await self._needs_cluster.wait()
            asked_at = self._clock.monotonic()
            try:
                await self._replica.barrier()
            except CronCordError as error:
                log.debug("cannot confirm the autonomous jobs yet: %s", error)
                await self._clock.sleep(_RETRY_SECONDS)
                continue
            self._needs_cluster.clear()
            if self._is_current():
                self._confirmed_at = asked_at
                self._take_terms()
                await self._hand_over(is_confirmed=True)
                self._wakeup.set()

    def _take_terms(self) -> None:
        state, journal, facts = self._replica.state, self._journal, self._facts()
        owners = state.delegations.of_node(self._name)
        for local in [*journal.jobs.values()]:
            if local.id not in owners or owners[local.id].terms.id != local.terms.id:
                self._note_unrecorded(local)
                self._release(local, local.entries)
                self._unsynced.add(local.id)
                self._former_jobs.add(local.id)
                journal.end(local)
        process_start = facts.now - timedelta(seconds=facts.monotonic - self._started_at)
        for job_id, owner in owners.items():
            job, known = state.jobs.get(job_id), journal.jobs.get(job_id)
            if known is None:
                terms.begin(journal, owner, job, to_milliseconds(process_start))
                self._unsynced.add(job_id)
                continue
            self._release(known, terms.acknowledge(journal, known, owner))
            if known.terms != owner.terms:
                if owner.terms.is_recalled and not known.terms.is_recalled:
                    self._give_up(known, facts)
                terms.change(journal, known, owner, job, facts)
                self._unsynced.add(job_id)
            elif known.late is not None:
                known.look_at = facts.now

    def _note_unrecorded(self, local: LocalJob) -> None:
        """Make known the runs that an ended delegation can no longer report."""
        keys = (local.key_of(it) for it in local.entries if it.has_started)
        name = local.definition.job.name if local.definition.job else local.id
        for key in keys:
            if self.has_attempt(key) and not self._take_over(key):
                log.warning("the cluster no longer accepts run %s of job %r", key.run_id, name)
                self._host.note_unrecorded()

    def _give_up(self, local: LocalJob, facts: Facts) -> None:
        if job := local.definition.job:
            with suppress(ScheduleError):  # it was logged, and its times stay lost
                late = Decider(local, job, facts, "").given_up()
                terms.record(
                    self._journal, local, [self._unless_released(local, job, it) for it in late]
                )

    def _acknowledge(self) -> None:
        for job_id, owner in self._replica.state.delegations.of_node(self._name).items():
            local = self._journal.jobs.get(job_id)
            if local is not None and local.terms == owner.terms:
                self._release(local, terms.acknowledge(self._journal, local, owner))

    def _release(self, local: LocalJob, entries: list[Entry]) -> None:
        self._released.update(local.key_of(it) for it in entries if it.has_started)

    async def _hand_over(self, *, is_confirmed: bool) -> None:
        """Pass the released attempts to the agent, and delete the ended ones that have no record."""
        keys = (it for it in sorted(self._released) if self.has_attempt(it))
        self._released = {it for it in keys if not self._take_over(it)}
        ended = self._released - self.scripts() if self._released else set()
        if ended and not is_confirmed:
            self._needs_cluster.set()
        elif ended:
            for key in sorted(ended):
                log.info("deleting the leftover files of run %s", key.run_id)
            self._released -= ended
            await self._host.runner.forget(*ended)

    def stored_jobs(self) -> Iterator[tuple[LocalJob, Delegation]]:
        owners = self._replica.state.delegations.of_node(self._name) if self._is_current() else {}
        for job_id, owner in owners.items():
            local = self._journal.jobs.get(job_id)
            if local is None or job_id in self._unsynced or job_id in self._starting:
                continue
            has_news = local.entries or not owner.is_confirmed or owner.has_backlog
            if has_news and local.terms == owner.terms:
                yield local, owner

    async def note_sent(self, reports: list[JobReport]) -> None:
        is_new = False
        for report in reports:
            local = self._journal.jobs[report.job_id]
            has_drops = any(not it.has_started for it in report.entries)
            if has_drops and report.until > local.progress.sent_until:
                self._journal.advance(local, sent_until=report.until)
                self._unsynced.add(local.id)
                is_new = True
        if is_new:
            try:
                await self._sync()
            finally:
                self._wakeup.set()

    def is_uploading(self) -> bool:
        runs = self._replica.state.runs_of_node(self._name)
        late = {LogKey(it.id, 1) for it in runs if it.late_report and it.attempt == 1}
        return bool(late and late - self.scripts())

    # The schedule

    async def _step(self) -> float | None:
        """Do what is due, and return the seconds until the next step."""
        jobs = self._journal.jobs.values()
        if self._is_current():
            self._acknowledge()
            await self._hand_over(is_confirmed=False)
            await self._move_early_runs()
        seconds = await self._start_due() if jobs or self._unsynced else None
        if self._is_current() and (self._is_outdated() or any(map(self._awaits_cluster, jobs))):
            self._needs_cluster.set()
        for reporter in self._reporters:
            reporter.wakeup.set()
        return LOOK_SECONDS if seconds is None and (jobs or self._released) else seconds

    def _awaits_cluster(self, local: LocalJob) -> bool:
        return local.late is not None and self._confirmed_at < local.late[1]

    async def _start_due(self) -> float | None:
        facts, starts = self._facts(), list[tuple[LocalJob, Entry, LaunchRequest]]()
        obstacle, is_set_back = self._host.obstacle(), facts.now < self._looked_at
        self._looked_at = facts.now
        may_start = not obstacle and not self._is_stopping and self._has_tried_cluster()
        for local in self._journal.jobs.values():
            terms.rewind(self._journal, local, facts.now)
            if is_set_back:
                local.look_at = facts.now
            if may_start and local.look_at is not None and local.look_at <= facts.now:
                starts += self._decide(local, facts)
        burst_at, burst = self._next_burst(facts.now)
        for local in burst if may_start and burst_at <= facts.now else ():
            starts += self._decide(local, facts._replace(ahead=_BURST_AHEAD))
        self._starting.update(local.id for local, _, _ in starts)
        try:
            await self._sync()
        except StoreError as error:
            self._withdraw(starts, error)
            self._note_problem(f"{error.message} {error.hint}")
            return _RETRY_SECONDS
        self._note_problem(obstacle)
        for local, _, request in starts:
            self._background.start(self._launch(local.id, request))
        if dropped := self._journal.trim():
            self._released.update(self.scripts().intersection(dropped))
            self._background.start(self._host.runner.forget(*set(dropped) - self._released))
        if not may_start:
            return _RETRY_SECONDS
        looks = [it.look_at for it in self._journal.jobs.values() if it.look_at]
        if burst_at > facts.now:
            looks.append(burst_at)
        return (min(looks) - self._clock.now()).total_seconds() if looks else None

    def _next_burst(self, now: datetime) -> tuple[datetime, list[LocalJob]]:
        """Return when to prepare the next jobs of which many are due together, and those jobs."""
        groups, soon = dict[datetime, list[LocalJob]](), now + timedelta(seconds=2 * LOOK_SECONDS)
        for local in self._journal.jobs.values():
            at = local.look_at or soon
            # A very frequent job would always be starting, and never be reported.
            if now < at < soon and at - local.progress.done_until > 2 * _BURST_AHEAD:
                groups.setdefault(at, []).append(local)
        first = min((at for at, jobs in groups.items() if len(jobs) > _BURST_JOBS), default=None)
        return (first - _BURST_AHEAD, groups[first]) if first else (now, [])

    def _has_tried_cluster(self) -> bool:
        if self._clock.monotonic() - self._started_at >= FIRST_CONTACT_SECONDS:
            return True
        return self._is_current() and not self._is_outdated()

    def _decide(self, local: LocalJob, facts: Facts) -> list[tuple[LocalJob, Entry, LaunchRequest]]:
        job = local.definition.job
        if job is None or local.terms.is_recalled:
            local.look_at = None
            return []
        running = min((it.run_id for it in self._host.runner.scripts_of(local.id)), default="")
        if local.id in self._starting and not running:  # the runner does not know it yet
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
        self._unsynced.add(local.id)
        last = entries[-1]
        if not last.has_started:
            return []
        request = replace(
            launch_request(self._run_of(local, job, last), job, self._name, Inputs()),
            not_before=facts.monotonic + (last.at - facts.now).total_seconds(),
        )
        return [(local, last, request)]

    def _run_of(self, local: LocalJob, job: Job, entry: Entry) -> Run:
        return run_of(job, self._name, local.terms.target, local.progress.shard, entry)

    def _unless_released(self, local: LocalJob, job: Job, entry: Entry) -> Entry:
        cause = local.terms.is_adopted and self._host.release_cause(self._run_of(local, job, entry))
        return replace(entry, action="released", detail=cause) if cause else entry

    async def _sync(self) -> None:
        async with self._writing:
            while self._unsynced:
                await self._journal.sync()
                if self._journal.is_synced:
                    self._unsynced.clear()

    def _withdraw(
        self, starts: list[tuple[LocalJob, Entry, LaunchRequest]], error: StoreError
    ) -> None:
        """Record as missed the runs whose starts could not be journaled."""
        self._starting -= Counter(local.id for local, _, _ in starts)
        for local, entry, _ in starts:
            if local.has_entry(entry.time):
                self._journal.remove(local, [entry])
                detail = error.message[:400]
                self._journal.add(local, [replace(entry, action="late", detail=detail)])

    async def _launch(self, job_id: str, request: LaunchRequest) -> None:
        try:
            await self._host.runner.launch_local(request)
        finally:
            self._starting[job_id] -= 1
            if not self._starting[job_id]:
                del self._starting[job_id]
        if self._starting:  # runs that start together share a report
            await self._clock.sleep(_TOGETHER_SECONDS)
        self._wakeup.set()

    async def _move_early_runs(self) -> None:
        """Let the cluster record the runs that a clock started hours or years too early."""
        now = to_milliseconds(self._clock.now())
        limit = max(now, self._leader_now()) + timedelta(hours=REPEATED_HOURS)
        owners = self._replica.state.delegations.of_node(self._name)
        for local in [it for it in self._journal.jobs.values() if it.entries]:
            owner = owners.get(local.id)
            # The cluster's time is known only from what it has decided: this clock may be behind.
            if owner is None or owner.terms != local.terms or owner.reported_until > limit:
                continue
            for entry in local.entries[len(local.entries_until(limit)) :]:
                key = local.key_of(entry)
                is_undecided = (
                    not owner.has_passed(entry.time, entry.time) or owner.terms.is_recalled
                )
                if entry.has_started and is_undecided and key not in self.scripts():
                    moved = terms.move_to_now(self._journal, local, entry, now)
                    self._unsynced.add(local.id)
                    await self._host.runner.rename(key, local.key_of(moved))
                    self._wakeup.set()
                    return  # the delegation may have ended meanwhile

    def _facts(self) -> Facts:
        # In this order, preemption in between delays a start instead of advancing it.
        now, monotonic = to_milliseconds(self._clock.now()), self._clock.monotonic()
        share = ENTRIES_MAX // max(1, len(self._journal.jobs))
        return Facts(
            node=self._name,
            now=now,
            monotonic=monotonic,
            instance_since=now - timedelta(seconds=self._host.instance_seconds()),
            confirmed_at=self._confirmed_at,
            off_periods=self._host.off_periods(),
            late_max=min(max(share, _LATE_MIN), _LATE_MAX),
        )

    def _note_problem(self, problem: str) -> None:
        if problem and problem != self._problem:
            log.warning("autonomous jobs cannot start: %s", problem)
        self._problem = problem
