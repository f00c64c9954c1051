"""Which jobs need attention: the default order of the web UI's job list, and the states it shows."""

from collections.abc import Iterator, Mapping
from collections.abc import Set as AbstractSet
from datetime import datetime, timedelta
from functools import cached_property
from typing import Final

from croncord.domain.model import Job
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.status import FAILURE_STATES, UNSUCCESSFUL_STATES
from croncord.service.jobs.sorting import Entry, is_kept
from croncord.service.jobs.views import job_state
from croncord.service.paging import Position, bad_cursor
from croncord.state.failures.reading import failing_job_set, unacknowledged_count
from croncord.state.state import ClusterState

JobsByKind = Mapping[str, AbstractSet[str]]
"""The IDs of the jobs with each kind of problem besides failures."""

OVERRIDING_STATES: Final = frozenset({*map(str, UNSUCCESSFUL_STATES), "running", "paused"})
"""A job with a problem keeps these states. Any other would look harmless."""
_REST: Final = 3
"""The rank of the jobs that are in none of the three groups."""
_RUNNING_LONG: Final = timedelta(minutes=1)
"""A shorter run does not move its job, or the list would never stand still."""


def replaced_states(state: ClusterState, by_kind: JobsByKind) -> dict[str, str]:
    """Return, by job ID, the kind of problem that is shown in place of a harmless state."""
    found: dict[str, str] = {}
    for kind, ids in by_kind.items():
        for job_id in ids:
            job = state.jobs.get(job_id)
            if job and job_state(state, job) not in OVERRIDING_STATES:
                found.setdefault(job_id, kind)
    return found


class AttentionOrder:
    """Failing jobs, those with other problems, long-running ones and the rest, each by name."""

    def __init__(self, state: ClusterState, by_kind: JobsByKind, now: datetime) -> None:
        self._state = state
        failing = _failing(state)
        troubled = set[str]().union(*by_kind.values()) - failing
        running = _running_since(state, now - _RUNNING_LONG) - failing - troubled
        self._groups = (failing, troubled, running)

    @cached_property
    def _digits(self) -> dict[str, str]:
        return {job_id: str(rank) for rank, ids in enumerate(self._groups) for job_id in ids}

    def key(self, job: Job) -> str:
        """Return the job's sort key: the digit of its group, and its name."""
        return self._digits.get(job.id, str(_REST)) + job.name

    def follow(self, job_ids: frozenset[str] | None, after: Position | None) -> Iterator[Entry]:
        """Yield the jobs after a position. `job_ids` restricts the result. Raises Invalid."""
        seen = "" if after is None else after.key
        if not isinstance(seen, str):
            raise bad_cursor()
        for rank in range(_REST + 1):
            digit = str(rank)
            if digit >= seen[:1]:
                name = seen[1:] if digit == seen[:1] else None
                for job in self._group_by_name(rank, job_ids, name):
                    yield digit + job.name, job.id, job

    def _group_by_name(
        self, rank: int, job_ids: frozenset[str] | None, after: str | None
    ) -> Iterator[Job]:
        state = self._state
        if rank == _REST:
            wanted = state.jobs if job_ids is None else job_ids
            earlier = set[str]().union(*self._groups)
            jobs = state.jobs_by_name(after)
            return (job for job in jobs if job.id in wanted and job.id not in earlier)
        ids = frozenset(self._groups[rank] if job_ids is None else self._groups[rank] & job_ids)
        if is_kept(state, "name", ids):
            return (job for job in state.jobs_by_name(after) if job.id in ids)
        few = sorted(filter(None, map(state.jobs.get, ids)), key=lambda job: job.name)
        return (job for job in few if after is None or job.name > after)


def _failing(state: ClusterState) -> set[str]:
    """Return the unpaused jobs with a failed last run or an open failure. They may be running."""
    failed = set(state.failures.silent_counts).union(
        *(state.by_last_state[it] for it in FAILURE_STATES)
    )
    for job_id in failing_job_set(state) - failed:
        if (job := state.jobs.get(job_id)) and unacknowledged_count(state, job):
            failed.add(job_id)
    return failed - state.paused_jobs


def _running_since(state: ClusterState, latest: datetime) -> set[str]:
    return {
        job_id
        for job_id in state.jobs_with_runs()
        for run in state.runs_with_node(job_id)
        if run.state is RunState.RUNNING and run.claimed_at and run.claimed_at <= latest
    }
