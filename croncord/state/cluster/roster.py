"""Cluster membership from the replicated state, copied for the Raft engine's thread.

The state is authoritative, and Raft's own membership follows it. The engine runs on another thread,
so it gets a new copy whenever the membership changes.
"""

from collections.abc import Collection, Mapping

import msgspec

from croncord.domain.feature_level import LEVEL
from croncord.domain.node_model import Node, RemovedNode


class Roster(msgspec.Struct, frozen=True):
    """The members' disks and addresses, and the permanently removed disks."""

    disks: Mapping[str, str]
    """Disk ID by admitted node; empty if the node has not reported its disk yet."""
    addresses: Mapping[str, str]
    """Last known Raft address of each node; newer than the one in the Raft log."""
    removed: Mapping[str, str]
    """Former node name by removed disk."""
    level: int = LEVEL
    """The cluster feature level. A release that does not support it must not participate."""
    cluster_id: str = ""

    def admits(self, name: str, disk: str) -> bool:
        """Check whether a joining node was admitted with this disk."""
        return name in self.disks and self.disks[name] in ("", disk) and disk not in self.removed

    def leaving(self, members: Collection[str]) -> list[str]:
        """Return the voters that the state has removed but Raft still counts."""
        gone = set(self.removed.values()) - self.disks.keys()
        return sorted(gone.intersection(members))

    def refused(self, members: Collection[str]) -> frozenset[str]:
        """Return the disks whose connections are rejected.

        A disk that is being removed stays connected until Raft no longer counts it, so that a
        leader can hand over first. That does not apply if another disk already has its name.
        """
        return frozenset(
            disk for disk, name in self.removed.items() if name not in members or name in self.disks
        )


def roster_of(
    nodes: Mapping[str, Node],
    removed: Mapping[str, RemovedNode],
    level: int = LEVEL,
    cluster_id: str = "",
) -> Roster:
    """Build the roster from the state's tables. Workers are excluded."""
    members = [node for node in nodes.values() if node.role != "worker"]
    return Roster(
        {node.name: node.disk for node in members},
        {node.name: node.raft for node in members},
        {disk: record.name for disk, record in removed.items()},
        level,
        cluster_id,
    )


def disk_name(identity: int) -> str:
    """Format a disk ID as it is stored in the replicated state; empty for none."""
    return f"{identity:014x}" if identity else ""
