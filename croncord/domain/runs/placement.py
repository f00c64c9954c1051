# Replicated state: CONTRIBUTING.md says how to change it.
"""Node selection: the nodes that match a job's target, and the choice among them."""

from collections.abc import Iterable, Mapping, Sequence

from croncord.domain.model import JobSpec, Strategy, Target
from croncord.domain.node_model import Node
from croncord.domain.runs.stable_hash import stable_hash


def overlap_scope(target: Target, node_name: str) -> str:
    """Return the scope of the concurrency policy: the node for per-node jobs, else empty."""
    return node_name if target.every_node or target.on_join or target.on_boot else ""


def cleared_scopes(spec: JobSpec, node_name: str) -> set[str]:
    """Return the scopes whose failures a success on a node clears.

    A failure without a node, such as a skipped step, ends on any node. That of a run group does not.
    """
    scope = overlap_scope(spec.target, node_name)
    return {scope} if spec.has_groups else {"", scope}


def is_in_target(target: Target, nodes: Mapping[str, Node], name: str) -> bool:
    return name in nodes and matches(target, nodes[name])


def named_nodes(target: Target, nodes: Mapping[str, Node]) -> Iterable[Node]:
    """Return the nodes that can match: those that the target names, or all if it names none."""
    if not target.nodes:
        return nodes.values()
    return [nodes[name] for name in dict.fromkeys(target.nodes) if name in nodes]


def matches(target: Target, node: Node) -> bool:
    """Return whether the node matches the target.

    A stored target can have whitespace around its labels, which nodes strip from theirs.
    """
    if node.joining or (target.nodes and node.name not in target.nodes):
        return False
    has = node.labels.get
    return all(
        has(key) == value or has(key.strip()) == value.strip()
        for key, value in target.labels.items()
    )


def choose_node(
    candidates: Sequence[str], strategy: Strategy, loads: Mapping[str, int], key: str, run_id: str
) -> str:
    """Pick one of the candidates, which must not be empty.

    `key` is stable per job, so `hash` keeps a job on one node while that node is up. `random`
    depends on the run ID. The other strategies pick the smallest of `loads` and break ties by the
    run ID. For `least_loaded`, the load is the number of assigned runs; for `spread`, see
    `spread_loads`.
    """
    if len(candidates) == 1:
        return candidates[0]
    if strategy == "hash":
        return max(candidates, key=lambda name: stable_hash(key, name))
    if strategy != "random":
        least = min(loads.get(name, 0) for name in candidates)
        candidates = [name for name in candidates if loads.get(name, 0) == least]
    return candidates[stable_hash(run_id) % len(candidates)]


def spread_loads(assigned: Mapping[str, int], last: Sequence[str]) -> dict[str, int]:
    """Return loads that prefer the fewest runs of the job, then the least recently used node.

    `assigned` counts the job's assigned runs per node. `last` lists the nodes of its recent runs,
    newest last.
    """
    rank = {name: place for place, name in enumerate(last, 1)}
    names = assigned.keys() | rank.keys()
    return {name: assigned.get(name, 0) * (len(last) + 1) + rank.get(name, 0) for name in names}
