"""The entries of all nodes with their states, from replies that are kept for a minute."""

import asyncio
from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Final, Literal, NamedTuple

from croncord.clock.pacing import paced
from croncord.domain.jobs.imported_lines import digest_of
from croncord.domain.node_model import Node
from croncord.features.discovery.changes.authors import Authors
from croncord.features.discovery.changes.comparison import alert_text
from croncord.features.discovery.hosts import Hosts, NoReply
from croncord.features.discovery.messages import Inventory, Scan
from croncord.features.discovery.operations import DiscoveredEntry, DiscoveredNode, EntryState
from croncord.features.discovery.ownership import (
    HostEntries,
    ImportedJobs,
    Owned,
    adoptions_by_node,
    pair,
)
from croncord.service import Services
from croncord.state.adoptions.table import Adoption, scheduler_of
from croncord.state.state import ClusterState
from croncord.text.timestamps import iso_or_none

KEPT_SECONDS: Final = 60.0
_FAILURE_KEPT_SECONDS: Final = 10.0
_NO_JOB: Final = (
    "nothing runs this entry, because no job on this node owns it; release it to enable it again"
)
_GONE: Final = "the entry is no longer on the host; its job keeps running"


class Reading(NamedTuple):
    """A node's reply."""

    reply: Inventory | NoReply
    at: datetime
    steps: dict[str, int]
    """Of the node's adoptions when it was asked. The reply may be outdated for later steps."""
    views: dict[str, tuple[object, DiscoveredEntry]]
    """By entry ID, the view that was last made of this reply, with its other inputs."""


class NodeEntries:
    """A node's reply, combined with the current state."""

    def __init__(
        self,
        state: ClusterState,
        node: str,
        reading: Reading,
        adoptions: list[Adoption],
        imported: ImportedJobs,
    ) -> None:
        self.node = node
        self.reading = reading
        reply = reading.reply
        self.inventory = reply if isinstance(reply, Inventory) else Inventory()
        self.host = HostEntries(self.inventory)
        is_drained = node in state.nodes and state.nodes[node].draining
        self._why_idle = "the node is drained, so it starts no runs" if is_drained else ""
        self.owned = pair(state, node, self.host, adoptions, imported)

    @property
    def view(self) -> DiscoveredNode:
        reply = self.reading.reply
        if isinstance(reply, NoReply):
            return DiscoveredNode(
                node=self.node,
                status=reply.status,
                problems=[reply.reason],
                read_only="",
                read_at=None,
            )
        return DiscoveredNode(
            node=self.node,
            status=_status(reply),
            problems=list(reply.gaps),
            read_only=reply.read_only,
            read_at=iso_or_none(self.reading.at),
        )

    @property
    def is_complete(self) -> bool:
        return isinstance(self.reading.reply, Inventory) and not self.inventory.gaps

    def entry_view(self, owned: Owned, now: datetime) -> DiscoveredEntry:
        next_run = _next_run(owned, now)
        inputs = owned, next_run, self._why_idle
        known = self.reading.views.get(owned.entry.id)
        if known is None or known[0] != inputs:
            known = self.reading.views[owned.entry.id] = inputs, self._entry_view(owned, next_run)
        return known[1]

    def _entry_view(self, owned: Owned, next_run: datetime | None) -> DiscoveredEntry:
        entry, adoption, job = owned
        state, reason = self._state(owned)
        is_owned = entry.marker is not None or (adoption is not None and adoption.is_owned)
        is_usable = entry.is_active and not entry.obstacle and not self.inventory.read_only
        # An adopted entry shows its job's failure, which a row for several hosts would hide.
        result = "failed" if is_owned and job and job.failures else entry.last_result
        # `command` is masked, so only its digest distinguishes two lines with different passwords.
        group = digest_of((entry.file, entry.user, entry.schedule, entry.command))
        group += entry.command_digest
        return DiscoveredEntry(
            id=f"{self.node}:{entry.id}",
            node=self.node,
            kind=entry.kind,
            file=entry.file,
            line=entry.line or None,
            user=entry.user,
            schedule=entry.schedule,
            timezone=entry.timezone,
            command=entry.command,
            next_run=iso_or_none(next_run),
            state=state,
            reason=reason,
            job=job.name if job else None,
            package=entry.package or None,
            group=group,
            can_adopt=is_usable and state in ("unmanaged", "conflict"),
            can_release=is_owned and state != "releasing" and not self.inventory.read_only,
            last_start=iso_or_none(entry.last_start),
            last_result=result or ("unknown" if entry.last_start else None),
            last_note=entry.last_note,
            idle=entry.idle,
        )

    def _state(self, owned: Owned) -> tuple[EntryState, str]:
        entry, adoption, job = owned
        if adoption is not None and (known := self._state_of_adoption(adoption, owned)):
            return known
        if entry.marker is not None and not entry.is_active:
            return "conflict", _NO_JOB
        is_draining = adoption is not None and adoption.phase == "draining"
        if entry.is_active and job is not None and not job.spec.paused and not is_draining:
            both = f"both {scheduler_of(entry.kind)} and the job {job.name}, which was imported from it,"
            return "conflict", f"{both} run this entry; adopt it, or pause the job"
        obstacle = entry.obstacle or self.inventory.read_only
        problem = adoption.problem if adoption else ""
        return ("unsupported", obstacle) if obstacle else ("unmanaged", problem)

    def _state_of_adoption(self, adoption: Adoption, owned: Owned) -> tuple[EntryState, str] | None:
        if adoption.is_moving:
            is_adopting = adoption.phase == "adopting" and not adoption.is_canceled
            return "adopting" if is_adopting else "releasing", adoption.problem
        if conflict := self._conflict(adoption, owned):
            if self.host.was_released_locally(adoption):
                return "releasing", "it was restored on the host; the job is paused within a minute"
            return "conflict", conflict
        if adoption.phase != "adopted" or (owned.job is None and owned.entry.id in self.host.by_id):
            return None
        is_gone = self.is_complete and owned.entry.marker is None and self._is_current(adoption)
        if owned.job is None:
            return "adopted", "its job was deleted"
        return "adopted", adoption.problem or (_GONE if is_gone else self._why_idle)

    def _is_current(self, adoption: Adoption) -> bool:
        return self.reading.steps.get(adoption.key) == adoption.step

    def _conflict(self, adoption: Adoption, owned: Owned) -> str:
        found = self.host.conflict(adoption, owned.job) if self._is_current(adoption) else ""
        job = owned.job
        has_reply = isinstance(self.reading.reply, Inventory)
        is_watched = adoption.phase == "adopted" and has_reply and self._is_current(adoption)
        if job and is_watched and (compared := self.host.changes.compare(adoption, job)):
            return found or alert_text(adoption, job, compared)
        is_known = self.is_complete and self._is_current(adoption)
        return found or (adoption.alert if adoption.has_conflict and not is_known else "")


def _status(inventory: Inventory) -> Literal["off", "partial", "ok"]:
    if inventory.is_off:
        return "off"
    return "partial" if inventory.gaps else "ok"


def _next_run(owned: Owned, now: datetime) -> datetime | None:
    """Return the job's next run if it has replaced the entry, or else that of cron or systemd."""
    entry, _, job = owned
    if job is not None and not entry.is_active:
        return None if job.spec.paused else job.next_due
    return next((it for it in entry.next_runs if it > now), None)


class Fleet:
    """Reads the entries of nodes."""

    def __init__(self, services: Services) -> None:
        self._services = services
        self._hosts = services.get(Hosts)
        self._kept: dict[str, tuple[float, Reading]] = {}
        """Each reading with its expiry on the monotonic clock."""
        self._asking = asyncio.Lock()

    async def entries(self, nodes: Sequence[Node], *, refresh: bool) -> list[NodeEntries]:
        """Return the entries of these nodes. Concurrent calls share their replies."""
        clock = self._services.clock
        asked_at = clock.now()
        async with self._asking:
            self.drop_expired()
            adoptions = adoptions_by_node(self._services.replica.state)
            readings = {
                node.name: kept[1]
                for node in nodes
                if node.up
                and (kept := self._kept.get(node.name))
                and kept[1].steps == _steps(adoptions.get(node.name, ()))
                and not (refresh and kept[1].at <= asked_at)
            }
            fresh = await self.read({Scan(): [it for it in nodes if it.name not in readings]})
            for name, reading in fresh.items():
                if isinstance(reading.reply, Inventory):
                    self._kept[name] = clock.monotonic() + KEPT_SECONDS, reading
                elif reading.reply.status != "down":
                    self._kept[name] = clock.monotonic() + _FAILURE_KEPT_SECONDS, reading
        return (await self.combined(readings | fresh))[0]

    def drop_expired(self) -> None:
        now = self._services.clock.monotonic()
        self._kept = {name: kept for name, kept in self._kept.items() if kept[0] > now}

    async def read(self, scans: Mapping[Scan, Sequence[Node]]) -> dict[str, Reading]:
        """Send each request to its nodes, regardless of earlier replies."""
        adoptions = adoptions_by_node(self._services.replica.state)
        at = self._services.clock.now()
        replies = await asyncio.gather(*(self._hosts.scan(it, scan) for scan, it in scans.items()))
        return {
            name: Reading(reply, at, _steps(adoptions.get(name, ())), views={})
            for found in replies
            async for name, reply in paced(found.items())
        }

    async def combined(
        self, readings: dict[str, Reading]
    ) -> tuple[list[NodeEntries], ImportedJobs]:
        state = self._services.replica.state
        imported = ImportedJobs(Authors(self._services))
        async for job in paced(list(state.jobs.values())):
            imported.add(state, job)
        adoptions = adoptions_by_node(state)
        found = [
            NodeEntries(state, name, readings[name], adoptions.get(name, []), imported)
            async for name in paced(sorted(readings))
        ]
        return found, imported


def _steps(adoptions: Sequence[Adoption]) -> dict[str, int]:
    return {it.key: it.step for it in adoptions}
