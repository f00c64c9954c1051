"""Decides when nodes that stay down cause an alert, and when their recovery is sent.

Every member counts how long it has seen a node down while the cluster had a quorum. A new leader
therefore continues the count, whereas a restart of the whole cluster starts it again, and clock
changes have no effect.
"""

import logging
from collections.abc import Collection, Hashable, Iterable
from datetime import datetime
from heapq import nsmallest
from typing import Final, TypeVar

from croncord.clock import Clock, to_milliseconds
from croncord.clock.pacing import paced
from croncord.domain.runs.lifecycle import Reason
from croncord.errors import CronCordError
from croncord.scheduler.admission import Admission, Blocked, Requirements
from croncord.state.leader_task import LeaderTask
from croncord.state.notifications.node_alerts import (
    RaiseNodeAlert,
    RecoverNodes,
    is_down,
    open_outages,
    unreported_nodes,
)
from croncord.state.port import ReplicaStatus, ReplicatedState
from croncord.state.state import ClusterState

log = logging.getLogger(__name__)

DOWN_SECONDS: Final = 55.0
"""With the five seconds until a node is marked as down, a minute. A restart takes less."""
GATHER_SECONDS: Final = 30.0
"""How long a notification waits for further nodes that fail or recover at about the same time."""
JOBS_NAMED: Final = 20
"""An alert names this many jobs that no other node can run, whatever their own channels are."""

K = TypeVar("K", bound=Hashable)


def _counted(before: dict[K, float], keys: Iterable[K], passed: float) -> dict[K, float]:
    """Add the seconds to the keys that were there before, start the new ones, and drop the rest."""
    return {key: before[key] + passed if key in before else 0.0 for key in keys}


class NodeOutages(LeaderTask):
    """Counts on every member, and raises and ends the alerts on the leader."""

    interval_seconds = 2.0
    needs_quorum = True

    def __init__(self, *, name: str, replica: ReplicatedState, clock: Clock) -> None:
        super().__init__(replica, clock)
        self._by = f"node:{name}"
        self._counted_at = clock.monotonic()
        self._down_seconds: dict[tuple[str, datetime], float] = {}
        """By the name of an unreported node and the time at which it went down."""
        self._recovering_seconds: dict[str, float] = {}
        """By outage, the time since the first of its nodes came back."""

    def is_idle(self) -> bool:
        state = self._replica.state
        is_counting = self._down_seconds or self._recovering_seconds
        return not (is_counting or unreported_nodes(state) or open_outages(state))

    def stand_by(self) -> None:
        self._count()

    async def step(self, status: ReplicaStatus) -> None:
        self._count()
        for outage_id in self._recoveries_due():
            await self._replica.propose(
                RecoverNodes(at=self._now(), by=self._by, term=status.term, outage_id=outage_id)
            )
        if names := self._alert_due():
            jobs = await _jobs_without_node(self._replica.state, names)
            await self._replica.propose(
                RaiseNodeAlert(
                    at=self._now(),
                    by=self._by,
                    term=status.term,
                    nodes=tuple(sorted(names)),
                    jobs=tuple(nsmallest(JOBS_NAMED, jobs)),
                    more_jobs=max(0, len(jobs) - JOBS_NAMED),
                )
            )

    def log_failure(self, error: CronCordError) -> None:
        log.warning("could not record a node alert: %s", error, extra={"action": "notify_failed"})

    def _now(self) -> datetime:
        return to_milliseconds(self._clock.now())

    def _count(self) -> None:
        state = self._replica.state
        now = self._clock.monotonic()
        # A member that was suspended saw nothing in that time.
        passed = min(now - self._counted_at, 2 * self.interval_seconds)
        self._counted_at = now
        if not self._replica.status().has_quorum:  # its state may be outdated
            return
        down = ((name, it.changed_at) for name, it in unreported_nodes(state).items())
        self._down_seconds = _counted(self._down_seconds, down, passed)
        recovering = (
            it.id
            for it in open_outages(state)
            if not all(is_down(state, name) for name in it.nodes)
        )
        self._recovering_seconds = _counted(self._recovering_seconds, recovering, passed)

    def _alert_due(self) -> set[str]:
        counted = self._down_seconds
        names = {name for (name, _), seconds in counted.items() if seconds >= DOWN_SECONDS}
        may_wait = max(counted.values(), default=0.0) < DOWN_SECONDS + GATHER_SECONDS
        return set() if may_wait and len(names) < len(counted) else names

    def _recoveries_due(self) -> list[str]:
        state = self._replica.state
        return [
            it.id
            for it in open_outages(state)
            if not any(is_down(state, name) for name in it.nodes)
            or self._recovering_seconds.get(it.id, 0.0) >= GATHER_SECONDS
        ]


async def _jobs_without_node(state: ClusterState, names: Collection[str]) -> list[str]:
    """Return the names of the jobs that would run on these nodes and that no other node takes."""
    admission = Admission.from_reports(state)
    found = []
    async for job in paced([it for it in state.jobs.values() if not it.spec.paused]):
        needs = Requirements.of(state, job)
        is_blocked = admission.candidates(needs) == Blocked(Reason.NODE_DOWN)
        if is_blocked and any(node.name in names for node in admission.eligible(needs)):
            found.append(job.name)
    return found
