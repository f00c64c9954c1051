"""Copies missing audit log entries from other members.

Entries are derived deterministically from commands, so the union over all nodes is the complete
audit log.
"""

from collections.abc import Callable, Mapping
from datetime import timedelta
from typing import Final

from croncord.clock import Clock
from croncord.domain.audit.entry import KEPT_DAYS
from croncord.domain.audit.hash_chain import ChainHead
from croncord.domain.audit.verification import defect
from croncord.logs.history.audit_log import AuditLog
from croncord.logs.history.peer_sync import PeerSync
from croncord.protocol.peers import Peers

PAUSE_SECONDS: Final = 3600.0


class AuditSync(PeerSync):
    """Compares this node's audit log with the other members' at startup and every hour."""

    def __init__(
        self,
        trail: AuditLog,
        peers: Peers,
        *,
        clock: Clock,
        addresses: Callable[[], Mapping[str, str]],
        head: Callable[[], ChainHead | None] = lambda: None,
    ) -> None:
        super().__init__(
            trail,
            clock=clock,
            addresses=addresses,
            oldest=lambda: clock.now() - timedelta(days=KEPT_DAYS - 1),
            pause_seconds=PAUSE_SECONDS,
        )
        self._trail = trail
        self._peers = peers
        self._head = head

    async def _days_at(self, address: str) -> dict[str, tuple[int, int]]:
        return await self._peers.audit_days(address)

    async def _fill_day(self, address: str, day: str) -> int:
        taken = 0
        after = ""
        while True:
            entries, after = await self._peers.audit_entries(address, day, after)
            head = self._head()
            # An entry that was altered on one member must not spread to the others.
            entries = [it for it in entries if not defect(it, head.started_at if head else None)]
            self._trail.put(entries)
            await self._trail.flush()
            taken += len(entries)
            if not after:
                return taken
