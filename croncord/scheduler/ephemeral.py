"""Deregistration of departed ephemeral workers, and handling of their queued runs. Pure.

A new leader starts each worker's timeout again, so a cluster outage removes no workers. A worker that
has left gets no run of an every-node job and is not counted in `CRONCORD_SHARD_COUNT`. If no node is
left, the run is `missed`.
"""

from collections import Counter
from collections.abc import Iterator
from datetime import timedelta
from functools import cached_property
from itertools import islice
from typing import Final

from croncord.domain.node_model import Node
from croncord.domain.runs.lifecycle import Reason, RunState, Trigger
from croncord.domain.runs.record import Run
from croncord.scheduler.placement import Placer
from croncord.scheduler.planner_input import PlannerInput
from croncord.state.cluster.nodes import RemoveNode
from croncord.state.state import ClusterState

RECONNECT_TIME: Final = timedelta(seconds=20)
"""A new leader deregisters no worker before this: workers may still be trying other members."""
FIRST_CONNECTION_SECONDS: Final = 60
"""Minimum time for a worker to connect after joining, even if its timeout is shorter."""
_BATCH_SIZE: Final = 20
"""Deregistrations per plan, so that a large scale-in does not delay scheduled runs."""


def deregistrations(state: ClusterState, facts: PlannerInput) -> Iterator[RemoveNode]:
    """Yield removals for the workers that have been unreachable for their whole timeout."""
    if facts.led_since is not None and facts.now - facts.led_since < RECONNECT_TIME:
        return
    expired = (node.name for node in state.nodes.index.down.values() if _has_expired(node, facts))
    for name in islice(expired, _BATCH_SIZE):
        yield RemoveNode(at=facts.now, by=facts.by, name=name, deregisters=True)


def _has_expired(node: Node, facts: PlannerInput) -> bool:
    if not node.ephemeral_seconds:
        return False
    down_seconds = (facts.now - node.changed_at).total_seconds()
    timeout = max(node.ephemeral_seconds, FIRST_CONNECTION_SECONDS if node.joining else 0)
    return min(down_seconds, facts.silent_seconds[node.name]) >= timeout


class Departures:
    """Decides, for one plan, the result of queued runs that target a departed worker."""

    def __init__(self, state: ClusterState, placer: Placer) -> None:
        self._state = state
        self._placer = placer
        self._left: Counter[tuple[str, str]] = Counter()
        """Number of runs ended as `node_left`, by job and workflow run, including those of this
        plan."""

    def queued_runs(self) -> Iterator[Run]:
        """Yield the queued runs that `end_of` may end."""
        for name, runs in self._state.queued_by_target().items():
            if self._has_left(name):
                yield from runs.values()

    def end_of(self, run: Run, *, is_too_late: bool) -> tuple[RunState, Reason] | None:
        """Return how a pending run ends now, or None if it is handled like any other."""
        if not run.target or run.is_later or not self._has_left(run.target):
            return None
        is_gone = run.target not in self._state.nodes
        if not run.attempts and not run.rerun_of:
            if run.shard_count > 1:
                return self._end_of_share(run)
            is_join_or_boot = run.trigger is Trigger.EVERY_NODE and bool(run.by)
            if is_join_or_boot and (is_gone or is_too_late):
                return RunState.SKIPPED, Reason.NODE_LEFT
        return (RunState.MISSED, Reason.NODE_DOWN) if is_gone else None

    def _has_left(self, name: str) -> bool:
        node = self._state.nodes.get(name)
        return name in self._deregistered if node is None else self._placer.is_leaving(node)

    def _end_of_share(self, run: Run) -> tuple[RunState, Reason]:
        """End one node's run of an every-node job. It is missed if all other nodes left too."""
        key = (run.job_id, run.flow_id)
        if key not in self._left:
            earlier = self._state.result_of(run.job_id).latest.values()
            self._left[key] = sum(it.node_left and it.flow == run.flow_id for it in earlier)
        self._left[key] += 1
        if self._left[key] == run.shard_count:
            return RunState.MISSED, Reason.NO_TARGET
        return RunState.SKIPPED, Reason.NODE_LEFT

    @cached_property
    def _deregistered(self) -> set[str]:
        newest = {it.name: it.has_deregistered for it in self._state.removed.values()}
        return {name for name, has_deregistered in newest.items() if has_deregistered}
