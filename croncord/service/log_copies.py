"""Which nodes have the logs of a run, and why none has them."""

import asyncio
from collections.abc import Iterable, Sequence

from croncord.domain.runs.log_replicas import possible_holders
from croncord.domain.runs.record import Attempt, LogInfo, Run
from croncord.errors import CronCordError
from croncord.protocol.peers import Peers
from croncord.protocol.ports import Absence, LogKey, LogStatus, RunHistory, RunLogs
from croncord.service.state_client import StateClient
from croncord.state.cluster.worker_orders import members_of

COPIES_SECONDS = 1.0
Holders = list[str]


class LogCopies:
    """Asks the nodes for their copies. Each gets `COPIES_SECONDS` to respond."""

    def __init__(
        self,
        state_client: StateClient,
        run_history: RunHistory,
        logs: RunLogs,
        peers: Peers | None,
        name: str,
    ) -> None:
        self._state_client = state_client
        self._run_history = run_history
        self._logs = logs
        self._peers = peers
        self._name = name

    def holders(self, run_id: str, replicas: Sequence[str]) -> Holders:
        """Return the nodes that should have a log: the assigned replicas and replacements."""
        return possible_holders(run_id, replicas, members_of(self._state_client.state))

    async def statuses(self, key: LogKey, holders: Iterable[str]) -> dict[str, LogStatus]:
        """Return the log status from each holder that responds in time."""
        names = list(holders)
        answers = await asyncio.gather(*(self._held_by(name, key) for name in names))
        return {
            name: status for name, status in zip(names, answers, strict=True) if status is not None
        }

    async def complete_holders(self, run_id: str, ended: Attempt) -> Holders:
        """Return the nodes that have the complete logs of an earlier attempt."""
        holders = self.holders(run_id, ended.replicas)
        held = await self.statuses(LogKey(run_id, ended.number), holders)
        return [name for name, status in held.items() if is_complete(ended.log, status)]

    async def absences(self, run: Run, copies: Sequence[Holders]) -> dict[int, Absence]:
        """Return, by attempt, why a closed log has no copy. `copies` has the holders of each attempt."""
        logs = [(each.number, each.replicas, each.log) for each in run.attempts]
        logs.append((run.attempt, run.replicas, run.log))
        found = {
            number: await self._absence(LogKey(run.id, number), replicas, log)
            for (number, replicas, log), holders in zip(logs, copies, strict=True)
            if log.sha256 and not holders
        }
        # The replicated state holds a job's last run even after retention has deleted its record.
        if found and not run.is_open and self._run_history.get(run.id) is None:
            found |= {number: Absence.DELETED for number in found if found[number] is Absence.LOST}
        return {number: reason for number, reason in found.items() if reason is not None}

    async def _absence(self, key: LogKey, replicas: Sequence[str], log: LogInfo) -> Absence | None:
        try:
            async with asyncio.timeout(COPIES_SECONDS):
                return await self._logs.absence(key, log, self.holders(key.run_id, replicas))
        except TimeoutError:
            return Absence.UNREACHABLE

    async def _held_by(self, name: str, key: LogKey) -> LogStatus | None:
        if name == self._name:
            return self._logs.status(key)
        node = self._state_client.state.nodes.get(name)
        if node is None or self._peers is None or not node.up:
            return None
        try:
            async with asyncio.timeout(COPIES_SECONDS):
                return await self._peers.log_status(node.http, key)
        except (CronCordError, TimeoutError):
            return None  # an unreachable node is not listed as a holder


def is_complete(log: LogInfo, status: LogStatus) -> bool:
    """Whether a copy of a closed log is complete; True if there is no checksum to compare."""
    return not log.sha256 or status.info.sha256 == log.sha256
