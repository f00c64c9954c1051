"""Metrics for runs that finished since this process started. Each node counts the whole cluster."""

from collections import Counter
from collections.abc import Iterator
from datetime import timedelta
from typing import Final

from croncord.domain.runs.lifecycle import OPEN_STATES, RunState, Trigger
from croncord.domain.runs.record import Run
from croncord.domain.runs.summary import duration_ms
from croncord.metrics import DURATIONS, SECONDS, Family, Histogram, counter
from croncord.state.command import Command
from croncord.state.notifications.timed_alerts import RaiseAlarms
from croncord.state.port import Replica
from croncord.state.runs.backlog import RecordBacklog
from croncord.state.runs.logs import CloseLogs
from croncord.state.state import Outcome

_FINAL: Final = [state for state in RunState if state not in OPEN_STATES]
_SECOND: Final = timedelta(seconds=1)
_ON_TIME: Final = frozenset({Trigger.SCHEDULE, Trigger.EVERY_NODE})
"""Triggers whose runs should start at their scheduled time."""


class RunTally:
    """Counts finished runs, and records their start delay and duration."""

    def __init__(self, replica: Replica) -> None:
        self._states: Counter[str] = Counter()
        self._reasons: Counter[tuple[str, str, str]] = Counter()
        self._lateness = Histogram(SECONDS)
        self._durations = Histogram(DURATIONS)
        replica.subscribe(self._applied)

    def _applied(self, _index: int, command: Command, outcome: Outcome) -> None:
        if isinstance(command, CloseLogs | RaiseAlarms):
            return  # these commands only update runs that had already finished
        for row in outcome.rows:
            # After an outage of the cluster, the reports are about to replace these.
            if not row.is_open and not (row.is_unreported and isinstance(command, RecordBacklog)):
                self._count(row)

    def _count(self, row: Run) -> None:
        self._states[row.state] += 1
        self._reasons[row.state, row.reason or "", row.trigger] += 1
        if row.started_at is None:
            return
        if row.trigger in _ON_TIME and row.attempt == 1:
            self._lateness.observe(max(0.0, (row.started_at - row.due_at) / _SECOND))
        if (took_ms := duration_ms(row)) is not None:
            self._durations.observe(max(0, took_ms) / 1000)

    def families(self) -> Iterator[Family]:
        watched = "counted cluster-wide since this node started"
        yield counter(
            "croncord_runs_ended_total",
            f"Finished runs by final state, {watched}",
            [({"state": state}, self._states[state]) for state in _FINAL],
        )
        yield counter(
            "croncord_runs_ended_by_reason_total",
            f"Finished runs by state, reason and trigger, {watched}; each combination of "
            "labels appears only after its first run has finished",
            [
                ({"state": state, "reason": reason, "trigger": trigger}, count)
                for (state, reason, trigger), count in sorted(self._reasons.items())
            ],
        )
        yield self._lateness.family(
            "croncord_run_start_lateness_seconds",
            "Start delay of scheduled runs (start time minus due time), recorded when a run "
            "finishes",
        )
        yield self._durations.family("croncord_run_duration_seconds", "Duration of finished runs")
