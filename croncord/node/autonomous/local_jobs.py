"""Keeps a node's journal in step with its delegations, and hands reported runs to the agent."""

import asyncio
import logging
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from datetime import datetime, timedelta
from typing import Final

from msgspec.structs import replace

from croncord.clock import Clock, to_milliseconds
from croncord.domain.delegation import Delegation, Entry
from croncord.domain.model import Job
from croncord.domain.runs.record import Run, tick_run_id, time_of_run_id
from croncord.domain.runs.start_window import REPEATED_HOURS
from croncord.errors import CronCordError, NotFound, ScheduleError
from croncord.node.autonomous import terms
from croncord.node.autonomous.decisions import new_entry
from croncord.node.autonomous.journal import Journal, LocalJob
from croncord.node.autonomous.ports import LocalHost
from croncord.node.autonomous.reporter import LOOK_SECONDS, Reporter
from croncord.node.autonomous.starts import RETRY_SECONDS, LocalStarts
from croncord.node.task_set import TaskSet
from croncord.protocol.ports import LogKey
from croncord.state.cluster.job_users import launch_level
from croncord.state.delegations.reports import JobReport
from croncord.state.port import ReplicatedState

log = logging.getLogger(__name__)

FIRST_CONTACT_SECONDS: Final = 5.0
"""A starting daemon tries the cluster for this long, because a job may have been recalled."""
_FAR_AHEAD: Final = timedelta(hours=REPEATED_HOURS)
_LEFTOVER_SECONDS: Final = 20.0
"""Unrecorded attempts are kept this long, because the leader may still assign their times."""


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

        `is_current` tells whether this process has joined and caught up, and has the node's identity.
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
        self._started_at = self._tries_since = clock.monotonic()
        self._seen: object = None
        self._released: set[LogKey] = set()
        """Attempts without an entry that the agent has not taken over."""
        self._leftovers: dict[LogKey, Job] = {}
        """Those of them whose delegations ended before their reports."""
        self._keep_until = float("-inf")
        self._former_jobs: set[str] = set()
        """Their scripts may outlast their delegations."""
        self._is_stopping = False
        self._wakeup = asyncio.Event()
        self._needs_cluster = asyncio.Event()
        self._background = TaskSet("the autonomous jobs")
        self._starts = LocalStarts(
            host,
            self._journal,
            name=name,
            replica=replica,
            clock=clock,
            wakeup=self._wakeup,
            background=self._background,
        )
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
                    await self._starts.wait(await self._step())
        finally:
            await self._background.cancel()

    def stop_starting(self) -> None:
        self._is_stopping = True

    @property
    def is_starting(self) -> bool:
        return bool(self._starts.starting)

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
        if self.has_attempt(LogKey(run.id, run.attempt)):  # the agent takes that script over
            return False
        if run.job_id not in self._journal.jobs and run.job_id not in self._former_jobs:
            return False
        job = self._replica.state.job_version(run.job_id, run.job_version)
        if job is None or job.spec.overlap == "allow" or run.backfill:
            return False
        return self._starts.blocks(run)

    def _will_report_original(self, rerun: Run) -> bool:
        local = self._journal.jobs.get(rerun.job_id)
        time = rerun.nominal_time
        owner = self._replica.state.delegations.of_node(self._name).get(rerun.job_id)
        job = local.definition.job if local else None
        if not (local and job and owner) or time <= owner.reported_until:
            return False
        is_scheduled = rerun.rerun_of == tick_run_id(job, time, local.terms.target)
        return is_scheduled and (local.entries.has(time) or local.progress.done_until < time)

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
        owners = self._replica.state.delegations.of_node(self._name)
        jobs = self._journal.jobs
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
                await self._clock.sleep(RETRY_SECONDS)
                continue
            self._needs_cluster.clear()
            if self._is_current():
                self._starts.confirmed_at = asked_at
                self._take_terms()
                await self._hand_over(is_confirmed=True)
                self._wakeup.set()

    def _take_terms(self) -> None:
        state = self._replica.state
        journal = self._journal
        facts = self._starts.facts()
        owners = state.delegations.of_node(self._name)
        carried = {
            local.id: self._end(local, owners.get(local.id))
            for local in [*journal.jobs.values()]
            if local.id not in owners or owners[local.id].terms.id != local.terms.id
        }
        process_start = facts.now - timedelta(seconds=facts.monotonic - self._started_at)
        for job_id, owner in owners.items():
            job = state.jobs.get(job_id)
            known = journal.jobs.get(job_id)
            if known is None:
                terms.begin(journal, owner, job, to_milliseconds(process_start))
                journal.add(journal.jobs[job_id], carried.get(job_id, ()))
                self._journal.unsynced.add(job_id)
                continue
            self._release(known, terms.acknowledge(journal, known, owner))
            if known.terms != owner.terms:
                if owner.terms.is_recalled and not known.terms.is_recalled:
                    self._starts.give_up(known, facts)
                if owner.left_at:
                    self._forget_delivered(known, until=owner.left_at)
                    self._note_undelivered(known, owner)
                elif owner.terms.set_back_at != known.terms.set_back_at:
                    self._forget_delivered(known, until=None)
                terms.change(journal, known, owner, job, facts)
                self._journal.unsynced.add(job_id)
            elif known.late is not None:
                known.look_at = facts.now
        self._store_level(launch_level(state, self._name))

    def _store_level(self, level: int) -> None:
        for local in self._journal.jobs.values():
            if local.definition.level < level:
                self._journal.define(local, replace(local.definition, level=level))
                self._journal.unsynced.add(local.id)

    def _end(self, local: LocalJob, following: Delegation | None) -> list[Entry]:
        """Forget a delegation. Return the starts that the following one can still report."""
        carried = []
        if following and following.terms.target == local.terms.target:
            carried = [it for it in local.entries.after(following.reported_until) if it.has_started]
            self._journal.remove(local, carried)
        self._keep_leftovers(local)
        self._release(local, local.entries)
        self._journal.unsynced.add(local.id)
        self._former_jobs.add(local.id)
        self._journal.end(local)
        return carried

    def _forget_delivered(self, local: LocalJob, *, until: datetime | None) -> None:
        """Drop the acknowledged entries that a restart has brought back.

        After a restore, or if the clock was set back, `reported_until` no longer covers them.
        """
        if local.id not in self._starts.starting:
            entries = local.entries.until(until) if until else local.entries
            started = (it for it in entries if it.has_started)
            delivered = [it for it in started if not self.has_attempt(local.key_of(it))]
            self._journal.remove(local, delivered)

    def _note_undelivered(self, local: LocalJob, owner: Delegation) -> None:
        """Journal again the runs whose starts, but not their results, reached a lost cluster."""
        job = local.definition.job
        for key in sorted(self._released):
            time = time_of_run_id(key.run_id)
            if job is None or time <= owner.reported_until or local.entries.has(time):
                continue
            with suppress(ScheduleError):  # it was logged, and its time stays lost
                entry = new_entry(job, time, "started", time)
                if local.key_of(entry) == key:
                    self._journal.add(local, [entry])
                    self._released.remove(key)

    def _keep_leftovers(self, local: LocalJob) -> None:
        keys = (local.key_of(it) for it in local.entries)
        job = local.definition.job
        unknown = [it for it in keys if self.has_attempt(it) and not self._take_over(it)]
        if job and unknown:
            log.warning("job %r was taken back with %d unreported runs", job.name, len(unknown))
            self._leftovers |= dict.fromkeys(unknown, job)
            self._keep_until = self._clock.monotonic() + _LEFTOVER_SECONDS

    def _give_up(self, key: LogKey, job: Job) -> None:
        log.warning("the cluster no longer accepts run %s of job %r", key.run_id, job.name)
        self._host.note_unrecorded()
        if key in self.scripts():  # without a record, no user could see or kill it
            log.warning("killing the script of run %s", key.run_id)
            self._background.start(self._kill(key, job.spec.kill_grace_seconds))

    async def _kill(self, key: LogKey, grace_seconds: int) -> None:
        with suppress(NotFound):  # it has ended meanwhile
            await self._host.runner.kill(key, grace_seconds=grace_seconds)

    def _acknowledge(self) -> None:
        for job_id, owner in self._replica.state.delegations.of_node(self._name).items():
            local = self._journal.jobs.get(job_id)
            if local is not None and local.terms == owner.terms:
                self._release(local, terms.acknowledge(self._journal, local, owner))

    def _release(self, local: LocalJob, entries: Iterable[Entry]) -> None:
        self._released.update(local.key_of(it) for it in entries if it.has_started)

    async def _hand_over(self, *, is_confirmed: bool) -> None:
        """Pass the released attempts to the agent, and delete the ended ones that have no record."""
        keys = (it for it in sorted(self._released) if self.has_attempt(it))
        self._released = {it for it in keys if not self._take_over(it)}
        self._leftovers = {key: it for key, it in self._leftovers.items() if key in self._released}
        if not self._released or self._clock.monotonic() < self._keep_until:
            return
        assigned = {it.id for it in self._replica.state.runs_of_node(self._name)}
        unknown = {it for it in self._released if it.run_id not in assigned}
        for key in sorted(unknown & self._leftovers.keys()):
            self._give_up(key, self._leftovers.pop(key))
        ended = unknown - self.scripts()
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
            if local is None or job_id in self._journal.unsynced or job_id in self._starts.starting:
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
                self._journal.unsynced.add(local.id)
                is_new = True
        if is_new:
            try:
                await self._journal.sync()
            finally:
                self._wakeup.set()

    def is_uploading(self) -> bool:
        runs = self._replica.state.runs_of_node(self._name)
        late = {LogKey(it.id, 1) for it in runs if it.late_report and it.attempt == 1}
        return bool(late and late - self.scripts())

    async def _step(self) -> float | None:
        """Do what is due, and return the seconds until the next step."""
        jobs = self._journal.jobs.values()
        if self._is_current():
            self._acknowledge()
            await self._hand_over(is_confirmed=False)
            await self._move_early_runs()
        seconds = await self._start_due() if jobs or self._journal.unsynced else None
        if self._is_current() and (self._is_outdated() or any(map(self._awaits_cluster, jobs))):
            self._needs_cluster.set()
        for reporter in self._reporters:
            reporter.wakeup.set()
        return LOOK_SECONDS if seconds is None and (jobs or self._released) else seconds

    def _awaits_cluster(self, local: LocalJob) -> bool:
        return local.late is not None and self._starts.confirmed_at < local.late[1]

    async def _start_due(self) -> float | None:
        is_allowed = not self._is_stopping and self._has_tried_cluster()
        seconds = await self._starts.start_due(is_allowed=is_allowed)
        if dropped := self._journal.trim():
            self._released.update(self.scripts().intersection(dropped))
            self._background.start(self._host.runner.forget(*set(dropped) - self._released))
        return seconds

    def _has_tried_cluster(self) -> bool:
        """Whether the node has tried to reach the cluster since its start, or its last refusal.

        It tries for up to 5 seconds, and a rebooted member for 15. Runs also wait for the host's
        mounts.
        """
        if self._host.is_refused():  # once accepted, it must learn what it has already reported
            self._tries_since = self._clock.monotonic()
        if self._clock.monotonic() - self._tries_since >= FIRST_CONTACT_SECONDS:
            return True
        return self._is_current() and not self._is_outdated()

    async def _move_early_runs(self) -> None:
        """Let the cluster record the runs that a clock started hours or years too early.

        A run that started more than three hours early is recorded when it ends, under the current
        time.
        """
        host_now = to_milliseconds(self._clock.now())
        leader_now = self._leader_now()
        limit = leader_now + _FAR_AHEAD
        owners = self._replica.state.delegations.of_node(self._name)
        for local in [it for it in self._journal.jobs.values() if it.entries]:
            owner = owners.get(local.id)
            # The cluster's time is known only from what it has decided: this clock may be behind.
            if owner is None or owner.terms != local.terms or owner.reported_until > limit:
                continue
            for entry in local.entries.after(limit):
                key = local.key_of(entry)
                # Just after a correction, `leader_now` is still off by the clock's former error.
                is_clock_ahead = entry.time <= host_now
                is_far = is_clock_ahead or entry.time > host_now + _FAR_AHEAD
                if is_far and _has_no_record(owner, entry) and key not in self.scripts():
                    now = to_milliseconds(leader_now) if is_clock_ahead else host_now
                    moved = terms.move_to_now(self._journal, local, entry, now)
                    self._journal.unsynced.add(local.id)
                    await self._host.runner.rename(key, local.key_of(moved))
                    self._wakeup.set()
                    return  # the delegation may have ended meanwhile


def _has_no_record(owner: Delegation, entry: Entry) -> bool:
    """Whether it has started, although the cluster has neither decided nor recorded its time."""
    is_undecided = not owner.has_passed(entry.time, entry.time) or owner.terms.is_recalled
    return entry.has_started and is_undecided and entry.time not in owner.early
