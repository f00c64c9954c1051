"""Placement: selection of the node for a run. Pure.

The leader takes a run only if no other eligible node is up and has reported recently. A node with
too much clock skew counts as down for new runs.
"""

from collections import Counter
from collections.abc import Mapping
from types import MappingProxyType

import msgspec

from croncord.domain.jobs.eligibility import accepts, exclusions
from croncord.domain.model import Job, Node
from croncord.domain.runs.lifecycle import Reason
from croncord.domain.runs.log_replicas import choose_replicas
from croncord.domain.runs.placement import choose_node, matches, spread_loads
from croncord.state.cluster.reservations import tags_of
from croncord.state.cluster.worker_orders import is_worker, members_of
from croncord.state.state import ClusterState

CLOCK_TOLERANCE_MS = 5000


class Placed(msgspec.Struct, frozen=True):
    """The node that executes a run, and the nodes that store its logs."""

    node: str
    replicas: tuple[str, ...]


class Placer:
    """Places the runs of one plan, counting each placement toward the node's load."""

    def __init__(
        self,
        state: ClusterState,
        *,
        leader: str,
        silent: frozenset[str],
        offsets_ms: Mapping[str, int],
        pressed: frozenset[str] = frozenset(),
        quiet: frozenset[str] = frozenset(),
        holding_cpu: frozenset[str] = frozenset(),
        members_of_workers: Mapping[str, str] = MappingProxyType({}),
    ) -> None:
        """Take the leader's current view of the nodes.

        - `pressed`: up, but under resource pressure; these get no new runs.
        - `quiet`: possibly dead; these get only runs that no other node can take.
        - `holding_cpu`: the only nodes that get runs with `limits.cpu_percent`.
        - `members_of_workers`: the member that each worker is connected to.
        """
        self._state = state
        self._holding_cpu = holding_cpu
        self._pressed = pressed
        self._quiet = quiet
        self._leader = leader
        self._up = [
            node
            for node in state.nodes.values()
            if node.name not in silent
            and not node.draining
            and abs(offsets_ms.get(node.name, 0)) <= CLOCK_TOLERANCE_MS
        ]
        self._alive = [name for name in members_of(state) if name not in silent]
        self._members_of_workers = members_of_workers
        self._loads = {node.name: state.load_of(node.name) for node in self._up}
        self._matching: dict[tuple[object, ...], dict[str, Node]] = {}
        """The eligible nodes, by a target's names and labels and a job's relevant tags."""
        self.reserved_tags = frozenset(
            tag for node in state.nodes.values() for tag in node.only_for
        )
        self._silent = silent
        self._assigned: dict[str, list[str]] = {}
        """By job, the nodes to which this plan has assigned its runs."""
        self._label_loads = dict.fromkeys(state.label_limits, 0)
        for node in state.nodes.values() if self._label_loads else ():
            for label in self._limited(node):
                self._label_loads[label] += state.load_of(node.name)

    def matching(self, job: Job) -> Mapping[str, Node]:
        """Return the nodes that are eligible for the job, up or not, in name order."""
        target, nodes = job.spec.target, self._state.nodes
        tags = self.reserved_tags.intersection(tags_of(self._state, job))
        key = (target.nodes, tags, *target.labels.items())
        if key not in self._matching:
            found = (name for name in sorted(nodes) if matches(target, nodes[name]))
            self._matching[key] = {
                name: nodes[name] for name in found if accepts(nodes[name], tags)
            }
        return self._matching[key]

    def exclusions(self, job: Job, target: str = "") -> str:
        """Explain why the matching nodes, or only `target`, do not accept the job."""
        nodes = (node for node in self._state.nodes.values() if target in ("", node.name))
        return exclusions(job.spec.target, tags_of(self._state, job), nodes)

    def is_leaving(self, node: Node) -> bool:
        """Return `croncord.domain.jobs.eligibility.is_leaving` as it will be after this plan."""
        return bool(node.ephemeral_seconds) and (node.draining or node.name in self._silent)

    def is_up(self, name: str) -> bool:
        """Whether the node may get new runs."""
        return name in self._loads

    def place(self, job: Job, run_id: str, *, target: str = "", avoid: str = "") -> Placed | Reason:
        """Choose a node, or return the reason why there is none.

        The reason is no_target, limit_unsupported, node_down or no_capacity. `target` requires that
        node; `avoid` is used only if there is no alternative.
        """
        found = self.matching(job)
        members = [found[target]] if target in found else [] if target else list(found.values())
        if not members:
            return Reason.NO_TARGET
        if job.spec.limits.cpu_percent is not None:
            members = [node for node in members if node.name in self._holding_cpu]
            if not members:
                return Reason.LIMIT_UNSUPPORTED
        up = [node for node in members if self.is_up(node.name)]
        if not up:
            return Reason.NODE_DOWN
        up = [node for node in up if node.name not in self._pressed]
        if not up:
            return Reason.NO_CAPACITY
        responsive = [n for n in up if n.name == self._leader or n.name not in self._quiet]
        up = responsive or up
        followers = [node for node in up if node.name != self._leader]
        elsewhere = [node for node in followers if node.name != avoid]
        eligible = elsewhere or followers or up
        free = {node.name: node for node in eligible if self._has_room(node)}
        if not free:
            return Reason.NO_CAPACITY
        strategy = job.spec.target.strategy
        loads = self._spread(job) if strategy == "spread" else self._loads
        name = choose_node(sorted(free), strategy, loads, job.id, run_id)
        self._loads[name] += 1
        self._assigned.setdefault(job.id, []).append(name)
        for label in self._limited(free[name]):
            self._label_loads[label] += 1
        return Placed(name, choose_replicas(run_id, self._writer(free[name]), self._alive))

    def _writer(self, node: Node) -> str:
        """Return the member that writes the logs of a run on this node, which may be a worker."""
        if not is_worker(node):
            return node.name
        member = self._members_of_workers.get(node.name, "")
        return member if member in self._alive else self._leader

    def _has_room(self, node: Node) -> bool:
        if node.max_runs and self._loads[node.name] >= node.max_runs:
            return False
        limits = self._state.label_limits
        return all(self._label_loads[label] < limits[label] for label in self._limited(node))

    def _limited(self, node: Node) -> list[str]:
        """Return the node's labels that have a concurrency limit."""
        if not self._label_loads:
            return []
        labels = (f"{key}={value}" for key, value in node.labels.items())
        return [label for label in labels if label in self._label_loads]

    def _spread(self, job: Job) -> dict[str, int]:
        assigned = self._assigned.get(job.id, [])
        runs = self._state.active_runs(job.id)
        active_counts = Counter([*(run.node for run in runs if run.node), *assigned])
        past = [*self._state.recent.get(job.id, ()), *sorted(runs, key=lambda run: run.id)]
        return spread_loads(active_counts, [*(run.node for run in past if run.node), *assigned])
