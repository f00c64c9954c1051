"""Leader-side recovery of the log of an attempt whose node was lost.

This is Apache BookKeeper's ledger recovery protocol. Every reachable member of the replica set is
*fenced*: it durably rejects further data from the writer and reports its copy's length and digest.
Every copy is a prefix of the writer's log, so the longest one wins. Once `recovery_quorum` members
have responded, no confirmed data is missing. `CloseLogs` then commits the size and digest as a
compare-and-swap: of two concurrent leaders the first wins, and all copies converge on the committed
result.

Without that quorum, the longest available copy is committed after a minute and marked `partial`,
because a partial log is more useful than one that stays open.
"""

import asyncio
import logging
from collections.abc import Callable, Iterable
from typing import Final

import msgspec

from croncord.clock import Clock
from croncord.domain.runs.log_replicas import recovery_quorum
from croncord.domain.runs.record import LogInfo
from croncord.errors import Conflict, CronCordError, NotFound
from croncord.logs.output.local import LocalLogs
from croncord.protocol.peers import Peers
from croncord.protocol.ports import LogKey, LogStatus
from croncord.state.leader_task import LeaderTask
from croncord.state.port import Replica, ReplicaStatus
from croncord.state.runs.logs import CloseLogs, LogClosure

PATIENCE_SECONDS: Final = 60.0
"""How long the leader waits for a quorum of copies."""
AT_ONCE: Final = 100
"""Maximum number of logs recovered per round."""

_log = logging.getLogger(__name__)


class LostLogCloser(LeaderTask):
    """Closes the logs of lost attempts."""

    interval_seconds = 1.0

    def __init__(
        self,
        *,
        name: str,
        replica: Replica,
        local: LocalLogs,
        clock: Clock,
        peers: Peers | None = None,
        address_of: Callable[[str], str | None] = lambda _: None,
        patience_seconds: float = PATIENCE_SECONDS,
    ) -> None:
        super().__init__(replica, clock)
        self._name = name
        self._local = local
        self._peers = peers
        self._address_of = address_of
        self._patience_seconds = patience_seconds
        self._since: dict[LogKey, float] = {}
        """Monotonic time at which each log was first found unclosed."""

    def log_failure(self, error: CronCordError) -> None:
        _log.info("could not close the logs of lost runs yet: %s", error)

    def is_idle(self) -> bool:
        return not self._since and not any(self._replica.state.unclosed_outputs())

    def stand_by(self) -> None:
        self._since.clear()

    async def step(self, _status: ReplicaStatus) -> None:
        """Commit every log that can be recovered now. Raises NoLeader or OutcomeUnknown."""
        found = [
            (LogKey(run.id, number), replicas)
            for run, number, replicas in self._replica.state.unclosed_outputs()
        ]
        now = self._clock.monotonic()
        self._since = {key: self._since.get(key, now) for key, _ in found}
        # Oldest last: those are waiting for a node and must not delay the others.
        found.sort(key=lambda item: -self._since[item[0]])
        closures = await asyncio.gather(*(self._recover(*item) for item in found[:AT_ONCE]))
        state = tuple(closure for closure in closures if closure is not None)
        if state:
            by = f"node:{self._name}"
            await self._replica.propose(CloseLogs(at=self._clock.now(), by=by, closures=state))

    async def _recover(self, key: LogKey, replicas: tuple[str, ...]) -> LogClosure | None:
        answers = await asyncio.gather(*(self._fence(name, key) for name in replicas))
        held = [status for status in answers if status is not None]
        is_quorum = len(held) >= recovery_quorum(len(replicas))
        waited = self._clock.monotonic() - self._since[key]
        if not held or not (is_quorum or waited >= self._patience_seconds):
            return None
        info = _longest(held)
        if not info.complete:
            info = msgspec.structs.replace(info, recovered="quorum" if is_quorum else "partial")
        _log.info(
            "run %s was lost, so its log was closed (attempt %d, %d bytes); %d of the %d nodes that store a copy of the log responded",
            key.run_id,
            key.attempt,
            info.bytes,
            len(held),
            len(replicas),
        )
        return LogClosure(run_id=key.run_id, attempt=key.attempt, log=info)

    async def _fence(self, name: str, key: LogKey) -> LogStatus | None:
        try:
            if name == self._name:
                return await self._local.fence(key)
            address = self._address_of(name)
            if self._peers is None or address is None:
                return None
            return await self._peers.log_fence(address, key)
        except Conflict:
            return None  # the writer is back and will report the result itself
        except (CronCordError, NotFound) as error:
            _log.debug(
                "could not make node %s stop accepting writes to the log of run %s: %s",
                name,
                key.run_id,
                error,
            )
            return None


def _longest(held: Iterable[LogStatus]) -> LogInfo:
    return max(held, key=lambda status: (status.info.bytes, status.info.complete)).info
