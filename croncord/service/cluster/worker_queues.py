"""The order in which a member serves its workers under load.

Without load, nothing waits here. In a burst, requests pass in batches that share a Raft round or a
disk commit. Finished logs and results then wait for the claims of runs that have yet to start;
their workers keep them on disk meanwhile. A log waits for up to two seconds, and a result for up to
six. The backlogs of autonomous jobs come last.
"""

import asyncio
import math
from collections import deque
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from datetime import datetime
from typing import Final, NamedTuple

from croncord.clock import Clock
from croncord.errors import NotReady
from croncord.state.command import Command
from croncord.state.port import Replica
from croncord.state.runs.claims import ClaimRuns
from croncord.state.runs.scheduling import AssignRuns, DecideTicks
from croncord.state.state import Outcome

UNQUEUED: Final = 8
"""This many requests can be in progress before the next one waits for a batch."""
BATCH_SECONDS: Final = 0.05
BURST_RUNS: Final = 100
BURST_WINDOW_SECONDS: Final = 1.0
BURST_BACKLOG: Final = 20
LATE_RUNS: Final = 20
"""With this many runs of backlogs awaiting their results, the next report waits."""
TURN_SECONDS: Final = 2.0
"""After this long, they no longer count: a script may still be running, or a link be slow."""
TURN_WAIT_SECONDS: Final = 10.0
"""Less than a worker waits for an answer."""


class Limits(NamedTuple):
    in_progress: int
    yield_seconds: float
    """The longest time that a request waits for starts."""


CLAIMS: Final = Limits(200, 0.0)
LOGS: Final = Limits(200, 2.0)
RESULTS: Final = Limits(40, 6.0)
"""Few are in progress, because a new claim waits behind them in the Raft log."""


class StartBurst:
    """Detects that many runs are being started, and that more are waiting.

    A backlog alone is not enough: its workers may be down or short of memory.
    """

    def __init__(self, replica: Replica, clock: Clock, now: Callable[[], datetime]) -> None:
        self._replica = replica
        self._clock = clock
        self._now = now
        self._advanced_at: deque[float] = deque(maxlen=BURST_RUNS)
        replica.subscribe(self._on_applied)

    def _on_applied(self, _index: int, command: Command, _outcome: Outcome) -> None:
        if isinstance(command, ClaimRuns | DecideTicks | AssignRuns):
            now = self._clock.monotonic()
            self._advanced_at.extend(now for _ in command.affected_run_ids())

    def is_active(self) -> bool:
        since = self._clock.monotonic() - BURST_WINDOW_SECONDS
        if len(self._advanced_at) < BURST_RUNS or self._advanced_at[0] < since:
            return False
        state = self._replica.state
        undecided, _ = state.due_jobs(self._now(), BURST_BACKLOG)
        return len(undecided) + len(state.nodes_with_unclaimed_runs()) >= BURST_BACKLOG


class RequestQueue:
    """A context manager around the handling of one kind of request. First come, first served."""

    def __init__(self, limits: Limits, clock: Clock, must_yield: Callable[[], bool]) -> None:
        self._limits = limits
        self._clock = clock
        self._must_yield = must_yield
        self._in_progress = 0
        self._waiting: deque[tuple[float, asyncio.Future[None]]] = deque()
        self._releasing: asyncio.Task[None] | None = None

    async def __aenter__(self) -> None:
        if self._waiting or self._in_progress >= UNQUEUED or self._must_yield():
            if not self._waiting:
                self._releasing = asyncio.create_task(self._release())
            released = asyncio.get_running_loop().create_future()
            self._waiting.append((self._clock.monotonic(), released))
            await released
        self._in_progress += 1

    async def __aexit__(self, *_: object) -> None:
        self._in_progress -= 1

    async def _release(self) -> None:
        while self._waiting:
            await self._clock.sleep(BATCH_SECONDS)
            newest = self._clock.monotonic() - (
                self._limits.yield_seconds if self._must_yield() else 0.0
            )
            room = self._limits.in_progress - self._in_progress
            while room > 0 and self._waiting and self._waiting[0][0] <= newest:
                _, released = self._waiting.popleft()
                if not released.cancelled():
                    released.set_result(None)
                    room -= 1


class BacklogTurns:
    """Admits reports of backlogs as fast as their results arrive, least recently served first."""

    def __init__(self, replica: Replica, clock: Clock, must_yield: Callable[[], bool]) -> None:
        self._replica = replica
        self._clock = clock
        self._must_yield = must_yield
        self._waiting: dict[asyncio.Future[None], tuple[str, int]] = {}
        self._proposing: dict[asyncio.Future[None], int] = {}
        self._served_at: dict[str, float] = {}
        self._releasing: asyncio.Task[None] | None = None

    @asynccontextmanager
    async def turn(self, name: str, entries: int) -> AsyncIterator[None]:
        """Raise NotReady after a long wait. The worker keeps its rank when it asks again."""
        released = asyncio.get_running_loop().create_future()
        self._waiting[released] = name, entries
        if self._releasing is None or self._releasing.done():
            self._releasing = asyncio.create_task(self._release())
        try:
            await asyncio.wait([released], timeout=TURN_WAIT_SECONDS)
            if not released.done():
                raise NotReady("other workers are reporting their backlogs")
            yield
        finally:
            self._waiting.pop(released, None)
            self._proposing.pop(released, None)

    async def _release(self) -> None:
        waiting = self._waiting
        served_at = self._served_at
        while waiting:
            if self._has_room():
                released = min(waiting, key=lambda it: served_at.get(waiting[it][0], -math.inf))
                name, self._proposing[released] = waiting.pop(released)
                served_at[name] = self._clock.monotonic()
                released.set_result(None)
            else:
                await self._clock.sleep(BATCH_SECONDS)

    def _has_room(self) -> bool:
        since = self._clock.monotonic() - TURN_SECONDS
        names = [name for name, at in self._served_at.items() if at > since]
        runs = (run for name in names for run in self._replica.state.runs_of_node(name))
        load = sum(self._proposing.values()) + sum(bool(it.late_report) for it in runs)
        return load < LATE_RUNS and not (names and self._must_yield())
