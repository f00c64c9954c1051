# Replicated state: CONTRIBUTING.md says how to change it.
"""The nodes that a restore or `cluster recover` has dropped, and that are expected to join again."""

from datetime import datetime, timedelta
from typing import Final

from msgspec.structs import replace

from croncord.domain.node_model import RemovedNode
from croncord.state.command import Command
from croncord.state.notifications.cluster_problems import CHECKED_SINCE
from croncord.state.state import ClusterState

BY_RESTORE: Final = "restore"
BY_RECOVER: Final = "recover"
_NOT_BY_A_USER: Final = (BY_RESTORE, BY_RECOVER)
_UPGRADE_WITHIN: Final = timedelta(days=1)
"""In a stored state, `CHECKED_SINCE` can be shortly after the restore whose nodes are awaited."""


def awaited_nodes(state: ClusterState) -> dict[str, RemovedNode]:
    """Return the records of the nodes that have neither returned nor been removed, sorted by name."""
    names = sorted({it.name for it in state.removed.values() if it.by in _NOT_BY_A_USER})
    return {name: record for name in names if (record := awaited_node(state, name))}


def awaited_node(state: ClusterState, name: str) -> RemovedNode | None:
    record = state.removed.last_named(name)
    if record is None:
        return None
    return record if _is_awaited(state, record) else None


def is_returning(state: ClusterState, name: str) -> bool:
    """Whether a node is awaited, or has been admitted but has not started yet."""
    node = state.nodes.get(name)
    if node is None:
        return awaited_node(state, name) is not None
    return node.joining


def _is_awaited(state: ClusterState, record: RemovedNode) -> bool:
    if record.by not in _NOT_BY_A_USER or record.name in state.nodes:
        return False
    # A converted state can have nodes of an old restore that are long gone.
    # After a restore more than a day before the upgrade, only nodes with autonomous jobs count.
    upgraded_at = CHECKED_SINCE.of(state).get("")
    is_old = upgraded_at is not None and record.at < upgraded_at - _UPGRADE_WITHIN
    return not is_old or bool(state.delegations.of_node(record.name))


def have_all_returned(state: ClusterState, since: datetime) -> bool:
    """Whether every node that may have been awaited since then is in the cluster again."""
    records = (it for it in state.removed.values() if it.at >= since or it.by in _NOT_BY_A_USER)
    return all(it.name in state.nodes for it in records)


def stop_awaiting(state: ClusterState, name: str, removal: Command) -> None:
    """Make the name's former hosts removed ones, and take back the jobs that they kept."""
    awaited = awaited_node(state, name)
    for disk, record in [*state.removed.items()]:
        if record.name == name and record.by in _NOT_BY_A_USER:
            at = removal.at if record == awaited else record.at
            state.removed[disk] = replace(record, at=at, by=removal.by)
    for job_id in sorted(state.delegations.of_node(name)):
        owner = state.delegations.of_job(job_id)[name]
        state.delegations.put(replace(owner, outlasts_node=False))
    state.delegations.changed_nodes.add(name)
