"""Check for data that exists only on this node, before its stores are deleted."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from typing import Final

from croncord.domain.runs.record import Run
from croncord.errors import Conflict, CronCordError
from croncord.logs.history.audit_log import AuditLog
from croncord.logs.history.run_history import RunHistoryStore
from croncord.node.peers.client import HttpPeers
from croncord.protocol.ports import LogKey, LogStatus, RunFilter, RunLogs
from croncord.state.port import Replica

ROWS_AT_ONCE: Final = 200
KEYS_AT_ONCE: Final = 500

_Days = Mapping[str, tuple[int, int]]
"""Record count and checksum for each day."""


class SoleCopyCheck:
    """Compares this node's stores with those of the other members."""

    def __init__(
        self,
        replica: Replica,
        logs: RunLogs,
        run_history: RunHistoryStore,
        audit: AuditLog,
        peers: HttpPeers,
        *,
        other_addresses: Callable[[], Mapping[str, str]],
    ) -> None:
        self._replica = replica
        self._logs = logs
        self._run_history = run_history
        self._audit = audit
        self._peers = peers
        self._other_addresses = other_addresses

    async def check(self) -> None:
        """Raise Conflict if deleting this node's stores would lose data."""
        await self._compare_with(list(self._other_addresses().values()))

    async def describe(self, members: Sequence[str]) -> str:
        """Describe the data that none of these members has; empty if there is none."""
        others = self._other_addresses()
        try:
            await self._compare_with([others[name] for name in members if name in others])
        except Conflict as error:
            return error.message
        return ""

    async def _compare_with(self, addresses: Sequence[str]) -> None:
        for days, ask, what in (
            (await self._run_history.days(), self._peers.run_history_days, "run records"),
            (await self._audit.days(), self._peers.audit_days, "audit log entries"),
        ):
            if lacking := await self._lacking(days, ask, addresses):
                raise Conflict(
                    f"no other node has a complete copy of the {what} for the day {min(lacking)}",
                    hint="Wait for the other nodes to copy this data, which they do automatically.",
                )
        if keys := await self._outputs(addresses):
            raise Conflict(
                f"{len(keys)} run logs exist only on this node, for example the log of run {keys[0].run_id}",
                hint="Wait for the other nodes to copy these logs, which they do automatically.",
            )

    async def _lacking(
        self, own: _Days, ask: Callable[[str], Awaitable[_Days]], addresses: Sequence[str]
    ) -> set[str]:
        """Return the days for which no other node has as many records."""
        lacking = set(own)
        for address in addresses:
            try:
                theirs = await ask(address)
            except CronCordError:  # an unreachable node's copies do not count
                continue
            lacking = {day for day in lacking if theirs.get(day, (0, 0))[0] < own[day][0]}
        return lacking

    async def _outputs(self, addresses: Sequence[str]) -> list[LogKey]:
        found = []
        for runs in self._all_runs():
            keys = [key for run in runs for key in _outputs_of(run)]
            found += await self._only_here(keys, addresses)
            await asyncio.sleep(0)
        return found

    async def logs_among(self, keys: Sequence[LogKey]) -> list[LogKey]:
        """Return those of the logs that this node has and no reachable member has whole."""
        return await self._only_here(keys, list(self._other_addresses().values()))

    async def _only_here(self, keys: Sequence[LogKey], addresses: Sequence[str]) -> list[LogKey]:
        found = []
        for first in range(0, len(keys), KEYS_AT_ONCE):
            found += await self._outputs_among(keys[first : first + KEYS_AT_ONCE], addresses)
        return found

    def _all_runs(self) -> Iterator[Sequence[Run]]:
        yield tuple(self._replica.state.open_runs.values())
        before = ""
        while rows := self._run_history.page(RunFilter(), limit=ROWS_AT_ONCE, before=before):
            yield rows
            before = rows[-1].id

    async def _outputs_among(
        self, keys: Sequence[LogKey], addresses: Sequence[str]
    ) -> list[LogKey]:
        statuses = zip(keys, self._logs.statuses(keys), strict=True)
        own = {key: status for key, status in statuses if status is not None}
        for address in addresses:
            asked = list(own)
            try:
                held = await self._peers.logs_held(address, asked) if asked else []
            except CronCordError:  # an unreachable node's copies do not count
                continue
            for key, theirs in zip(asked, held, strict=True):
                if theirs is not None and _is_as_good(theirs, own[key]):
                    del own[key]
        return list(own)


def _outputs_of(run: Run) -> Iterator[LogKey]:
    for number in range(run.attempt + 1):  # attempt 0 holds the input files
        key = LogKey(run.id, number)
        yield from (key, key.files)


def _is_as_good(theirs: LogStatus, own: LogStatus) -> bool:
    return not own.complete or (theirs.complete and theirs.info.bytes >= own.info.bytes)
