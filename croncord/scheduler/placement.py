"""Placement: selection of a run's node from those that the admission rules allow. Pure."""

from collections import Counter
from collections.abc import Container
from datetime import timedelta
from typing import Final

import msgspec

from croncord.domain.capabilities import required_capabilities
from croncord.domain.jobs.eligibility import is_expected, may_run
from croncord.domain.model import Job
from croncord.domain.node_model import Node
from croncord.domain.runs.lifecycle import Reason
from croncord.domain.runs.log_replicas import choose_replicas
from croncord.domain.runs.placement import choose_node, named_nodes, overlap_scope, spread_loads
from croncord.domain.runs.record import Run
from croncord.domain.runs.start_window import LATE_AFTER_SECONDS
from croncord.scheduler.admission import (
    Admission,
    Blocked,
    Conditions,
    Requirements,
    check_availability,
)
from croncord.scheduler.obstacles import Obstacle, obstacle_for, obstacle_of
from croncord.scheduler.planner_input import PlannerInput
from croncord.state.cluster.worker_orders import is_worker, members_of
from croncord.state.state import ClusterState

RESTART_GRACE: Final = timedelta(seconds=LATE_AFTER_SECONDS)
"""How long after a node's last report its every-node runs wait for it. They are no misfires yet."""


class Placed(msgspec.Struct, frozen=True):
    """The node that executes a run, and the nodes that store its logs."""

    node: str
    replicas: tuple[str, ...]


class _AllExcept(msgspec.Struct, frozen=True):
    names: Container[object]

    def __contains__(self, name: object) -> bool:
        return name not in self.names


class Placer:
    """Places the runs of one plan, counting each placement toward the node's load."""

    def __init__(
        self, state: ClusterState, facts: PlannerInput, unreachable: frozenset[str]
    ) -> None:
        self._state = state
        self._facts = facts
        self._unreachable = unreachable
        known = Conditions(
            down=unreachable,
            without_cpu_limits=_AllExcept(facts.holding_cpu),
            pressure=facts.pressed,
            leader=facts.leader,
            quiet=facts.quiet,
            clock_offsets_ms=facts.offsets_ms,
            users=facts.users,
            faults=facts.faults,
        )
        self._admission = Admission(state, known)
        self.reserved_tags = self._admission.reserved_tags
        self._alive = [name for name in members_of(state) if name not in unreachable]
        self._assigned: dict[str, list[str]] = {}
        """By job, the nodes to which this plan has assigned its runs."""

    def matching(self, job: Job) -> list[Node]:
        """Return the nodes that are eligible for the job, up or not, in name order."""
        return self._admission.eligible(Requirements.of(self._state, job))

    def unable(self, job: Job) -> list[Node]:
        """Return the nodes on which an every-node job must run, but that lack a capability."""
        state = self._state
        if not required_capabilities(job.spec, state.secrets):
            return []
        nodes = named_nodes(job.spec.target, state.nodes)
        expected = (it for it in nodes if is_expected(job, it))
        return [it for it in expected if not may_run(job, it, state.secrets)]

    def obstacle_for(self, job: Job, target: str = "") -> Obstacle | None:
        """Return why no node, or not `target`, can take a run of the job now."""
        return obstacle_for(self._admission, Requirements.of(self._state, job, target))

    def obstacle_of(self, run: Run) -> Obstacle | None:
        """Return why nodes keep an active run from starting or ending."""
        return obstacle_of(self._admission, run)

    def lacks_node(self, job: Job, target: str = "") -> bool:
        """Whether no node, or not `target`, could take a run of the job even if it were idle."""
        found = self._admission.candidates(Requirements.of(self._state, job, target))
        return isinstance(found, Blocked) and found.reason is not Reason.NO_CAPACITY

    def is_passed_over(self, run: Run, job: Job) -> bool:
        """Whether a queued run waits for one unusable node, while the job's next run can start.

        Such a run holds no lock and counts toward no label limit. It is missed if `overlap` would skip
        or replace it.
        """
        if not run.required_node or run.node or overlap_scope(job.spec.target, run.target):
            return False
        return self.lacks_node(job, run.required_node) and not self.lacks_node(job)

    def needs_same_nodes(self, old: Job, job: Job) -> bool:
        """Whether two versions of a job have the same requirements."""
        before, now = (self._admission.key(Requirements.of(self._state, it)) for it in (old, job))
        return before == now and old.spec.target.every_node == job.spec.target.every_node

    def is_leaving(self, node: Node) -> bool:
        """Return `croncord.domain.jobs.eligibility.is_leaving` as it will be after this plan."""
        return bool(node.ephemeral_seconds) and (node.draining or node.name in self._unreachable)

    def is_up(self, node: Node, job: Job) -> bool:
        return not check_availability(node, Requirements(job.spec, ()), self._admission)

    def may_be_restarting(self, node: Node) -> bool:
        """Whether a node is down, but still within `RESTART_GRACE`."""
        if node.name not in self._unreachable or node.draining or node.ephemeral_seconds:
            return False
        # A new leader counts the silence from its election.
        is_recent = node.up or abs(self._facts.now - node.changed_at) <= RESTART_GRACE
        return is_recent and self._facts.silent_seconds[node.name] <= RESTART_GRACE.total_seconds()

    def has_only(self, job: Job, target: str, busy: frozenset[str]) -> bool:
        """Whether a run of the job could go to none but these nodes."""
        found = self._admission.candidates(Requirements.of(self._state, job, target), busy=busy)
        return not isinstance(found, Blocked) and found[0].name in busy

    def place(
        self,
        job: Job,
        run_id: str,
        *,
        target: str = "",
        avoid: str = "",
        busy: frozenset[str] = frozenset(),
    ) -> Placed | Reason:
        """Choose a node, or return the reason why there is none.

        `target` requires that node; `avoid` and `busy` are used only if there is no alternative.
        """
        free = self._admission.admit(Requirements.of(self._state, job, target), avoid, busy)
        if isinstance(free, Blocked):
            return free.reason
        strategy = job.spec.target.strategy
        if strategy == "spread":
            loads = self._spread(job)
        else:
            loads = {it.name: self._admission.load_of(it.name) for it in free}
        name = choose_node([node.name for node in free], strategy, loads, job.id, run_id)
        node = self._state.nodes[name]
        self._admission.add_load(node)
        self._assigned.setdefault(job.id, []).append(name)
        avoid_replicas = self._facts.with_disk_problems
        replicas = choose_replicas(run_id, self._writer(node), self._alive, avoid=avoid_replicas)
        return Placed(name, replicas)

    def _writer(self, node: Node) -> str:
        """Return the member that writes the logs of a run on this node, which may be a worker."""
        if not is_worker(node):
            return node.name
        member = self._facts.members_of_workers.get(node.name, "")
        first = member if member in self._alive else self._facts.leader
        with_room = (it for it in (first, *self._alive) if it not in self._facts.with_disk_problems)
        return next(with_room, first)

    def _spread(self, job: Job) -> dict[str, int]:
        assigned = self._assigned.get(job.id, [])
        runs = self._state.runs_with_node(job.id)
        active_counts = Counter([*(run.node for run in runs if run.node), *assigned])
        past = [*self._state.recent.get(job.id, ()), *sorted(runs, key=lambda run: run.id)]
        return spread_loads(active_counts, [*(run.node for run in past if run.node), *assigned])
