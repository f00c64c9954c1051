"""Live page updates: batched changes, and whether users with equal rights can share a page."""

import asyncio
from collections.abc import AsyncGenerator, Callable
from typing import Final, NamedTuple

from croncord.clock.pacing import checkpoint
from croncord.domain.runs.lifecycle import Trigger
from croncord.domain.runs.record import Run
from croncord.service.auth.rbac import Caller
from croncord.service.events import Event, EventFeed, sees_event
from croncord.service.lookup import is_own_test_run
from croncord.state.port import Replica
from croncord.state.runs.approval_rules import is_own_request

GATHER_SECONDS: Final = 0.1
"""After a quiet period, the first change waits this long for related changes."""
INTERVAL_SECONDS: Final = 0.5
INTERVAL_SECONDS_PER_FOLLOWER: Final = 0.02
"""Batches are further apart for many followers, so that the node's work for them stays constant."""
JOBS_MAX: Final = 200


class Changes(NamedTuple):
    """What changed up to a Raft log index."""

    log_index: int
    jobs: list[str] | None
    """The jobs that changed or whose runs did. None if any page may have changed."""


class _Batch(NamedTuple):
    number: int
    log_index: int
    events: dict[str, Event] | None
    """One for each job. None if something else changed, or too many jobs did."""


class LivePages:
    """Batches the cluster's events once for all open pages."""

    def __init__(self, replica: Replica, feed: EventFeed) -> None:
        self._replica = replica
        self._feed = feed
        self._followers = 0
        self._stop_listening: Callable[[], None] | None = None
        self._gathered: dict[str, Event] | None = {}
        self._timer: asyncio.TimerHandle | None = None
        self._next_at = 0.0
        self._batch = _Batch(0, 0, {})
        self._published = asyncio.Event()
        self._owned_runs: tuple[int, list[Run]] | None = None

    def log_index(self) -> int:
        """Return the index of the last change that this node has applied."""
        return self._replica.status().applied_index

    async def follow(self, caller: Caller) -> AsyncGenerator[Changes, None]:
        """Yield the changes that the caller can see. The first item covers the time before."""
        self._followers += 1
        self._stop_listening = self._stop_listening or self._feed.listen(self._gather)
        try:
            number = self._batch.number
            yield Changes(self.log_index(), None)
            while True:
                if self._batch.number == number:
                    await self._published.wait()
                await checkpoint()
                batch = self._batch
                state = self._replica.state
                events = batch.events if batch.number == number + 1 else None
                number = batch.number
                if events is None:
                    yield Changes(batch.log_index, None)
                elif jobs := [job for job, it in events.items() if sees_event(state, caller, it)]:
                    yield Changes(batch.log_index, jobs)
        finally:
            self._followers -= 1
            if not self._followers:
                self._stop_listening()
                self._stop_listening = None

    def has_own_runs(self, caller: Caller) -> bool:
        """Whether the caller's options for an active run differ from those of others with equal rights.

        Users cannot approve their own requests, and can always kill their own test runs.
        """
        state = self._replica.state
        index = self.log_index()
        if self._owned_runs is None or self._owned_runs[0] != index:
            runs = state.open_runs.values()
            owned = [run for run in runs if run.approval or run.trigger is Trigger.TRIAL]
            self._owned_runs = (index, owned)
        return any(
            is_own_test_run(caller, run)
            or (run.awaits_approval and is_own_request(state, run, caller.name))
            for run in self._owned_runs[1]
        )

    def has_saved_views(self, caller: Caller) -> bool:
        """Whether the lists of jobs and runs show the caller's own views."""
        return bool(self._replica.state.views.get(caller.name))

    def _gather(self, event: Event) -> None:
        if event["kind"] == "progress":
            return
        job_id = event["id"] if event["kind"] == "job" else event.get("job_id")
        if job_id is None or self._gathered is None or len(self._gathered) >= JOBS_MAX:
            self._gathered = None
        elif event["kind"] == "job" or job_id not in self._gathered:
            self._gathered[job_id] = event  # only job events have a deleted job's tags
        if self._timer is None:
            loop = asyncio.get_running_loop()
            at = max(self._next_at, loop.time() + GATHER_SECONDS)
            self._timer = loop.call_at(at, self._publish)

    def _publish(self) -> None:
        interval = max(INTERVAL_SECONDS, INTERVAL_SECONDS_PER_FOLLOWER * self._followers)
        self._next_at = asyncio.get_running_loop().time() + interval
        self._batch = _Batch(self._batch.number + 1, self.log_index(), self._gathered)
        self._gathered = {}
        self._timer = None
        self._published.set()
        self._published.clear()
