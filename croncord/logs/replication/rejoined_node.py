"""Log reconciliation for a lost node that returns after its run's log was recovered.

As in BookKeeper, the committed log is authoritative, and no copy, not even the writer's, extends it
unilaterally. While the run still counts as lost, its node may *propose* its additional data if the
committed log is a prefix of its own copy. The longer log and its digest are then committed like any
other change to the run record, and the other nodes copy it. Otherwise, and always if another
attempt took over, the node's copy is reset to the committed log. For a worker, the member that
received its log proposes it.
"""

import asyncio
import logging
from typing import Final

import msgspec

from croncord.clock import Clock
from croncord.clock.changes import next_change
from croncord.domain.runs.record import LogInfo, Run
from croncord.errors import CronCordError
from croncord.logs.output.local import LocalLogs
from croncord.logs.output.reading import output_prefix_sha256
from croncord.logs.replication.required_copies import Follower
from croncord.protocol.ports import LogKey
from croncord.state.port import Replica
from croncord.state.runs.logs import CloseLogs, LogClosure

LOOK_SECONDS: Final = 2.0
TAKE_UP_SECONDS: Final = 20.0
"""Time after startup in which this node adopts its runs, and ingests and closes their logs."""

_log = logging.getLogger(__name__)


class RejoinReconciler:
    """Reconciles the logs that this node wrote with the versions that recovery committed."""

    def __init__(
        self,
        *,
        name: str,
        replica: Replica,
        local: LocalLogs,
        follower: Follower,
        clock: Clock,
        take_up_seconds: float = TAKE_UP_SECONDS,
    ) -> None:
        self._name = name
        self._replica = replica
        self._local = local
        self._follower = follower
        self._clock = clock
        self._taken_up_at = clock.monotonic() + take_up_seconds

    async def run(self) -> None:
        """Poll until cancelled."""
        while True:
            if not self._replica.state.lost:
                await next_change(self._replica)
            await self._clock.sleep(LOOK_SECONDS)
            try:
                await self.settle()
            except CronCordError as error:
                # The next round retries.
                _log.info(
                    "could not sync the logs of lost runs between this node and the cluster, will retry: %s",
                    error,
                )

    async def settle(self) -> None:
        """Propose data that only this node has, and fetch what it lacks. Raises CronCordError."""
        for run in list(self._replica.state.lost.values()):
            key = LogKey(run.id, run.attempt)
            if run.node == self._name and run.log.recovered:
                await self._settle(key, run, run.log)
            elif run.log.recovered:
                await self._settle_upload(key, run.log)
            await asyncio.sleep(0)

    async def _settle_upload(self, key: LogKey, state: LogInfo) -> None:
        """Propose a worker's whole log. After a reboot its result is `lost`, which commits none."""
        status = self._local.status(key)
        if status and status.info.complete and await self._goes_beyond(key, status.info, state):
            await self._propose(key, state, status.info)

    async def _settle(self, key: LogKey, run: Run, state: LogInfo) -> None:
        status = self._local.status(key)
        if status is not None and status.complete and status.info.sha256 == state.sha256:
            if not status.info.complete:
                return
        elif self._local.is_written(key) or key in self._follower.wanted:
            return  # still being written, or being synced to the committed log
        if status is not None and not status.complete:
            if self._clock.monotonic() < self._taken_up_at:
                return
            await self._local.begin(key, is_own=True)
            await self._local.close_log(key)
            status = self._local.status(key)
        if status is not None and await self._goes_beyond(key, status.info, state):
            await self._propose(key, state, status.info)
        elif not self._local.gaps.of_run(run.id):  # the survey follows up on gaps
            others = tuple(name for name in run.replicas if name != self._name)
            self._follower.want(key, others, state)

    async def _goes_beyond(self, key: LogKey, own: LogInfo, state: LogInfo) -> bool:
        is_more = (own.bytes, own.complete) > (state.bytes, state.complete)
        return is_more and await output_prefix_sha256(self._local, key, state.bytes) == state.sha256

    async def _propose(self, key: LogKey, state: LogInfo, own: LogInfo) -> None:
        _log.info(
            "this node has %d more bytes of logs for run %s than the cluster; asking the cluster to use this node's copy",
            own.bytes - state.bytes,
            key.run_id,
        )
        if not own.complete:
            own = msgspec.structs.replace(own, recovered=state.recovered)
        closure = LogClosure(
            run_id=key.run_id, attempt=key.attempt, expect_sha256=state.sha256, log=own
        )
        by = f"node:{self._name}"
        await self._replica.propose(CloseLogs(at=self._clock.now(), by=by, closures=(closure,)))
