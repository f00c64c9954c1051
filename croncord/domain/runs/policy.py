# Replicated state: CONTRIBUTING.md says how to change it.
"""Pure policies: retry delays, jitter, overlap scopes, node selection and log replication.

Log replication uses BookKeeper's terms. The *ensemble* is an attempt's replica set, and each of its
members should store the whole log. Data is confirmed once a majority, the *ack quorum*, has it on
disk. A recovery finds all confirmed data if the members that respond intersect every possible ack
quorum.

After a membership change, every node computes the same replicas without coordination. A removed
member is replaced by the next one in the run's own order (rendezvous hashing, Thaler and
Ravishankar 1998), so a removal moves only the logs that the removed node had.
"""

import hashlib
from collections.abc import Collection, Iterable, Mapping, Sequence

from croncord.domain.model import Node, Retries, Strategy, Target

REPLICAS = 3
"""Number of nodes that store a run's logs, including the executing node."""


def retry_delay_seconds(retries: Retries, failed_attempt: int) -> float | None:
    """Return the delay before the next attempt, or None if no retries are left."""
    if failed_attempt > retries.count:
        return None
    delay = retries.delay_seconds * retries.backoff ** (failed_attempt - 1)
    return min(delay, float(retries.max_delay_seconds))


def jitter_seconds(limit_seconds: int, job_id: str, nominal_ms: int) -> float:
    """Return a deterministic delay in [0, limit), with millisecond resolution."""
    if limit_seconds == 0:
        return 0.0
    return _hash(job_id, str(nominal_ms)) % (limit_seconds * 1000) / 1000


def overlap_scope(target: Target, node_name: str) -> str:
    """Return the scope of the concurrency policy: the node for per-node jobs, else empty."""
    return node_name if target.every_node or target.on_join or target.on_boot else ""


def matches(target: Target, node: Node, *, exactly: bool = False) -> bool:
    """Return whether the node matches the target.

    Release 0.1.0 kept and compared whitespace around labels. Targets still have it, whereas nodes
    strip it at their next start.
    """
    if node.joining or (target.nodes and node.name not in target.nodes):
        return False
    has = node.labels.get
    return all(
        has(key) == value or (not exactly and has(key.strip()) == value.strip())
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
    if strategy == "hash":
        return max(candidates, key=lambda name: _hash(key, name))
    if strategy != "random":
        least = min(loads.get(name, 0) for name in candidates)
        candidates = [name for name in candidates if loads.get(name, 0) == least]
    return candidates[_hash(run_id) % len(candidates)]


def spread_loads(in_hand: Mapping[str, int], last: Sequence[str]) -> dict[str, int]:
    """Return loads that prefer the fewest runs of the job, then the least recently used node.

    `in_hand` counts the job's assigned runs per node. `last` lists the nodes of its recent runs,
    newest last.
    """
    rank = {name: place for place, name in enumerate(last, 1)}
    names = in_hand.keys() | rank.keys()
    return {name: in_hand.get(name, 0) * (len(last) + 1) + rank.get(name, 0) for name in names}


def choose_replicas(run_id: str, executor: str, up: Sequence[str]) -> tuple[str, ...]:
    """Return the nodes that store the logs: the executor, then others by rendezvous hashing."""
    others = sorted(
        (name for name in up if name != executor),
        key=lambda name: _hash(run_id, name),
        reverse=True,
    )
    return (executor, *others[: REPLICAS - 1])


def keepers(run_id: str, replicas: Sequence[str], members: Collection[str]) -> tuple[str, ...]:
    """Return the nodes that should hold a copy, starting with those of the replica set."""
    kept = tuple(name for name in replicas if name in members)
    if not kept:
        return ()  # no node is left to copy from
    others = [name for name in members if name not in kept]
    _, *following = choose_replicas(run_id, "", others)
    return kept + tuple(following[: max(0, REPLICAS - len(kept))])


def ack_quorum(ensemble: int) -> int:
    """Return how many members must have data on disk before it is confirmed."""
    return ensemble // 2 + 1


def recovery_quorum(ensemble: int) -> int:
    """Return how many members must respond for a recovery to find all confirmed data."""
    return max(1, ensemble - ack_quorum(ensemble) + 1)


def confirmed(durable: Iterable[int], ensemble: int) -> int:
    """Return the confirmed length, given the length on disk of each responding member."""
    found = sorted(durable, reverse=True)
    needed = ack_quorum(ensemble)
    return found[needed - 1] if len(found) >= needed else 0


def _hash(*parts: str) -> int:
    digest = hashlib.blake2b("\x00".join(parts).encode(), digest_size=8).digest()
    return int.from_bytes(digest)
