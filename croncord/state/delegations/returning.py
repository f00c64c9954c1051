# Replicated state: CONTRIBUTING.md says how to change it.
"""Gives a node that joins again the delegations of its name, so that it can report their runs.

They are recalled, so the node's final report ends them, and new ones begin as usual.

After `node remove`, the times up to the removal are lost. Later ones are queued or missed, although
a host that is cut off still starts them. Its reports replace those records too.
"""

from collections.abc import Iterable
from datetime import datetime

from msgspec.structs import replace

from croncord.domain.delegation import Delegation
from croncord.domain.jobs.eligibility import may_run
from croncord.domain.model import Job
from croncord.domain.node_model import Node
from croncord.state.state import ClusterState, FeatureTable

OF_REMOVED_NODES = FeatureTable("delegations_of_removed_nodes", Delegation)
"""By `Delegation.key`, those that the removal of their nodes has ended."""


def given_to(node: Node, owner: Delegation, at: datetime) -> Delegation:
    """Return the delegation of a former node as that of the one which now has its name."""
    return replace(
        owner,
        disk=node.disk,
        terms=replace(owner.terms, is_recalled=True),
        outlasts_node=False,
        left_at=owner.left_at or at,
    )


def jobs_left_with(state: ClusterState, disk: str) -> list[str] | None:
    """Return the IDs of the jobs that a removed disk may still start; None if it is not removed."""
    removal = state.removed.get(disk)
    if removal is None:
        return None
    return sorted(
        it.job_id for it in state.delegations.of_node(removal.name).values() if it.disk == disk
    )


def keep_for_return(state: ClusterState, ended: Iterable[Delegation], at: datetime) -> None:
    """Remember these for as long as the cluster remembers their disks and jobs."""
    table = OF_REMOVED_NODES.of(state)
    for owner in ended:
        table[owner.key] = replace(owner, left_at=owner.left_at or at)
    for owner in list(table.values()):
        if owner.disk not in state.removed or owner.job_id not in state.jobs:
            del table[owner.key]


def resume_former(state: ClusterState, job_id: str, names: Iterable[str], at: datetime) -> None:
    """Bring back the job's delegations to removed nodes, if nodes of those names have joined."""
    table = OF_REMOVED_NODES.of(state)
    job = state.jobs.get(job_id)
    if not table or job is None:
        return
    for node in filter(None, map(state.nodes.get, sorted(names))):
        former = None if node.joining else table.pop(f"{job_id}/{node.name}", None)
        if former is None or not may_run(job, node, state.secrets):
            continue
        # A report must not replace the runs that another node has started meanwhile.
        if _has_kept_target(state, job, since=former.terms.job_version):
            state.delegations.put(given_to(node, former, at))


def _has_kept_target(state: ClusterState, job: Job, *, since: int) -> bool:
    versions = (state.job_version(job.id, it) for it in range(since, job.version + 1))
    return all(it is not None and it.spec.target == job.spec.target for it in versions)
