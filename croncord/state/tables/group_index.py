# Replicated state: CONTRIBUTING.md says how to change it.
"""Index of the active members of run groups, so that a command does not read a whole group."""

from dataclasses import dataclass, field

from sortedcontainers import SortedList

from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import Run


@dataclass(slots=True)
class Members:
    """The active members of one group."""

    runs: dict[str, Run] = field(default_factory=dict)
    pending: dict[str, Run] = field(default_factory=dict)
    with_turn: dict[str, Run] = field(default_factory=dict)
    ready: SortedList[tuple[int, str]] = field(default_factory=SortedList)
    """The position and ID of each member that waits only for its turn."""

    @property
    def next_run(self) -> Run:
        return self.runs[self.ready[0][1]]


@dataclass(slots=True)
class GroupIndex:
    members: dict[str, Members] = field(default_factory=dict)
    running: dict[str, dict[str, Members]] = field(default_factory=dict)
    """By job ID and group ID, the groups in which a member has its turn."""
    queued: dict[str, dict[str, Members]] = field(default_factory=dict)
    """Likewise, the other groups that have a ready member."""
    changed: dict[str, set[str]] = field(default_factory=dict, compare=False)
    """By job ID, the groups that the current command has changed."""

    def add(self, run: Run) -> None:
        if run.group not in self.members:
            self.members[run.group] = Members()
        members = self.members[run.group]
        members.runs[run.id] = run
        if run.state is RunState.PENDING:
            members.pending[run.id] = run
        if run.turn is not None or run.has_node:  # it can reconnect after losing its turn
            members.with_turn[run.id] = run
        if run.awaits_turn:
            members.ready.add((run.shard_index, run.id))
        self._classify(run, members)

    def remove(self, run: Run) -> None:
        members = self.members[run.group]
        for runs in (members.runs, members.pending, members.with_turn):
            runs.pop(run.id, None)
        members.ready.discard((run.shard_index, run.id))
        if not members.runs:
            del self.members[run.group]
        self._classify(run, members)

    def mark(self, run: Run) -> None:
        self.changed.setdefault(run.job_id, set()).add(run.group)

    def _classify(self, run: Run, members: Members) -> None:
        self.mark(run)
        if members.with_turn:
            home = self.running
        elif members.ready:
            home = self.queued
        else:
            home = None
        for index in (self.running, self.queued):
            groups = index.setdefault(run.job_id, {})
            if index is home:
                groups[run.group] = members
            else:
                groups.pop(run.group, None)
            if not groups:
                del index[run.job_id]
