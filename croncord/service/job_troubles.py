"""Jobs that failed, or did not run when they should have, and have not succeeded since."""

from collections.abc import Iterable, Iterator
from datetime import timedelta
from heapq import nlargest
from typing import Final

from croncord.domain.job_result import JobResult
from croncord.domain.lifecycle import RunState
from croncord.domain.model import Job
from croncord.domain.preview import iso_utc
from croncord.service.caller import Caller
from croncord.service.lookup import sees_job_id
from croncord.service.state_client import StateClient
from croncord.service.views import Time, View
from croncord.state.commands import AnyCommand
from croncord.state.failing_jobs import Failure, failure_of
from croncord.state.state import Outcome

FOR: Final = timedelta(hours=24)
"""How long a failure needs attention."""
_SHOWN: Final = 100


class TroubledJob(View, frozen=True, kw_only=True):
    """A job that is failing.

    One of its runs in the last 24 hours failed, timed out, was lost or was missed, or its runs are
    being dropped, and no run has succeeded since on that node. `summary` is a text such as "failed
    on 1 of 4 nodes".
    """

    job: str
    job_id: str
    run: str
    state: str
    summary: str
    nominal_time: Time


class JobTroubles:
    """Tracks the jobs that may be failing, so that a health check does not read all jobs."""

    def __init__(self, state_client: StateClient) -> None:
        self._state_client = state_client
        self._candidates: dict[str, JobResult | None] = {}
        """By job id; None until the result is read after a change."""
        state_client.replica.subscribe(self._applied)
        state_client.replica.on_restored(self._restored)
        self._restored()

    def of(self, caller: Caller | None) -> list[TroubledJob]:
        """Return the newest 100 that the caller may see. None stands for the node, which sees all."""
        newest = nlargest(_SHOWN, self._seen(caller), key=lambda it: (it[1].run.order, it[0].id))
        return [
            TroubledJob(
                job=job.name,
                job_id=job.id,
                run=failure.run.id,
                state=failure.run.state,
                summary=failure.text,
                nominal_time=iso_utc(failure.run.nominal_time),
            )
            for job, failure in newest
        ]

    def ids(self, caller: Caller) -> frozenset[str]:
        """Return the ids of all failing jobs that the caller may see."""
        return frozenset(job.id for job, _ in self._seen(caller))

    def _seen(self, caller: Caller | None) -> Iterator[tuple[Job, Failure]]:
        state, since = self._state_client.state, self._state_client.now() - FOR
        for job_id, known in list(self._candidates.items()):
            job = state.jobs.get(job_id)
            result = state.results.get(job_id) or known or state.result_of(job_id)
            self._candidates[job_id] = result
            if job is None or not result.has_problems:
                del self._candidates[job_id]
                continue
            failure = failure_of(state, job, result, since)
            if failure and (caller is None or sees_job_id(state, caller, job_id)):
                yield job, failure

    def _restored(self) -> None:
        self._candidates = {}
        self._look(self._state_client.state.recent)

    def _applied(self, _index: int, _command: AnyCommand, outcome: Outcome) -> None:
        self._look(dict.fromkeys(row.job_id for row in outcome.rows))

    def _look(self, job_ids: Iterable[str]) -> None:
        state = self._state_client.state
        for job_id in job_ids:
            if (result := state.results.get(job_id)) is not None:
                is_candidate = result.has_problems
            else:
                rows = state.recent.get(job_id, ())
                is_candidate = any(row.state is not RunState.SUCCEEDED for row in rows)
            if is_candidate:
                self._candidates[job_id] = None
            else:
                self._candidates.pop(job_id, None)
