# Replicated state: CONTRIBUTING.md says how to change it.
"""What a node inherits from the previous node of its name."""

from typing import NamedTuple

import msgspec

from croncord.domain.node_model import Node, NodeRole, RemovedNode
from croncord.state.adoptions.table import ADOPTIONS
from croncord.state.state import ClusterState


class FormerNode(NamedTuple):
    """The last node with some name. It may still be listed, or have been removed."""

    role: NodeRole
    service_user: str
    """Empty if the node never reported it."""
    only_for: tuple[str, ...]
    assigned_labels: dict[str, str]


def former_node(state: ClusterState, name: str) -> FormerNode | None:
    """Return what a new node with this name replaces. An ephemeral worker leaves nothing."""
    if node := state.nodes.get(name):
        return None if node.ephemeral_seconds else _of_node(state, node)
    record = state.removed.last_named(name)
    if record is None or record.has_deregistered:
        return None
    return FormerNode(
        # A stored record can lack the role. Then only its keys show that a node was a worker.
        role=record.role or ("worker" if record.revocations else "auto"),
        service_user=record.service_user,
        only_for=record.only_for,
        assigned_labels=record.assigned_labels or {},
    )


def adopted_count(state: ClusterState, name: str) -> int:
    """Return how many cron jobs and timers the cluster runs for the host with this node name."""
    return sum(it.node == name and it.is_owned for it in ADOPTIONS.of(state).values())


def with_inheritance(state: ClusterState, record: RemovedNode, node: Node) -> RemovedNode:
    """Return the record of a node's removal with what its replacement inherits."""
    former = _of_node(state, node)
    return msgspec.structs.replace(
        record,
        role=former.role,
        service_user=former.service_user,
        only_for=former.only_for,
        assigned_labels=former.assigned_labels or None,
    )


def _of_node(state: ClusterState, node: Node) -> FormerNode:
    user = node.service_user
    # A replacement that never started has reported no user, so its predecessor's still applies.
    if node.joining and (record := state.removed.last_named(node.name)):
        user = record.service_user
    has_assigned_labels = node.role == "worker" and node.has_assigned_labels
    return FormerNode(node.role, user, node.only_for, node.labels if has_assigned_labels else {})
