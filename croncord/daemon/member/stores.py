"""A member's stores outside the replicated state: run logs, the run history and the audit log."""

from collections.abc import Awaitable, Callable, Coroutine
from typing import Any

from croncord.clock.cluster import ClusterClock
from croncord.config.settings import Settings
from croncord.daemon.audit_writer import AuditWriter
from croncord.daemon.history_writer import HistoryWriter
from croncord.daemon.log_tasks import LogMaintenance
from croncord.daemon.sole_copies import SoleCopyCheck
from croncord.logs.age_clock import AgeClock
from croncord.logs.history.audit_log import AuditLog
from croncord.logs.history.audit_sync import AuditSync
from croncord.logs.history.run_history import RunHistoryStore
from croncord.logs.log_store import LogStore
from croncord.node.host.disk_check import DiskCheck
from croncord.node.peers.client import HttpPeers
from croncord.raft.replica import RaftReplica
from croncord.state.cluster.worker_orders import members_of


class MemberStores:
    """Opens the stores and runs their tasks. Call `open`, `follow` and `maintain` in this order."""

    def __init__(
        self,
        settings: Settings,
        peers: HttpPeers,
        clock: ClusterClock,
        *,
        in_background: Callable[[str, Coroutine[Any, Any, None]], None],
        on_stop: Callable[[Callable[[], Awaitable[None]]], None],
    ) -> None:
        self._settings = settings
        self._peers = peers
        self._clock = clock
        self._in_background = in_background
        self._on_stop = on_stop

    async def open(self) -> None:
        data_dir = self._settings.data_dir
        self.logs = await LogStore.start(
            data_dir / "logs",
            node=self._settings.name,
            peers=self._peers,
            address_of=self._address_of,
            disk_bytes=self._settings.output_bytes,
        )
        self._on_stop(self.logs.stop)
        self.run_history = await RunHistoryStore.start(data_dir / "ledger")
        self._on_stop(self.run_history.stop)
        self.audit = await AuditLog.start(data_dir / "audit")
        self._on_stop(self.audit.stop)
        self.ages = AgeClock(self._clock, data_dir / "age")
        self._in_background("audit-sweep", self.audit.sweep(self.ages))

    def follow(self, replica: RaftReplica) -> None:
        """Write the run records and audit entries of the commands that the replica will apply."""
        self._replica = replica
        self._history = HistoryWriter(self.run_history, replica)
        self._in_background("history", self._history.run())
        replica.on_restored(self.audit.lacks_rows.set)
        prints = self._settings.log_audit_entries
        replica.subscribe(AuditWriter(self.audit, self._settings.name, prints=prints))

    def maintain(self) -> LogMaintenance:
        """Start the tasks that copy from other members, and that delete what has expired."""
        maintenance = LogMaintenance(
            name=self._settings.name,
            replica=self._replica,
            store=self.logs,
            run_history=self.run_history,
            peers=self._peers,
            clock=self._clock,
            ages=self.ages,
            address_of=self._address_of,
            other_addresses=self.other_addresses,
        )
        self._on_stop(maintenance.stop)
        for name, work in maintenance.start():
            self._in_background(name, work)
        audit_filler = AuditSync(
            self.audit,
            self._peers,
            clock=self.ages,
            addresses=self.other_addresses,
            head=lambda: self._replica.state.audit_head,
        )
        self._in_background("audit-fill", audit_filler.run())
        return maintenance

    async def flush(self) -> None:
        """Flush run records and audit entries before a snapshot discards their commands."""
        await self._history.flush()
        await self.audit.flush()

    def disk_check(self) -> DiskCheck:
        local = self.logs.local
        failures = {
            "run logs": lambda: local.failure,
            "run history": lambda: self.run_history.failure,
            "audit log": lambda: self.audit.failure,
        }
        return DiskCheck(
            replica=self._replica,
            clock=self._clock.machine,
            stores=failures,
            no_room=local.budget.recent_shortage,
        )

    def sole_copies(self) -> SoleCopyCheck:
        stores = self.logs, self.run_history, self.audit, self._peers
        return SoleCopyCheck(self._replica, *stores, other_addresses=self.other_addresses)

    def other_addresses(self) -> dict[str, str]:
        """Return the HTTP addresses of the other members, by name."""
        state = self._replica.state
        own = self._settings.name
        return {name: state.nodes[name].http for name in members_of(state) if name != own}

    def _address_of(self, name: str) -> str | None:
        node = self._replica.state.nodes.get(name)
        return node.http or None if node else None
