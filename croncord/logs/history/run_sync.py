"""Rows of the ledger that this node lacks are taken from the others.

Of a day that differs, only the parts that differ are fetched. A row that says `lost` gives way
to one that knows better.
"""

from collections.abc import Callable, Mapping
from datetime import datetime
from itertools import groupby
from typing import Final, Protocol

from croncord.clock import Clock
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import Run
from croncord.errors import NotFound
from croncord.logs.history.keys import day_ids, stored_bytes
from croncord.logs.history.peer_sync import Filler
from croncord.logs.history.run_history import RunLedger

PAUSE_SECONDS: Final = 6 * 3600.0


class LedgerPeers(Protocol):
    """What is asked of another node."""

    async def ledger_days(self, node_http: str) -> dict[str, tuple[int, int]]:
        """Ask how many rows of each day it has, and their checksum."""

    async def ledger_parts(self, node_http: str, day: str) -> dict[str, tuple[int, int]]:
        """Ask the same for the parts of a day, by ID prefix. Older releases answer NotFound."""

    async def ledger_rows(self, node_http: str, first: str, last: str) -> tuple[Run, ...]:
        """Ask for rows from the id `first` to below `last`, oldest first, as many as fit."""


class LedgerFiller(Filler):
    """Compares this node's ledger with the others', at the start and now and then."""

    def __init__(
        self,
        ledger: RunLedger,
        peers: LedgerPeers,
        *,
        clock: Clock,
        addresses: Callable[[], Mapping[str, str]],
        oldest: Callable[[], datetime],
    ) -> None:
        super().__init__(
            ledger,
            clock=clock,
            addresses=addresses,
            oldest=oldest,
            pause_seconds=PAUSE_SECONDS,
        )
        self._ledger = ledger
        self._peers = peers

    async def _days_at(self, address: str) -> dict[str, tuple[int, int]]:
        return await self._peers.ledger_days(address)

    async def _fill_day(self, address: str, day: str) -> int:
        ranges = await self._differing_ranges(address, day)
        return sum([await self._fill_range(address, first, last) for first, last in ranges])

    async def _differing_ranges(self, address: str, day: str) -> list[tuple[str, str]]:
        """Return the ranges of IDs in which the other node has different records."""
        first, last = day_ids(day)
        try:
            theirs = await self._peers.ledger_parts(address, day)
        except NotFound:
            return [(first, last)]
        ours = await self._ledger.parts(day)
        groups = groupby(sorted(theirs), key=lambda prefix: theirs[prefix] != ours.get(prefix))
        differing = [list(prefixes) for differs, prefixes in groups if differs]
        return [(max(first, group[0]), min(last, f"{group[-1]}~")) for group in differing]

    async def _fill_range(self, address: str, first: str, last: str) -> int:
        taken = 0
        while rows := await self._peers.ledger_rows(address, first, last):
            lacking = [run for run in rows if self._is_news(run)]
            self._ledger.put(lacking)
            await self._ledger.flush()
            taken += len(lacking)
            first = rows[-1].id + "0"
        return taken

    def _is_news(self, run: Run) -> bool:
        held = self._ledger.get(run.id)
        if held is None or (held.state is RunState.LOST and run.state is not RunState.LOST):
            return True
        # A run may be lost again, and its end be asked for; its outputs are agreed on after that.
        return held.state is run.state and _age(run) > _age(held)


def _age(run: Run) -> tuple[datetime, bool, int, int]:
    """Return what grows from one row of a run to the next: of two in one state the newer counts."""
    logs = [run.log, *(attempt.log for attempt in run.attempts)]
    ended_at = run.finished_at or run.decided_at
    return ended_at, run.kill is not None, sum(bool(log.sha256) for log in logs), stored_bytes(run)
