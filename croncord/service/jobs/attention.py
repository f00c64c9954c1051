"""Failing jobs: those with a failed or missed run and no success since."""

from collections.abc import AsyncIterator, Container, Iterable
from datetime import datetime, timedelta
from heapq import heappush, heappushpop
from typing import Final

from sortedcontainers import SortedList

from croncord.clock.pacing import paced
from croncord.domain.jobs.result import RunEntry
from croncord.domain.model import Job
from croncord.domain.runs.lifecycle import RunState
from croncord.operations.cluster import TroubledJob
from croncord.service.auth.rbac import Caller
from croncord.service.auth.visibility import sees
from croncord.service.state_client import StateClient
from croncord.state.command import Command
from croncord.state.failing_jobs import (
    Failure,
    blocked_steps,
    dropped_runs,
    failing_runs,
    failure_of,
)
from croncord.state.state import Outcome
from croncord.text.timestamps import iso_utc

FAILURE_WINDOW: Final = timedelta(hours=24)
"""How long a failure is reported."""
_SHOWN: Final = 100

_Rank = tuple[tuple[datetime, datetime, bool, int], str]
"""The `order` of a run, and the id of its job."""


class FailingJobs:
    """Tracks the jobs that may be failing, so that a health check does not read all jobs."""

    def __init__(self, state_client: StateClient) -> None:
        self._state_client = state_client
        self._candidates: dict[str, _Rank] = {}
        """By job id, the rank of the job's newest run. None of its failures ranks higher."""
        self._ranked: SortedList[_Rank] = SortedList()
        state_client.replica.subscribe(self._applied)
        state_client.replica.on_restored(self._restored)
        self._restored()

    def of(self, caller: Caller | None) -> list[TroubledJob]:
        """Return the newest 100 that the caller may see. None stands for the node, which sees all."""
        state, since = self._state_client.state, self._state_client.now() - FAILURE_WINDOW
        newest: list[tuple[_Rank, Failure]] = []
        deleted = []
        for rank in reversed(self._ranked):
            if len(newest) == _SHOWN and rank < newest[0][0]:
                break
            job_id = rank[1]
            if job_id not in state.jobs:
                deleted.append(job_id)
            elif failure := self._failure(caller, job_id, since):
                push = heappush if len(newest) < _SHOWN else heappushpop
                push(newest, ((failure.run.order, job_id), failure))
        self._update(deleted)
        return [
            TroubledJob(
                job=state.jobs[job_id].name,
                job_id=job_id,
                run=failure.run.id,
                state=failure.run.state,
                summary=failure.text,
                nominal_time=iso_utc(failure.run.nominal_time),
            )
            for (_, job_id), failure in sorted(newest, reverse=True)
        ]

    async def runs(self, job_ids: Container[str] | None) -> AsyncIterator[tuple[Job, RunEntry]]:
        """Yield the runs that make these jobs fail. None stands for all jobs."""
        since = self._state_client.now() - FAILURE_WINDOW
        candidates = [it for it in self._candidates if job_ids is None or it in job_ids]
        async for job_id in paced(candidates):
            state = self._state_client.state
            if (job := state.jobs.get(job_id)) is None:
                continue
            result = state.result_of(job_id)
            runs = failing_runs(state, job, result, since)
            if job_id in state.acknowledgments:  # it must not hide the runs dropped after it
                runs += [it for it in dropped_runs(state, job, result) if it not in runs]
            async for run in paced(runs):
                yield job, run

    def _failure(self, caller: Caller | None, job_id: str, since: datetime) -> Failure | None:
        state = self._state_client.state
        job = state.jobs.get(job_id)
        if job is None or (caller is not None and not sees(caller, job)):
            return None
        return failure_of(state, job, state.result_of(job_id), since)

    def _restored(self) -> None:
        self._candidates, self._ranked = {}, SortedList()
        self._update(self._state_client.state.recent)

    def _applied(self, _index: int, _command: Command, outcome: Outcome) -> None:
        self._update(dict.fromkeys(row.job_id for row in outcome.rows))

    def _update(self, job_ids: Iterable[str]) -> None:
        for job_id in job_ids:
            if (old := self._candidates.pop(job_id, None)) is not None:
                self._ranked.remove(old)
            if runs := self._runs_if_candidate(job_id):
                rank = self._candidates[job_id] = max(run.order for run in runs), job_id
                self._ranked.add(rank)

    def _runs_if_candidate(self, job_id: str) -> list[RunEntry]:
        state = self._state_client.state
        if (result := state.results.get(job_id)) is not None:
            may_fail = result.has_problems or blocked_steps(state, result)
            return list(result.entries.values()) if may_fail else []
        rows = state.recent.get(job_id, ())
        is_candidate = any(row.state is not RunState.SUCCEEDED for row in rows)
        return [RunEntry.of(row) for row in rows] if is_candidate else []
