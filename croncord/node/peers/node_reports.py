"""Node heartbeats: each node's latest vitals, their age and its clock offset.

The leader records each report and responds with the table's changes, so every node shows the same
vitals, at most one report old. Nothing here is replicated.
"""

from collections import deque
from collections.abc import Callable, Collection, Mapping, Sequence
from datetime import datetime, timedelta
from itertools import count, takewhile
from typing import Final

import msgspec

from croncord.clock import Clock
from croncord.protocol.node_table import Cursor, TableChanges, first_page
from croncord.protocol.report_index import IndexedReports, ReportIndex
from croncord.protocol.vitals import NodeReport, RunningScripts, Vitals, compact

_OLDEST: Final = timedelta(hours=1)
_INDEXES: Final = 600
"""Seconds of history kept for the cluster's highest applied index."""


class NodeReports:
    """The latest vitals of each node, with their age on this node's monotonic clock."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._latest: dict[str, tuple[float, NodeReport]] = {}
        self.index = ReportIndex()
        self._revisions: dict[str, int] = {}
        """The revision at which each report last changed, in ascending order."""
        self._next_revision = count(1)
        self._new_progress: dict[str, float] = {}
        self._newest: deque[tuple[float, int]] = deque(maxlen=_INDEXES)
        """(Monotonic time, highest applied index of any node), at most one per second."""
        self._registered_at: dict[str, float] = {}
        """Monotonic time at which each node last registered in the replicated state."""
        self._scripts: dict[str, RunningScripts] = {}
        self._on_progress: Callable[[dict[str, float]], None] | None = None

    def on_progress(self, listener: Callable[[dict[str, float]], None]) -> None:
        """Call `listener` with the changed progress percentages by run ID."""
        self._on_progress = listener

    def record(self, vitals: Vitals) -> None:
        """Record the report of a member and its workers on the leader."""
        now = self._clock.monotonic()
        for worker in vitals.workers:
            if self.has(worker):
                self._note_heartbeat(worker.name, now)
            else:
                self._note(worker, now)
        self._note(msgspec.structs.replace(vitals, workers=()), now)
        self._notify_progress()

    def has(self, vitals: Vitals) -> bool:
        known = self._latest.get(vitals.name)
        return known is not None and known[1].vitals == vitals

    def heard_at(self, name: str) -> float:
        """Return the monotonic time of a node's last heartbeat, or 0."""
        return self._latest[name][0] if name in self._latest else 0.0

    def record_heartbeats(self, unchanged: Mapping[str, datetime]) -> list[str]:
        """Record that the vitals from these times still hold; return the nodes with other vitals."""
        now = self._clock.monotonic()
        unknown = []
        for name, at in unchanged.items():
            if name in self._latest and self._latest[name][1].vitals.at == at:
                self._note_heartbeat(name, now)
            else:
                unknown.append(name)
        return unknown

    def _note_heartbeat(self, name: str, now: float) -> None:
        self._latest[name] = now, self._latest[name][1]
        self._scripts.pop(name, None)

    def record_registration(self, name: str) -> None:
        """Count a registration as a heartbeat, since it can precede the node's first report."""
        self._registered_at[name] = self._clock.monotonic()

    def _note(self, vitals: Vitals, heard_at: float) -> None:
        offset_ms = vitals.clock_offset_ms or 0
        self._scripts.pop(vitals.name, None)
        if vitals.script_seconds:
            # Use the arrival time if the node's clock is too far off.
            at = self._clock.now()
            age = at - vitals.at + timedelta(milliseconds=offset_ms)
            at -= age if abs(age) < _OLDEST else timedelta()
            self._scripts[vitals.name] = RunningScripts(at=at, seconds=vitals.script_seconds)
            vitals = msgspec.structs.replace(vitals, script_seconds={})
        report = NodeReport(
            vitals=vitals,
            age_seconds=0.0,
            clock_offset_ms=offset_ms,
            behind_seconds=self._behind_seconds(vitals.applied_index, heard_at),
        )
        self._store(report, heard_at)

    def _store(self, report: NodeReport, heard_at: float) -> None:
        vitals = compact(report.vitals)
        name = vitals.name
        if vitals.progress:
            before = self._latest[name][1].vitals.progress if name in self._latest else {}
            self._new_progress.update(vitals.progress.items() - before.items())
        self._latest[name] = heard_at, msgspec.structs.replace(report, vitals=vitals)
        self.index.put(self._latest[name][1])
        self._revisions.pop(name, None)
        self._revisions[name] = next(self._next_revision)

    def _behind_seconds(self, index: int, now: float) -> float:
        """Record a node's applied index; return for how long another node has been ahead."""
        if not self._newest or now - self._newest[-1][0] > 1.0:
            self._newest.append((now, max(index, self._newest[-1][1] if self._newest else 0)))
        elif index > self._newest[-1][1]:
            self._newest[-1] = (self._newest[-1][0], index)
        return next((now - at for at, newest in self._newest if newest > index), 0.0)

    def changes(self, cursor: Cursor, term: int, unknown: list[str]) -> TableChanges:
        """Return the leader's response to a member that has the table up to `cursor`."""
        now = self._clock.monotonic()
        revisions = self._revisions
        known = cursor[1] if cursor[0] == term else 0
        changed = list(takewhile(lambda name: revisions[name] > known, reversed(revisions)))
        page = first_page(self._latest[name][1] for name in reversed(changed))
        return TableChanges(
            reports=page,
            ages_ms={name: int((now - at) * 1000) for name, (at, _) in self._latest.items()},
            cursor=(term, revisions[page[-1].vitals.name] if page else known),
            has_more=len(page) < len(changed),
            unknown=unknown,
        )

    def apply(self, reports: Sequence[NodeReport], ages_ms: Mapping[str, float]) -> None:
        """Store the leader's changed reports, and keep only the nodes in `ages_ms`."""
        now = self._clock.monotonic()
        self._newest.clear()
        self._scripts.clear()
        self._registered_at.clear()
        for report in reports:
            self._store(report, now)
        self.forget_others(ages_ms)
        for name, (_, report) in self._latest.items():
            self._latest[name] = now - ages_ms[name] / 1000, report
        self._notify_progress()

    def table(self) -> tuple[NodeReport, ...]:
        """Return all reports with their current ages."""
        now = self._clock.monotonic()
        return tuple(
            msgspec.structs.replace(report, age_seconds=max(0.0, now - heard_at))
            for heard_at, report in self._latest.values()
        )

    def indexed(self) -> IndexedReports:
        return IndexedReports(self.index, self.table)

    def forget_others(self, names: Collection[str]) -> None:
        """Discard the reports of removed nodes, keeping only those in `names`."""
        for gone in self._latest.keys() - names:
            del self._latest[gone], self._revisions[gone]
            self.index.remove(gone)
            self._scripts.pop(gone, None)
        for gone in self._registered_at.keys() - names:
            del self._registered_at[gone]

    def _notify_progress(self) -> None:
        changed, self._new_progress = self._new_progress, {}
        if changed and self._on_progress is not None:
            self._on_progress(changed)

    def silent_seconds(self, names: Sequence[str], *, since: float) -> dict[str, float]:
        """Return the seconds since each node's last heartbeat, or since `since` if later.

        `since` is a monotonic time. A new leader passes the time of its election, so that no node
        is marked as down before it could report.
        """
        now = self._clock.monotonic()
        return {
            name: max(0.0, now - max(since, self.heard_at(name), self._registered_at.get(name, 0)))
            for name in names
        }

    def quiet(self, names: Sequence[str], *, since: float, after: float) -> frozenset[str]:
        """Return the nodes that have not reported since `since`, or for `after` seconds."""
        at_least = max(since, self._clock.monotonic() - after)
        return frozenset(
            name for name in names if name not in self._latest or self._latest[name][0] < at_least
        )

    def scripts(self) -> Mapping[str, RunningScripts]:
        """Return the scripts that each node last reported as running."""
        return self._scripts
