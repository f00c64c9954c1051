# Replicated state: CONTRIBUTING.md says how to change it.
"""Worker identities: their keys, and the attributes that the cluster decides for a node."""

from typing import Final

import msgspec

from croncord.domain.model import Instant, Name, Value
from croncord.domain.node_model import Node

WORKER_KEY_SEAL: Final = "worker-key:"


class WorkerKey(Value, frozen=True, kw_only=True):
    """One key of a worker, encrypted with the cluster secret."""

    id: str
    sealed: bytes
    key_id: str
    """Identifies the cluster secret that encrypts it."""
    revocation: bytes
    """Derived from the key, and published only after the worker's removal, to prove the removal."""
    issued_at: Instant


class WorkerIdentity(Value, frozen=True, kw_only=True):
    """The keys of a worker, and the secrets that it has received."""

    name: Name
    current: WorkerKey | None = None
    """None while the worker still authenticates with the cluster secret."""
    pending: WorkerKey | None = None
    """Issued and not used yet. Its first use makes it the current key."""
    retired: WorkerKey | None = None
    """The previous key. Only a copy of the worker's disk can still present it."""
    join_request: str = ""
    """Digest of the join request that `current` was issued for; empty after the first rotation."""
    had_cluster_secret: bool = False
    secrets: tuple[str, ...] = ()
    """The secrets of the runs that were assigned to the worker, sorted."""

    def all_keys(self) -> dict[str, WorkerKey]:
        """Return the keys that are set, by the name of their field."""
        keys = {"current": self.current, "pending": self.pending, "retired": self.retired}
        return {field: key for field, key in keys.items() if key is not None}


class WorkerPolicy(Value, frozen=True, kw_only=True):
    """Cluster-wide rules and facts about the credentials of workers."""

    requires_keys: bool = False
    """Whether workers that join or connect with the cluster secret are rejected."""
    exposed_secret: str = ""
    """Key id of the last cluster secret that a worker has known."""


def seal_name(worker: str, key: str) -> str:
    """Return the name under which a worker's key with that id is encrypted."""
    return f"{WORKER_KEY_SEAL}{worker}:{key}"


def name_matches(pattern: str, name: str) -> bool:
    """Return whether a name fits a join token's pattern: empty, a name, or with one `*`."""
    prefix, star, suffix = pattern.partition("*")
    if not star:
        return pattern in ("", name)
    return name.startswith(prefix) and name[len(prefix) :].endswith(suffix)


def as_admitted(known: Node, reported: Node) -> Node:
    """Return a node's reported attributes, merged with those that the cluster controls."""
    node = msgspec.structs.replace(
        reported,
        joining=False,
        runs_jobs=reported.runs_jobs or reported.role == "worker",
        only_for=known.only_for,
        ephemeral_seconds=known.ephemeral_seconds if reported.role == "worker" else 0,
        join_token=known.join_token,
        instance=known.instance,
        instance_at=known.instance_at,
        has_assigned_labels=False,
        requested_labels=None,
    )
    if known.role != "worker" or reported.role != "worker":
        return node
    if known.joining and not known.has_assigned_labels:
        return node
    is_covered = reported.labels == known.labels or (
        known.has_assigned_labels and reported.labels.items() <= known.labels.items()
    )
    return msgspec.structs.replace(
        node,
        labels=known.labels,
        has_assigned_labels=known.has_assigned_labels and reported.labels != known.labels,
        requested_labels=None if is_covered else reported.labels,
    )
