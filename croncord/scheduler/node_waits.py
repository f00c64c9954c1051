"""Tracks how long runs that are otherwise ready to start have waited for a node. Pure.

The misfire window of a queued run excludes the time spent behind other runs. The start of the
window is stored per queue instead of per run, because a plan does not read all runs.

Example, with a window of one hour: run B is due at 09:00, and queues behind run A until 11:00. The
node then goes down. B is `held_back` until 11:00, and its queue has a shortage from then on, so B is
missed at 12:00, not at once. A new leader has no `NodeWaits`, and starts that hour again.
"""

from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Final, NamedTuple

import msgspec

from croncord.domain.runs.record import Run
from croncord.state.state import ClusterState
from croncord.state.tables.run_queues import Line, LineKey, Needs, Position, queue_order

_EARLIEST: Final = datetime.min.replace(tzinfo=UTC)
_FRONT: Final[Position] = (_EARLIEST, _EARLIEST, "")

_Steps = tuple[tuple[Position, datetime], ...]
"""Ascending: the runs from each position on have had no node since that time."""


class _Shortage(NamedTuple):
    steps: _Steps
    locked_from: Position | None = None
    """The runs from here on waited for a lock instead."""


class NodeWaits(msgspec.Struct, frozen=True, kw_only=True):
    """Node wait times that one plan passes to the next."""

    shortages: Mapping[Needs, _Shortage] = {}
    """The queues that found no node."""
    held_back: frozenset[LineKey | str] = frozenset()
    """The lines that wait for their turn, and the IDs in `AssignedRuns.may_queue`."""
    released: Mapping[LineKey | str, datetime] = {}
    """When each of those stopped being held back."""
    assigned: Mapping[str, datetime] = {}
    """Wait start by run ID, for runs that must leave their node and found no other."""


class NodeWaitClock:
    """Reads the last plan's `NodeWaits`, and collects those of this plan."""

    def __init__(self, state: ClusterState, before: NodeWaits, now: datetime) -> None:
        self._state = state
        self._before = before
        self._now = now
        self._shortages: dict[Needs, _Shortage] = {}
        self._assigned: dict[str, datetime] = {}
        self._held_back = frozenset(state.queues.without_turn | state.queues.assigned.may_queue)
        self._released = before.released
        if fresh := [it for it in before.held_back - self._held_back if self._is_queued(it)]:
            self._released = self._pruned() | dict.fromkeys(fresh, now)

    def note_shortage(self, needs: Needs) -> None:
        """Note that a run with these needs found no node."""
        if needs not in self._shortages:
            steps, locked_from = self._before.shortages.get(needs, _Shortage((), _FRONT))
            if locked_from is not None:
                steps = (*(it for it in steps if it[0] < locked_from), (locked_from, self._now))
            self._shortages[needs] = _Shortage(steps)

    def note_locked(self, needs: Needs, position: Position) -> None:
        """Note that the runs with these needs wait for a lock, from this position on."""
        shortage = self._shortages.get(needs)
        if shortage is not None and shortage.locked_from is None:
            self._shortages[needs] = _Shortage(shortage.steps, position)

    def of_queue(self, needs: Needs) -> datetime:
        """Return the earliest start of a window in a queue that found no node."""
        return self._shortages[needs].steps[0][1] if needs.window_from == "turn" else _EARLIEST

    def of_line(self, line: Line) -> datetime:
        """Return the earliest start of a window in a line that has its turn."""
        return self._released.get(line.key, _EARLIEST) if line.key.counts_from_turn else _EARLIEST

    def of_run(self, run: Run) -> datetime:
        """Return the start of the window of a run that queues and has just found no node."""
        line = self._state.queues.line_of.get(run.id)
        if line is None or line.needs is None:
            return self._assigned.setdefault(run.id, self._before.assigned.get(run.id, self._now))
        position = queue_order(run)
        return max(
            *(since for start, since in self._shortages[line.needs].steps if start <= position),
            self._released.get(line.key, _EARLIEST),
            self._released.get(run.id, _EARLIEST),
            min(self._now, max(run.due_at, run.decided_at)),
        )

    def result(self) -> NodeWaits:
        """Return the input for the next plan."""
        return NodeWaits(
            shortages=self._shortages,
            held_back=self._held_back,
            released=self._released if self._shortages else {},
            assigned=self._assigned,
        )

    def _is_queued(self, key: LineKey | str) -> bool:
        queues = self._state.queues
        return key in queues.runs if isinstance(key, str) else queues.has_line(key)

    def _pruned(self) -> dict[LineKey | str, datetime]:
        released = self._before.released
        if len(released) <= 2 * len(self._state.queues.runs):
            return dict(released)
        return {key: at for key, at in released.items() if self._is_queued(key)}
