"""Sends this node's heartbeat to the leader every second and receives the node table's changes.

A new leader gets a report immediately, because it prefers the nodes that have reported. In an
idle cluster, every second report is omitted, which is still within the leader's timeouts.
"""

import asyncio
import contextlib
import logging
from collections.abc import Callable

import msgspec

from croncord.clock import Clock, next_step
from croncord.errors import CronCordError, NoLeader
from croncord.node.peers.node_reports import NodeReports
from croncord.protocol.node_table import (
    Cursor,
    MemberReport,
    TableChanges,
    first_page,
    pack,
    unpack,
)
from croncord.protocol.peers import Peers
from croncord.protocol.vitals import Vitals
from croncord.state.port import Replica, ReplicaStatus
from croncord.text.os_errors import os_error_text

log = logging.getLogger(__name__)

PERIOD_SECONDS = 1.0


class ReportReceiver:
    """The leader's side of the exchange."""

    def __init__(
        self, replica: Replica, reports: NodeReports, on_report: Callable[[], None]
    ) -> None:
        self._replica = replica
        self._reports = reports
        self._on_report = on_report

    def receive(self, report: MemberReport) -> TableChanges:
        """Raise NoLeader on another member."""
        status = self._replica.status()
        if status.role != "leader":
            raise NoLeader(f"{status.name} is not the leader")
        self._reports.record(report.vitals)
        unknown = self._reports.record_heartbeats(report.unchanged)
        self._on_report()
        return self._reports.changes(report.cursor, status.term, unknown)


class Reporter:
    """The heartbeat loop of a node. On the leader, it only records the leader's own vitals."""

    def __init__(
        self,
        *,
        name: str,
        replica: Replica,
        clock: Clock,
        book: NodeReports,
        peers: Peers | None,
        measure: Callable[[int, int], Vitals],
        is_caught_up: Callable[[], bool],
    ) -> None:
        """`measure` takes the active run count and applied index. `peers` is None if standalone."""
        self._name = name
        self._replica = replica
        self._clock = clock
        self._reports = book
        self._peers = peers
        self._measure = measure
        self._is_caught_up = is_caught_up
        self._reached_leader = True
        self._cursor: Cursor = (0, 0)
        self._last_leader: str | None = None
        """The leader that the last report was addressed to."""
        self._reported_index: int | None = None
        """The applied index in the previous report; None if that was omitted or did not arrive."""
        self._new_leader = asyncio.Event()
        self._report_timeout: asyncio.Timeout | None = None
        """Timeout of the report in progress."""

    async def run(self) -> None:
        """Send reports until cancelled."""
        unwatch = self._replica.on_status_change(self._on_status)
        try:
            while True:
                next_at = next_step(self._clock, PERIOD_SECONDS)
                if self._can_omit():
                    self._reported_index = None
                else:
                    await self._report()
                while await self._leader_changes_before(next_at):
                    await self._report()
        finally:
            unwatch()

    def _can_omit(self) -> bool:
        """Check that nothing has happened since the previous report, and nothing waits for the next."""
        status = self._replica.status()
        state = self._replica.state
        if status.applied_index != self._reported_index or status.leader != self._last_leader:
            return False
        # A worker's reports travel with those of its member.
        return not state.open_runs and all(
            node.up and node.role != "worker" for node in state.nodes.values()
        )

    def _on_status(self, status: ReplicaStatus) -> None:
        if status.leader not in (None, self._last_leader):
            self._new_leader.set()
            if self._report_timeout is not None and not self._report_timeout.expired():
                self._report_timeout.reschedule(0)  # stop waiting for the previous leader

    async def _leader_changes_before(self, monotonic: float) -> bool:
        """Wait for a leader change until the deadline, so that regular reports stay on schedule."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(max(0.0, monotonic - self._clock.monotonic())):
                await self._new_leader.wait()
                return True
        return False

    async def _report(self) -> None:
        self._new_leader.clear()
        self._reported_index = None
        status = self._replica.status()
        # A node with a failing disk loses its leader, but must still report the failure.
        self._last_leader = status.leader or (self._last_leader if status.refusal else None)
        state = self._replica.state
        vitals = self._measure(state.load_of(self._name), status.applied_index)
        vitals = msgspec.structs.replace(vitals, is_caught_up=self._is_caught_up())
        if status.role == "leader":
            self._reports.record(vitals)
            self._reported_index = status.applied_index
            return
        leader = state.nodes.get(self._last_leader or "")
        if leader is None or self._peers is None:
            return
        try:
            async with asyncio.timeout(2 * PERIOD_SECONDS) as self._report_timeout:
                await self._send_changes(self._peers, leader.http, vitals)
        except (CronCordError, TimeoutError) as error:
            # The leader detects missed heartbeats itself, and the next report is the retry.
            if self._reached_leader:
                log.warning(
                    "could not send a status report to the leader %s: %s",
                    leader.name,
                    os_error_text(error),
                )
            self._reached_leader = False
        else:
            self._reached_leader = True
            self._reported_index = status.applied_index
        finally:
            self._report_timeout = None

    async def _send_changes(self, peers: Peers, url: str, vitals: Vitals) -> None:
        """Exchange pages until neither side has any left. The first has all heartbeats."""
        unchanged = {it.name: it.at for it in vitals.workers if self._reports.has(it)}
        unsent = [it for it in vitals.workers if it.name not in unchanged]
        unsent.sort(key=lambda it: self._reports.heard_at(it.name))  # in case the time runs out
        while True:
            report = MemberReport(
                vitals=_with_next_page(vitals, unsent), unchanged=unchanged, cursor=self._cursor
            )
            changes = unpack(await peers.sync_table(url, pack(report)), TableChanges)
            self._reports.apply(changes.reports, changes.ages_ms)
            self._cursor = changes.cursor
            unchanged = {}
            if unknown := set(changes.unknown):
                unsent += [it for it in vitals.workers if it.name in unknown]
            if not unsent and not changes.has_more:
                return


def _with_next_page(vitals: Vitals, unsent: list[Vitals]) -> Vitals:
    """Move a page of workers from `unsent` into a member's vitals."""
    page = first_page(unsent)
    del unsent[: len(page)]
    return msgspec.structs.replace(vitals, workers=tuple(page))
