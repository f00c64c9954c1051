"""Removes future-dated run records after the clock was set back.

A clock that runs ahead records runs as missed or skipped long before they are due. After it is
corrected, those scheduled times occur again, so the records are wrong. Records of runs that
actually started are kept.
"""

import asyncio
import logging
from datetime import datetime, timedelta
from typing import Final

from croncord.clock import Clock
from croncord.clock.pacing import checkpoint
from croncord.domain.model import Job, SetBack
from croncord.domain.runs.lifecycle import RunState, Trigger
from croncord.domain.runs.record import Run, tick_run_id
from croncord.errors import StoreError
from croncord.logs.history.run_history import RunHistoryStore
from croncord.protocol.ports import RunFilter
from croncord.state.port import Replica

log = logging.getLogger(__name__)

LOOK_SECONDS: Final = 10.0
SETTLES: Final = timedelta(hours=1)
"""For this long, deleted records can be copied back from nodes that still have them."""
_AT_ONCE: Final = 500
_MOMENT: Final = timedelta(milliseconds=1)
_NEVER_RAN: Final = frozenset({RunState.SKIPPED, RunState.MISSED})
_TICKS: Final = frozenset({Trigger.SCHEDULE, Trigger.CATCH_UP, Trigger.EVERY_NODE})


class RetractedRecords:
    """Removes retracted run records. Each node cleans its own run history."""

    def __init__(self, run_history: RunHistoryStore, clock: Clock, replica: Replica) -> None:
        self._run_history = run_history
        self._clock = clock
        self._replica = replica
        self._done: dict[str, datetime] = {}
        """The last clock correction processed for each job."""

    async def run(self) -> None:
        """Poll until cancelled."""
        while True:
            try:
                await self.apply()
            except StoreError as error:
                log.warning(
                    "could not yet remove future-dated run records after the clock was set back: %s",
                    error,
                )
            await self._clock.sleep(LOOK_SECONDS)

    async def apply(self) -> None:
        """Delete the records that a clock correction has invalidated."""
        now = self._clock.now()
        for job in [*self._replica.state.jobs.values()]:
            if job.set_back is None:
                continue
            at = job.set_back.at
            if self._done.get(job.id) != at or now - at < SETTLES:
                await self._delete_retracted(job, job.set_back)
                self._done[job.id] = at
                await checkpoint()

    async def _delete_retracted(self, job: Job, back: SetBack) -> None:
        where = RunFilter(job_id=job.id, since=back.at + _MOMENT, until=back.until + _MOMENT)
        before = ""
        while rows := self._run_history.page(where, limit=_AT_ONCE, before=before):
            before = rows[-1].id
            if retracted := [row for row in rows if _is_taken_back(job, row)]:
                await self._run_history.totals.retract(retracted)
                await self._run_history.delete([row.id for row in retracted])
            await asyncio.sleep(0)


def _is_taken_back(job: Job, row: Run) -> bool:
    """Check whether a record's scheduled time will occur again under a new run ID."""
    is_tick = (
        row.trigger in _TICKS and not row.by
    )  # with `by`, it was created for a node that joined
    return (
        is_tick
        and row.state in _NEVER_RAN
        and row.id != tick_run_id(job, row.nominal_time, row.target)
    )
