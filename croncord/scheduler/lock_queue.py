"""FIFO queue for job locks. A run acquires all of its locks or none. Pure.

A run holds its locks from assignment to completion and never waits while holding one, so runs
cannot deadlock. Later runs cannot overtake a waiting run.
"""

from collections.abc import Sequence

from croncord.domain.jobs.locks import parse_lock
from croncord.state.state import ClusterState


class LockQueue:
    """The locks in the replicated state, plus the grants and waiters of the current plan."""

    def __init__(self, state: ClusterState) -> None:
        self._state = state
        self._granted: dict[str, dict[str, int]] = {}
        self._awaited: dict[str, str] = {}
        self.knows_all_waiters = True
        """False if the plan has left queued runs unread."""

    def blocker(self, run_id: str, locks: Sequence[str]) -> str:
        """Return why the run cannot acquire all its locks; empty if it can."""
        for name, _ in map(parse_lock, locks):
            first = self._awaited.get(name)
            if first is not None:
                return f"run {first} is already waiting for the lock {name}"
        return self._state.lock_blocker(run_id, locks, self._granted)

    def grant(self, run_id: str, locks: Sequence[str]) -> None:
        """Record that the run is assigned and holds its locks."""
        for name, places in map(parse_lock, locks):
            self._granted.setdefault(name, {})[run_id] = places

    def wait(self, run_id: str, locks: Sequence[str]) -> None:
        """Record that the run waits for its locks, ahead of later runs."""
        for name, _ in map(parse_lock, locks):
            self._awaited.setdefault(name, run_id)
