# Replicated state: CONTRIBUTING.md says how to change it.
"""The nodes that store a run's logs, and their quorums.

Log replication uses BookKeeper's terms. The *ensemble* is an attempt's replica set, and each of its
members should store the whole log. Data is confirmed once a majority, the *ack quorum*, has it on
disk. A recovery finds all confirmed data if the members that respond intersect every possible ack
quorum.

After a membership change, every node computes the same replicas without coordination. A removed
member is replaced by the next one in the run's own order (rendezvous hashing, Thaler and
Ravishankar 1998), so a removal moves only the logs that the removed node had.
"""

from collections.abc import Collection, Iterable, Sequence

from croncord.domain.runs.stable_hash import stable_hash

REPLICAS = 3
"""Number of nodes that store a run's logs, including the executing node."""


def choose_replicas(
    run_id: str, executor: str, up: Sequence[str], avoid: Collection[str] = ()
) -> tuple[str, ...]:
    """Return the nodes that store the logs: the executor, then others by rendezvous hashing.

    Those in `avoid` are chosen only if there are too few others.
    """
    others = sorted(
        (name for name in up if name != executor),
        key=lambda name: (name not in avoid, stable_hash(run_id, name)),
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


def possible_holders(run_id: str, replicas: Sequence[str], members: Collection[str]) -> list[str]:
    """Return the nodes to read a log from.

    After the whole replica set was removed, any member may have a copy from before that.
    """
    now = keepers(run_id, replicas, members) or (members if replicas else ())
    return list(dict.fromkeys((*replicas, *now)))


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
