# Replicated state: CONTRIBUTING.md says how to change it.
"""Named locks and semaphores: `db` allows one run at a time, `db:3` allows three.

The smallest limit among the holders and the new run applies. A job that declares `db` therefore
holds it exclusively, whatever other jobs declare.
"""

from collections.abc import Mapping


def parse_lock(lock: str) -> tuple[str, int]:
    """Split `db:3` into the lock's name and its maximum number of holders."""
    name, _, limit = lock.partition(":")
    return name, int(limit) if limit else 1


def has_room(limit: int, holders: Mapping[str, int]) -> bool:
    """Return whether another run may take the lock; `holders` maps runs to their limits."""
    return len(holders) < min([limit, *holders.values()])
