"""Jobs that failed, or did not run when they should have, and have not succeeded since."""

from collections.abc import Iterable, Iterator
from datetime import timedelta
from itertools import islice
from typing import Final

from croncord.domain.lifecycle import RunState
from croncord.domain.preview import iso_utc
from croncord.domain.run import Run
from croncord.service.caller import Caller
from croncord.service.lookup import sees_job_id
from croncord.service.state_client import StateClient
from croncord.service.views import Time, View
from croncord.state.commands import AnyCommand
from croncord.state.state import Outcome

TROUBLES: Final = (RunState.FAILED, RunState.TIMED_OUT, RunState.LOST, RunState.MISSED)
FOR: Final = timedelta(hours=24)
"""So long ago a run may have been due; who has not looked by then will not."""
_SHOWN: Final = 100


class TroubledJob(View, frozen=True, kw_only=True):
    """A job that is failing.

    One of its runs in the last 24 hours failed, timed out, was lost or was missed, and no run has
    succeeded since.
    """

    job: str
    job_id: str
    run: str
    """That run."""
    state: str
    nominal_time: Time


class JobTroubles:
    """Keeps, by job, the run that went wrong last, as long as none has succeeded since."""

    def __init__(self, state_client: StateClient) -> None:
        self._state_client = state_client
        self._runs: dict[str, Run] = {}
        state_client.replica.subscribe(self._applied)
        state_client.replica.on_restored(self._restored)
        self._restored()

    def of(self, caller: Caller | None) -> list[TroubledJob]:
        """Return those that the caller may know of, the newest first, a hundred at most.

        None stands for the node itself, which may know of all.
        """
        return [
            TroubledJob(
                job=run.job,
                job_id=run.job_id,
                run=run.id,
                state=run.state,
                nominal_time=iso_utc(run.nominal_time),
            )
            for run in islice(self._seen(caller), _SHOWN)
        ]

    def ids(self, caller: Caller) -> frozenset[str]:
        """Return the ids of all of them that the caller may know of."""
        return frozenset(run.job_id for run in self._seen(caller))

    def _seen(self, caller: Caller | None) -> Iterator[Run]:
        state, since = self._state_client.state, self._state_client.now() - FOR
        for run in sorted(self._runs.values(), key=lambda run: run.id, reverse=True):
            if run.nominal_time < since or run.job_id not in state.jobs:
                del self._runs[run.job_id]
            elif caller is None or sees_job_id(state, caller, run.job_id):
                yield run

    def _restored(self) -> None:
        self._runs = {}
        self._look(self._state_client.state.recent)

    def _applied(self, _index: int, _command: AnyCommand, outcome: Outcome) -> None:
        self._look(dict.fromkeys(row.job_id for row in outcome.rows))

    def _look(self, job_ids: Iterable[str]) -> None:
        for job_id in job_ids:
            rows = self._state_client.state.recent.get(job_id, ())
            ends = (row for row in reversed(rows) if row.state in {*TROUBLES, RunState.SUCCEEDED})
            last = next(ends, None)  # a run that was skipped or killed says nothing of the job
            if last is not None and last.state is RunState.SUCCEEDED:
                self._runs.pop(job_id, None)
            elif last is not None:
                self._runs[job_id] = last
