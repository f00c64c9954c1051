"""The open failures with their causes, by job, cause and state."""

import asyncio
from collections import defaultdict
from collections.abc import Sequence
from collections.abc import Set as AbstractSet
from datetime import datetime
from operator import attrgetter
from typing import Final, NamedTuple

from croncord.clock import to_milliseconds
from croncord.clock.pacing import checkpoint, paced
from croncord.domain.jobs.failures import OpenFailure
from croncord.domain.jobs.result import RunEntry
from croncord.domain.model import Job
from croncord.domain.runs.failure_cause import cause_of, unknown_cause
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.record import Run
from croncord.domain.runs.status import status
from croncord.protocol.ports import RunHistory
from croncord.service.auth.rbac import Caller
from croncord.service.auth.redaction import without_hidden_runs
from croncord.service.auth.visibility import sees_all, visible_job_ids
from croncord.service.changed_keys import ChangedKeys
from croncord.service.state_client import StateClient
from croncord.state.failures.reading import can_expire, failing_job_set, failures_of, is_failing
from croncord.state.state import ClusterState


class CurrentFailure(NamedTuple):
    job: Job
    entry: OpenFailure
    cause_id: str
    at: datetime
    error_from: RunEntry | None
    """The run whose error is shown. That text is masked only then, because masking is slow."""
    was_not_stopped: bool
    """False for a run that a stopped rollout has skipped."""

    @property
    def run(self) -> RunEntry:
        return self.entry.run

    def matches(self, group: str, *, acknowledged: bool) -> bool:
        is_acknowledged = self.entry.acknowledgment is not None
        return group in ("", self.cause_id) and is_acknowledged == acknowledged

    def active_rerun(self, state: ClusterState) -> str | None:
        """Return the ID of the queued or running run that repeats this one."""
        failed = self.run
        for run in state.runs_of_job(self.job.id):
            is_same_step = (run.flow_id, run.inherited.lane) == (failed.flow, failed.lane)
            is_same_share = run.target == failed.target and self.entry.work.item in ("", run.item)
            if run.rerun_of == failed.id or (is_same_step and is_same_share):
                return run.id
        return None


OLDEST_FIRST: Final = attrgetter("at", "was_not_stopped", "entry.run.id")
"""A sort key."""


class _Recorded(NamedTuple):
    """What a run record says of a failure."""

    cause_id: str
    may_name_upstream: bool


class _OfJob(NamedTuple):
    failures: Sequence[CurrentFailure]
    """As a caller knows them who sees all jobs."""
    recorded: dict[tuple[str, RunState], _Recorded]
    """By the run's ID and state, because a late result corrects a lost run."""


_NOTHING: Final = _OfJob((), {})


class FailureIndex:
    """Reads only the jobs that have changed since the last `refresh`, and each run record once."""

    def __init__(self, state_client: StateClient, history: RunHistory) -> None:
        self._state_client = state_client
        self._history = history
        self.stamps: dict[str, object] = {}
        """By job ID, an object that is replaced whenever `of_job` changes."""
        self._by_job: dict[str, _OfJob] = {}
        self._by_cause: dict[tuple[str, bool], set[str]] = {}
        self._lasting: defaultdict[RunState, set[str]] = defaultdict(set)
        """The jobs with a failure that cannot expire, by its state."""
        self._expiring: set[str] = set()
        self._naming_upstream: set[str] = set()
        """The jobs of whose causes a limited caller may know less."""
        self._without_record: dict[str, list[str]] = {}
        """By job ID, the runs whose records may still arrive."""
        self._changed: set[str] = set()
        self._changed_failures = ChangedKeys()
        self._changed_jobs = ChangedKeys()
        self._basis: object = None
        self._definitions: object = None
        self._history_revision: int | None = None
        self._lock = asyncio.Lock()

    async def refresh(self) -> None:
        async with self._lock:
            self._find_changes(self._state_client.state)
            async for job_id in paced(sorted(self._changed)):
                self._put(job_id, await self._examine(job_id))
                self._changed.remove(job_id)

    async def of_job(self, caller: Caller, job_id: str) -> Sequence[CurrentFailure]:
        """Return what the caller may know of the failures of a job that they see."""
        known = self._by_job.get(job_id, _NOTHING)
        if job_id not in self._naming_upstream or sees_all(caller):
            return known.failures
        return _with_stop_causes(
            [self._as_seen_by(caller, it, known) async for it in paced(known.failures)]
        )

    def depends_on_other_jobs(self, caller: Caller) -> bool:
        """Whether an edit of any job can change what the caller may know of a cause."""
        return bool(self._naming_upstream) and not sees_all(caller)

    async def jobs_with_cause(self, caller: Caller, cause: str, *, acknowledged: bool) -> set[str]:
        """Return the IDs of the visible jobs that have such a failure."""
        found = self._by_cause.get((cause, acknowledged), set())
        visible = visible_job_ids(self._state_client.state, caller)
        if visible is None:
            return set(found)
        found = (found & visible) - self._naming_upstream
        async for job_id in paced(self._naming_upstream & visible):
            failures = await self.of_job(caller, job_id)
            if any(it.matches(cause, acknowledged=acknowledged) for it in failures):
                found.add(job_id)
        return found

    async def failing_jobs(self, now: datetime) -> dict[RunState, AbstractSet[str]]:
        """Return the IDs of the jobs that still fail, visible or not, by the states of those runs."""
        state = self._state_client.state
        found = defaultdict(set, {it: set(jobs) for it, jobs in self._lasting.items()})
        async for job_id in paced([*self._expiring]):
            for it in self._by_job.get(job_id, _NOTHING).failures:
                if is_failing(state, it.entry, now):
                    found[it.run.state].add(job_id)
        return dict(found)

    def _find_changes(self, state: ClusterState) -> None:
        if state.level != self._basis:
            self._basis = state.level
            self._changed.update(self._by_job, failing_job_set(state))
        self._changed.update(self._changed_failures.since_last(state.failures.job_stamps))
        if state.definitions_stamp is not self._definitions:
            self._definitions = state.definitions_stamp
            self._changed |= self._by_job.keys() & self._changed_jobs.since_last(state.jobs.stamps)
        if self._history.revision() != self._history_revision:
            self._history_revision = self._history.revision()
            missing = self._without_record.items()
            self._changed.update(it for it, runs in missing if any(map(self._history.get, runs)))

    async def _examine(self, job_id: str) -> _OfJob:
        state = self._state_client.state
        job = state.jobs.get(job_id)
        if job is None:
            return _NOTHING
        known = self._by_job.get(job_id, _NOTHING).recorded
        recorded = {}
        failures = []
        for entry in failures_of(state, job):
            await checkpoint()
            key = entry.run.id, entry.run.state
            if entry.is_overflow:  # its runs can have any cause
                cause_id = unknown_cause(entry.key, entry.run.state).id
                source = None
            elif found := known.get(key) or self._read(entry.run.id):
                recorded[key] = found
                cause_id = found.cause_id
                source = entry.run
            else:
                cause_id = unknown_cause(job_id, entry.run.state).id
                source = None
            at = to_milliseconds(entry.failed_at)
            was_stopped = status(entry.run).group == "stopped"
            failures.append(CurrentFailure(job, entry, cause_id, at, source, not was_stopped))
        return _OfJob(_with_stop_causes(failures), recorded)

    def _read(self, run_id: str) -> _Recorded | None:
        run = self._record(run_id)
        return None if run is None else _Recorded(cause_of(run).id, may_name_upstream(run))

    def _record(self, run_id: str) -> Run | None:
        return self._history.get(run_id) or self._state_client.state.run(run_id)

    def _as_seen_by(self, caller: Caller, failure: CurrentFailure, known: _OfJob) -> CurrentFailure:
        state = self._state_client.state
        entry = failure.run
        recorded = known.recorded.get((entry.id, entry.state))
        if recorded is None or not recorded.may_name_upstream:
            return failure
        if (run := self._record(entry.id)) is None:
            return failure._replace(cause_id=unknown_cause(failure.job.id, entry.state).id)
        return failure._replace(
            cause_id=cause_of(without_hidden_runs(state, self._history, caller, run)).id
        )

    def _put(self, job_id: str, new: _OfJob) -> None:
        if new == self._by_job.get(job_id, _NOTHING):
            return
        self._remove(job_id)
        if not new.failures:
            return
        self._by_job[job_id] = new
        self.stamps[job_id] = object()
        for it in new.failures:
            is_acknowledged = it.entry.acknowledgment is not None
            self._by_cause.setdefault((it.cause_id, is_acknowledged), set()).add(job_id)
            (self._expiring if can_expire(it.entry) else self._lasting[it.run.state]).add(job_id)
            if not it.entry.is_overflow and (it.run.id, it.run.state) not in new.recorded:
                self._without_record.setdefault(job_id, []).append(it.run.id)
        if any(it.may_name_upstream for it in new.recorded.values()):
            self._naming_upstream.add(job_id)

    def _remove(self, job_id: str) -> None:
        failures = self._by_job.pop(job_id, _NOTHING).failures
        for key in {(it.cause_id, it.entry.acknowledgment is not None) for it in failures}:
            self._by_cause[key].remove(job_id)
            if not self._by_cause[key]:
                del self._by_cause[key]
        for jobs in (*self._lasting.values(), self._expiring, self._naming_upstream):
            jobs.discard(job_id)
        self.stamps.pop(job_id, None)
        self._without_record.pop(job_id, None)


def may_name_upstream(run: Run) -> bool:
    """Whether its error can be about another job, which a limited caller may not see."""
    return run.reason is Reason.START_FAILED and bool(run.upstream)


def _with_stop_causes(found: Sequence[CurrentFailure]) -> list[CurrentFailure]:
    """List the runs that a stopped rollout has skipped with the newest failure of that rollout."""
    causes = {
        it.entry.group: it
        for it in sorted(found, key=lambda it: it.at)
        if it.entry.group and status(it.run).broke != "no"
    }
    return [
        it._replace(cause_id=first.cause_id, error_from=first.error_from, at=first.at)
        if not it.was_not_stopped and (first := causes.get(it.entry.group))
        else it
        for it in found
    ]
