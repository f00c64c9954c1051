"""Who was heard of, when, and how far off their clock is.

The leader records each report; its answer carries the whole table, so every node shows the same
vitals, at most a report old. Nothing here is replicated.
"""

from collections import deque
from collections.abc import Callable, Collection, Mapping, Sequence
from datetime import timedelta
from typing import Final

import msgspec

from croncord.clock import Clock
from croncord.protocol.vitals import NodeReport, RunningScripts, Vitals

_SAMPLES: Final = 5
_SLOW_MS: Final = -1000
"""A clock this far behind is believed only after `_SPAN_SECONDS`."""
_SPAN_SECONDS: Final = 2.5
_OLDEST: Final = timedelta(hours=1)
_INDEXES: Final = 600
"""Seconds for which it is remembered how far the cluster was."""


class NodeReports:
    """The latest vitals of each node, with their age on this node's monotonic clock."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._latest: dict[str, tuple[float, NodeReport]] = {}
        self._offsets_ms: dict[str, deque[tuple[float, int]]] = {}
        """The last measurements of each node that reported here, and when (monotonic) they were made."""
        self._newest: deque[tuple[float, int]] = deque(maxlen=_INDEXES)
        """How much any node had applied by then (monotonic), at most once a second."""
        self._registered_at: dict[str, float] = {}
        """When (monotonic) each node last registered itself in the replicated state."""
        self._scripts: dict[str, RunningScripts] = {}
        self._on_progress: Callable[[dict[str, float]], None] | None = None

    def on_progress(self, listener: Callable[[dict[str, float]], None]) -> None:
        """Tell the listener of runs, by id, whose progress in percent has changed."""
        self._on_progress = listener

    def record(self, vitals: Vitals) -> tuple[NodeReport, ...]:
        """Take a report on the leader; returns the table for the answer."""
        before = self._progress()
        for worker in vitals.workers:
            self._note(worker)
        self._note(msgspec.structs.replace(vitals, workers=()) if vitals.workers else vitals)
        self._tell_progress(before)
        return self.table()

    def record_registration(self, name: str) -> None:
        """Count a node's registration as a sign of life: it can precede the node's first report."""
        self._registered_at[name] = self._clock.monotonic()

    def _note(self, vitals: Vitals) -> None:
        heard_at = self._clock.monotonic()
        offset_ms = vitals.clock_offset_ms
        if offset_ms is None:
            offset_ms = self._estimated_offset_ms(vitals, heard_at)
        self._scripts.pop(vitals.name, None)
        if vitals.script_seconds:
            # From its arrival if the node's clock is too far off to compute with.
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
        self._latest[vitals.name] = (heard_at, report)

    def _estimated_offset_ms(self, vitals: Vitals, heard_at: float) -> int:
        """Estimate how far off the clock of a node is that does not measure it, an older release.

        A report that was long under way, because its node or this one was stopped meanwhile, makes
        a clock look slow. So the largest of the last few estimates counts: it was the quickest.
        When this node was stopped, all that waited for it come at once; so a clock is called slow
        only when reports say so for some time.
        """
        offset_ms = round((vitals.at - self._clock.now()).total_seconds() * 1000)
        samples = self._offsets_ms.setdefault(vitals.name, deque(maxlen=_SAMPLES))
        samples.append((heard_at, offset_ms))
        largest_ms = max(sample_ms for _, sample_ms in samples)
        if largest_ms < _SLOW_MS and heard_at - samples[0][0] < _SPAN_SECONDS:
            return 0
        return largest_ms

    def _behind_seconds(self, index: int, now: float) -> float:
        """Note how far a node is; return for how long another one has been further."""
        if not self._newest or now - self._newest[-1][0] > 1.0:
            self._newest.append((now, max(index, self._newest[-1][1] if self._newest else 0)))
        elif index > self._newest[-1][1]:
            self._newest[-1] = (self._newest[-1][0], index)
        return next((now - at for at, newest in self._newest if newest > index), 0.0)

    def adopt(self, table: Sequence[NodeReport]) -> None:
        """Take over the leader's table on another node."""
        now = self._clock.monotonic()
        self._offsets_ms.clear()
        self._newest.clear()
        self._scripts.clear()
        self._registered_at.clear()
        before = self._progress()
        self._latest = {report.vitals.name: (now - report.age_seconds, report) for report in table}
        self._tell_progress(before)

    def table(self) -> tuple[NodeReport, ...]:
        """All reports with their ages as of now."""
        now = self._clock.monotonic()
        return tuple(
            msgspec.structs.replace(report, age_seconds=max(0.0, now - heard_at))
            for heard_at, report in self._latest.values()
        )

    def forget_others(self, names: Collection[str]) -> None:
        """Keep reports of these nodes only: others were removed."""
        for gone in self._latest.keys() - names:
            del self._latest[gone]
            self._offsets_ms.pop(gone, None)
            self._scripts.pop(gone, None)
        for gone in self._registered_at.keys() - names:
            del self._registered_at[gone]

    def _progress(self) -> dict[str, float]:
        told: dict[str, float] = {}
        for _, report in self._latest.values():
            told |= report.vitals.progress
        return told

    def _tell_progress(self, before: dict[str, float]) -> None:
        changed = dict(self._progress().items() - before.items())
        if changed and self._on_progress is not None:
            self._on_progress(changed)

    def silent_seconds(self, names: Sequence[str], *, since: float) -> dict[str, float]:
        """How long each name has been silent, counted from `since` (monotonic) at the earliest.

        A new leader passes its election, so that nobody is down before they could report to it.
        """
        now = self._clock.monotonic()
        heard = {name: heard_at for name, (heard_at, _) in self._latest.items()}
        for name, registered_at in self._registered_at.items():
            heard[name] = max(registered_at, heard.get(name, since))
        return {name: max(0.0, now - max(since, heard.get(name, since))) for name in names}

    def quiet(self, names: Sequence[str], *, since: float, after: float) -> frozenset[str]:
        """Return the names that have not reported here since then, or for `after` seconds."""
        at_least = max(since, self._clock.monotonic() - after)
        return frozenset(
            name for name in names if name not in self._latest or self._latest[name][0] < at_least
        )

    def scripts(self) -> Mapping[str, RunningScripts]:
        """Return the scripts that each node last reported as running."""
        return self._scripts

    def pressed(self) -> dict[str, str]:
        """Nodes that take no new runs, and what they are short of."""
        told = {name: seen.vitals.pressure for name, (_, seen) in self._latest.items()}
        return {name: pressure for name, pressure in told.items() if pressure}

    def holding_cpu(self) -> frozenset[str]:
        """Nodes that can hold runs to `limits.cpu_percent`."""
        return frozenset(name for name, (_, seen) in self._latest.items() if seen.vitals.holds_cpu)

    def caught_up(self) -> frozenset[str]:
        """Nodes that have reported that the leader may claim runs for them."""
        return frozenset(
            name for name, (_, seen) in self._latest.items() if seen.vitals.is_caught_up
        )

    def members_of_workers(self) -> dict[str, str]:
        """Return the members that workers are connected to."""
        seen = {name: report.vitals.member for name, (_, report) in self._latest.items()}
        return {name: member for name, member in seen.items() if member}

    def offsets_ms(self) -> dict[str, int]:
        """Each machine's clock minus the leader's time, in milliseconds."""
        return {name: seen.clock_offset_ms for name, (_, seen) in self._latest.items()}
