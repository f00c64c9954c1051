"""Copies missing run records from other members.

Only the differing parts of a day are fetched. A record in the state `lost` is replaced by one with
a known result, and an unreported one by any other.
"""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from datetime import datetime
from itertools import groupby
from typing import Final

from croncord.clock import Clock
from croncord.domain.retention import stored_bytes
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import Run
from croncord.logs.history.keys import day_ids
from croncord.logs.history.peer_sync import PeerSync
from croncord.logs.history.run_history import RunHistoryStore
from croncord.protocol.peers import Peers

PAUSE_SECONDS: Final = 6 * 3600.0


class RunHistorySync(PeerSync):
    """Compares this node's run history with the other members' at startup and periodically."""

    def __init__(
        self,
        run_history: RunHistoryStore,
        peers: Peers,
        *,
        clock: Clock,
        addresses: Callable[[], Mapping[str, str]],
        oldest: Callable[[], datetime],
        unexpired: Callable[[Sequence[Run]], Awaitable[Sequence[Run]]] | None = None,
    ) -> None:
        """`unexpired` selects the records to copy from those since `oldest`."""
        super().__init__(
            run_history,
            clock=clock,
            addresses=addresses,
            oldest=oldest,
            pause_seconds=PAUSE_SECONDS,
        )
        self._run_history = run_history
        self._peers = peers
        self._unexpired = unexpired

    async def _days_at(self, address: str) -> dict[str, tuple[int, int]]:
        return await self._peers.run_history_days(address)

    async def _fill_day(self, address: str, day: str) -> int:
        ranges = await self._differing_ranges(address, day)
        return sum([await self._fill_range(address, first, last) for first, last in ranges])

    async def _differing_ranges(self, address: str, day: str) -> list[tuple[str, str]]:
        """Return the ranges of IDs in which the other node has different records."""
        first, last = day_ids(day)
        theirs = await self._peers.run_history_parts(address, day)
        ours = await self._run_history.parts(day)
        groups = groupby(sorted(theirs), key=lambda prefix: theirs[prefix] != ours.get(prefix))
        differing = [list(prefixes) for differs, prefixes in groups if differs]
        return [(max(first, group[0]), min(last, f"{group[-1]}~")) for group in differing]

    async def _fill_range(self, address: str, first: str, last: str) -> int:
        taken = 0
        while rows := await self._peers.run_history_rows(address, first, last):
            wanted = await self._unexpired(rows) if self._unexpired else rows
            lacking = [run for run in wanted if self._is_newer(run)]
            self._run_history.put(lacking)
            self._run_history.copied_count += len(lacking)
            await self._run_history.flush()
            taken += len(lacking)
            first = rows[-1].id + "0"
        return taken

    def _is_newer(self, run: Run) -> bool:
        held = self._run_history.get(run.id)
        if held is not None and (held.corrects(run) or run.corrects(held)):
            return run.corrects(held)
        if held is None or (held.state is RunState.LOST and run.state is not RunState.LOST):
            return True
        # Records can change within a state: a run can be lost again, a kill can be requested, and
        # its logs are committed later.
        return held.state is run.state and _version_key(run) > _version_key(held)


def _version_key(run: Run) -> tuple[datetime, bool, int, int]:
    """Return a key that orders two versions of a run record with the same state."""
    logs = [run.log, *(attempt.log for attempt in run.attempts)]
    ended_at = run.finished_at or run.decided_at
    return ended_at, run.kill is not None, sum(bool(log.sha256) for log in logs), stored_bytes(run)
