# Replicated state: CONTRIBUTING.md says how to change it.
"""Decisions that need only values: retry delays, what overlaps, which node, which copies. Pure.

**Copies of an output**, in BookKeeper's terms for one attempt: the *ensemble* is its replica set, every
member is to have all of it, and what a majority has on disk, the *ack quorum*, is confirmed. A recovery
that hears from so many members that none of the possible ack quorums is left out finds all that was
confirmed.

When members come and go, every node finds the same new keepers without asking: a member that was removed
is replaced by the next one in the run's own order (rendezvous hashing, Thaler and Ravishankar 1998), so
each removal moves only the outputs that the removed node had.
"""

import hashlib
from collections.abc import Collection, Iterable, Mapping, Sequence

from croncord.domain.model import Node, Retries, Strategy, Target

REPLICAS = 3
"""How many nodes keep a run's output, the executing one included."""


def retry_delay_seconds(retries: Retries, failed_attempt: int) -> float | None:
    """How long to wait before the next attempt; None when there is none."""
    if failed_attempt > retries.count:
        return None
    delay = retries.delay_seconds * retries.backoff ** (failed_attempt - 1)
    return min(delay, float(retries.max_delay_seconds))


def jitter_seconds(limit_seconds: int, job_id: str, nominal_ms: int) -> float:
    """Delay of a tick within [0, limit), the same whoever computes it, in whole milliseconds."""
    if limit_seconds == 0:
        return 0.0
    return _hash(job_id, str(nominal_ms)) % (limit_seconds * 1000) / 1000


def overlap_scope(target: Target, node_name: str) -> str:
    """Return what a job's runs overlap with: all of its runs, or those for one node where each has its own."""
    return node_name if target.every_node or target.on_join or target.on_boot else ""


def matches(target: Target, node: Node, *, exactly: bool = False) -> bool:
    """Whether the job may run on the node at all.

    Release 0.1.0 kept the blanks around labels and compared them too. Targets still have them, nodes
    lose theirs at their next start.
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
    """Pick one of the candidates (at least one).

    `key` is stable per job: `hash` keeps a job on one node while that is up. `random` follows the
    run id. The others take the node with the smallest of `loads`, ties broken by the run id: for
    `least_loaded` that is what each node has in hand, for `spread` see `spread_loads`.
    """
    if strategy == "hash":
        return max(candidates, key=lambda name: _hash(key, name))
    if strategy != "random":
        least = min(loads.get(name, 0) for name in candidates)
        candidates = [name for name in candidates if loads.get(name, 0) == least]
    return candidates[_hash(run_id) % len(candidates)]


def spread_loads(in_hand: Mapping[str, int], last: Sequence[str]) -> dict[str, int]:
    """Return loads that spread a job: fewest of its own runs first, then the longest unused node.

    `in_hand` counts the job's runs on each node, `last` names where its last runs went, the newest
    last.
    """
    rank = {name: place for place, name in enumerate(last, 1)}
    names = in_hand.keys() | rank.keys()
    return {name: in_hand.get(name, 0) * (len(last) + 1) + rank.get(name, 0) for name in names}


def choose_replicas(run_id: str, executor: str, up: Sequence[str]) -> tuple[str, ...]:
    """Nodes that keep the output: the executor, then others by rendezvous hashing (Thaler, Ravishankar)."""
    others = sorted(
        (name for name in up if name != executor),
        key=lambda name: _hash(run_id, name),
        reverse=True,
    )
    return (executor, *others[: REPLICAS - 1])


def keepers(run_id: str, replicas: Sequence[str], members: Collection[str]) -> tuple[str, ...]:
    """Return the nodes that should hold a copy, those of the replica set first."""
    kept = tuple(name for name in replicas if name in members)
    if not kept:
        return ()  # nobody is left to copy it from
    others = [name for name in members if name not in kept]
    _, *following = choose_replicas(run_id, "", others)
    return kept + tuple(following[: max(0, REPLICAS - len(kept))])


def ack_quorum(ensemble: int) -> int:
    """Return how many of so many members must have a byte on disk before it is confirmed."""
    return ensemble // 2 + 1


def recovery_quorum(ensemble: int) -> int:
    """Return how many members a recovery must hear from to miss nothing that was confirmed."""
    return max(1, ensemble - ack_quorum(ensemble) + 1)


def confirmed(durable: Iterable[int], ensemble: int) -> int:
    """Return how much is confirmed, given how much each member that answered has on disk."""
    found = sorted(durable, reverse=True)
    needed = ack_quorum(ensemble)
    return found[needed - 1] if len(found) >= needed else 0


def _hash(*parts: str) -> int:
    digest = hashlib.blake2b("\x00".join(parts).encode(), digest_size=8).digest()
    return int.from_bytes(digest)
