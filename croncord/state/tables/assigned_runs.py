# Replicated state: CONTRIBUTING.md says how to change it.
"""The planner's notes on the runs that have a node, so that it reads each once and not in every plan.

Never read while a command is applied. `croncord.scheduler.pending.assigned_review` fills them.
"""

from datetime import UTC, datetime
from typing import Final

from croncord.domain.runs.record import Run

_NEVER: Final = datetime.max.replace(tzinfo=UTC)


class AssignedRuns:
    def __init__(self) -> None:
        self.reset(None)

    def reset(self, basis: object) -> None:
        self.basis = basis
        """What the notes depend on besides the runs and the time."""
        self.valid_until = _NEVER
        self.unread: dict[str, Run] = {}
        self.watched: dict[str, str] = {}
        """The node by run ID, for the runs that may need a decision although it is healthy."""
        self.may_queue: set[str] = set()
        """The unclaimed runs whose misfire window starts again if they lose their node."""

    def add(self, run: Run) -> None:
        if run.node is not None:
            self.unread[run.id] = run

    def remove(self, run: Run) -> None:
        self.unread.pop(run.id, None)
        self.watched.pop(run.id, None)
        self.may_queue.discard(run.id)
