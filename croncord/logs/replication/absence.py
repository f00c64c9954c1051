"""Checks whether any node that should hold a log has it, and if not, determines why."""

import asyncio
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from croncord.domain.runs.record import LogInfo
from croncord.errors import CronCordError
from croncord.logs.output.counters import can_supply
from croncord.logs.replication.copying import PeerAccess
from croncord.protocol.ports import Absence, LogKey

KEYS_AT_ONCE: Final = 500
SKIP_SECONDS: Final = 5.0
"""An unresponsive node is skipped for this long, plus ten times the failed request's duration."""


class Query(NamedTuple):
    """A closed log that this node has no complete copy of."""

    sources: Sequence[str]
    """The other nodes that should hold it."""
    closed: LogInfo
    is_deleted_here: bool | None = None
    """Whether this node deleted its copy or lost it; None if it may never have had one."""


class Locator:
    """Queries each node for many logs per request."""

    def __init__(self, reach: PeerAccess) -> None:
        self._reach = reach
        self._skipped_until: dict[str, float] = {}

    def forget_failures(self) -> None:
        """Ask all nodes again, including those that did not respond recently."""
        self._skipped_until.clear()

    async def absences(self, queries: Mapping[LogKey, Query]) -> dict[LogKey, Absence]:
        """Return the logs that no responding source has complete, each with the reason."""
        absent = dict(queries)
        unanswered: set[LogKey] = set()
        deleted = {key: {query.is_deleted_here} for key, query in queries.items()}
        for name in sorted({name for query in queries.values() for name in query.sources}):
            address = self._reach.address_of(name)
            if address is None:  # removed from the cluster
                continue
            keys = [key for key, query in absent.items() if name in query.sources]
            for first in range(0, len(keys), KEYS_AT_ONCE):
                asked = {key: absent[key] for key in keys[first : first + KEYS_AT_ONCE]}
                lacking = await self._ask_unless_skipped(address, asked)
                for key in asked:
                    if lacking is None:
                        unanswered.add(key)
                    elif key in lacking:
                        deleted[key].add(lacking[key])
                    else:
                        del absent[key]
        return {
            key: Absence.UNREACHABLE if key in unanswered else _reason(deleted[key])
            for key in absent
        }

    async def _ask_unless_skipped(
        self, address: str, queries: Mapping[LogKey, Query]
    ) -> dict[LogKey, bool] | None:
        now = asyncio.get_running_loop().time
        began = now()
        if began < self._skipped_until.get(address, began):
            return None
        try:
            return await self._ask(address, queries)
        except CronCordError:
            self._skipped_until[address] = now() + SKIP_SECONDS + 10 * (now() - began)
            return None

    async def _ask(self, address: str, queries: Mapping[LogKey, Query]) -> dict[LogKey, bool]:
        """Return the logs that a node lacks, and whether it deleted them."""
        statuses = await self._reach.peers.logs_held(address, list(queries))
        lacking = [
            key
            for (key, query), held in zip(queries.items(), statuses, strict=True)
            if held is None or not held.complete or not can_supply(held.info, query.closed)
        ]
        if not lacking:
            return {}
        deleted = await self._reach.peers.logs_deleted(address, lacking)
        return dict(zip(lacking, deleted, strict=True))


def _reason(deleted: set[bool | None]) -> Absence:
    return Absence.DELETED if deleted - {None} == {True} else Absence.LOST
