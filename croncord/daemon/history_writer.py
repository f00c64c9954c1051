"""Stores the run records of each applied command, and those that a snapshot contains."""

import asyncio
from collections import deque
from collections.abc import Mapping, Sequence

from croncord.clock.pacing import paced
from croncord.domain.runs.record import Run
from croncord.errors import StoreError
from croncord.logs.history.run_history import RunHistoryStore
from croncord.state.command import Command
from croncord.state.port import Replica
from croncord.state.state import Outcome


class HistoryWriter:
    """A replica listener that writes run records to the run history.

    No command replays the recent records of a snapshot. The run history usually has them already,
    so they are compared in the background and written only if they differ.
    """

    def __init__(self, run_history: RunHistoryStore, replica: Replica) -> None:
        self._run_history = run_history
        self._replica = replica
        self._snapshots: deque[tuple[Mapping[str, Sequence[Run]], set[str]]] = deque()
        """The records of each snapshot by job, and the IDs that commands have written since."""
        self._restored = asyncio.Event()
        self._comparing = asyncio.Lock()
        replica.subscribe(self._on_applied)
        replica.on_restored(self._on_restored)

    async def run(self) -> None:
        """Store the records of each restored snapshot; cancel to stop."""
        while True:
            await self._restored.wait()
            self._restored.clear()
            await self._store_snapshots()

    async def flush(self) -> None:
        """Wait until all records so far are on disk.

        Raises StoreError if they cannot be written.
        """
        await self._store_snapshots()
        await self._run_history.flush()

    def _on_applied(self, _index: int, _command: Command, outcome: Outcome) -> None:
        self._run_history.put(outcome.rows)
        for _, newer in self._snapshots:
            newer.update(run.id for run in outcome.rows)

    def _on_restored(self) -> None:
        self._snapshots.append((self._replica.state.recent.copy_entries(), set()))
        self._restored.set()
        self._run_history.lacks_rows.set()
        self._run_history.totals.lacks_runs.set()

    async def _store_snapshots(self) -> None:
        async with self._comparing:
            while self._snapshots:
                recent, newer = self._snapshots[0]
                async for runs in paced(recent.values()):
                    candidates = (run for run in runs if run.id not in newer)
                    self._run_history.put([run for run in candidates if not self._is_stored(run)])
                self._snapshots.popleft()

    def _is_stored(self, run: Run) -> bool:
        try:
            return self._run_history.get(run.id) == run
        except StoreError:
            return False
