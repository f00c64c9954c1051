"""Detects runs that deviate from their job's history, while running and after a success.

The leader checks its run history and commits the findings, which are stored in the run records.

Of several unusual runs in a row, only the first is reported. Runs that a host reports late are not
checked. PagerDuty, Opsgenie and Alertmanager get no `unusual` event.
"""

import logging
from collections.abc import Iterator
from datetime import datetime, timedelta
from typing import Final

import msgspec

from croncord.clock import Clock
from croncord.clock.pacing import paced
from croncord.domain.runs.lifecycle import RunState, Trigger
from croncord.domain.runs.record import Run
from croncord.errors import CronCordError
from croncord.features.notifications.alerts.baseline import (
    ENOUGH,
    HISTORY,
    SECONDS,
    alike,
    find,
    seconds_of,
)
from croncord.protocol.ports import RunFilter, RunHistory
from croncord.state.command import Command
from croncord.state.delegations.alerts import LATE_REPORTS
from croncord.state.leader_task import LeaderTask
from croncord.state.notifications.node_alerts import is_down
from croncord.state.notifications.timed_alerts import RaiseAlarms, UnusualRun
from croncord.state.port import Replica, ReplicaStatus
from croncord.state.state import Outcome

log = logging.getLogger(__name__)

_KEPT_FOR: Final = timedelta(minutes=1)
"""How long finished runs are remembered, so that a new leader can check them again."""
_PAGE: Final = 100
_PERIODS: Final = (timedelta(days=1), timedelta(days=7))
"""A deviation that recurs daily or weekly at the same time is not unusual."""
_AROUND: Final = timedelta(hours=1)
_LONGER: Final = 1.1


class UnusualRuns(LeaderTask):
    interval_seconds = 10.0

    def __init__(
        self, *, name: str, replica: Replica, clock: Clock, run_history: RunHistory
    ) -> None:
        super().__init__(replica, clock)
        self._by = f"node:{name}"
        self._run_history = run_history
        self._ended: list[Run] = []
        self._seen: dict[str, float] = {}
        """Elapsed time of each active run when it was last checked."""
        replica.subscribe(self._on_applied)

    async def run(self) -> None:
        await self._clock.sleep(self.interval_seconds)
        await super().run()

    def log_failure(self, error: CronCordError) -> None:
        log.warning("could not record unusual runs: %s", error)

    def stand_by(self) -> None:
        self._forget_old(self._clock.now())

    async def step(self, status: ReplicaStatus) -> None:
        now = self._clock.now()
        self._forget_old(now)
        ended, self._ended = self._ended, []
        found = [
            UnusualRun(run_id=run.id, text=text)
            async for run in paced((*ended, *self._long_runs(now)))
            if (text := self._unusual(run, now))
        ]
        if not found:
            return
        command = RaiseAlarms(at=now, by=self._by, term=status.term, unusual=tuple(found))
        try:
            await self._replica.propose(command)
        except CronCordError:
            self._ended += ended
            raise

    def _forget_old(self, now: datetime) -> None:
        self._ended = [run for run in self._ended if now - _ended_at(run) < _KEPT_FOR]

    def _on_applied(self, _index: int, command: Command, outcome: Outcome) -> None:
        if not isinstance(command, RaiseAlarms):
            self._ended += [row for row in outcome.rows if row.did_work and not row.late_report]

    def _long_runs(self, now: datetime) -> list[Run]:
        """Return the active runs whose elapsed time has grown enough to check them again."""
        state = self._replica.state
        runs = self._replica.state.open_runs
        self._seen = {run_id: seconds for run_id, seconds in self._seen.items() if run_id in runs}
        found = []
        for run in runs.values():
            is_behind = run.job_id in LATE_REPORTS.of(state) or is_down(state, run.delegated_to)
            if run.delegated_to and is_behind:
                continue  # it may have ended long ago
            seconds = seconds_of(run, now) or 0.0
            if seconds > SECONDS and seconds >= _LONGER * self._seen.get(run.id, 0.0):
                self._seen[run.id] = seconds
                found.append(run)
        return found

    def _unusual(self, run: Run, now: datetime) -> str:
        """Describe how a run deviates from the previous run and recent history, or return ""."""
        state = self._replica.state
        job = state.jobs.get(run.job_id)
        if job is None or job.spec.notify.ignore_unusual or run.trigger is Trigger.BACKFILL:
            return ""
        if run.item and run.shard_count * ENOUGH > _PAGE:  # one page has too few runs of its item
            return ""
        before = [row for row in alike(state.recent.get(job.id, ()), run) if row.id < run.id]
        if run.unusual or (before and find(run, before[-1:], now) is None):
            return ""
        where = RunFilter(job_id=job.id, state=RunState.SUCCEEDED, node=run.target)
        history = alike(self._run_history.page(where, limit=_PAGE, before=run.id), run)[:HISTORY]
        found = find(run, history, now) if len(history) >= ENOUGH else None
        if found is None:
            return ""
        then = [history[0], *self._periodic_runs(run, where)]
        kinds = {known.kind for row in then if (known := find(row, history, now))}
        return "" if found.kind in kinds else found.words

    def _periodic_runs(self, run: Run, where: RunFilter) -> Iterator[Run]:
        """Yield the job's runs from around the same time a day and a week earlier."""
        for period in _PERIODS:
            at = run.nominal_time - period
            around = msgspec.structs.replace(where, since=at - _AROUND, until=at + _AROUND)
            yield from alike(self._run_history.page(around, limit=_PAGE), run)


def _ended_at(run: Run) -> datetime:
    return run.finished_at or run.decided_at
