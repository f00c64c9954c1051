"""Stores the derived results of backfills, so that they outlast the run records."""

import logging

from croncord.clock import to_milliseconds
from croncord.clock.pacing import paced
from croncord.config.settings import Settings
from croncord.errors import CronCordError
from croncord.features.backfills.results import BackfillResults
from croncord.service import Services
from croncord.service.supervisor import Tasks
from croncord.state.failures.backfill_results import BACKFILLS, BackfillResult, PutBackfillResult
from croncord.state.failures.reading import backfill_of
from croncord.state.leader_task import LeaderTask
from croncord.state.port import ReplicaStatus

_log = logging.getLogger(__name__)


class BackfillRecorder(LeaderTask):
    interval_seconds = 60.0

    def __init__(self, services: Services) -> None:
        super().__init__(services.replica, services.clock)
        self._history = services.run_history
        self._results = BackfillResults(services)
        self._succeeded: dict[str, BackfillResult] = {}
        """The successes that the records have confirmed, which need no further reading."""

    async def step(self, status: ReplicaStatus) -> None:
        state = self._replica.state
        if self._history.sync_revision() is None:
            return
        results = BACKFILLS.of(state)
        self._succeeded = {key: it for key, it in self._succeeded.items() if results.get(key) == it}
        unsettled = {key: it for key, it in results.items() if key not in self._succeeded}
        active = {backfill_of(run) for run in state.open_runs.values()} if unsettled else set()
        async for key in paced(sorted(unsettled.keys() - active)):
            stored = unsettled[key]
            result = await self._results.of(key, stored)
            if result.state == "succeeded":
                self._succeeded[key] = result
            if result != stored:
                at = to_milliseconds(self._clock.now())
                by = f"node:{status.name}"
                await self._replica.propose(
                    PutBackfillResult(
                        at=at, by=by, term=status.term, key=key, result=result, replaces=stored
                    )
                )

    def log_failure(self, error: CronCordError) -> None:
        _log.warning("could not store the result of a backfill: %s", error)


def tasks(services: Services, _settings: Settings) -> Tasks:
    yield "backfill-results", BackfillRecorder(services).run
