# Replicated state: CONTRIBUTING.md says how to change it.
"""The job versions that were delegated to a node, which are the only ones that it may report."""

from croncord.domain.delegation import Delegation
from croncord.domain.jobs.eligibility import may_run
from croncord.domain.model import Job
from croncord.state.state import ClusterState


def delegated_version(state: ClusterState, owner: Delegation, claimed: int) -> Job | None:
    """Return the claimed version if it was delegated and is stored, or else the last delegated one.

    The state retains that one as long as the delegation.
    """
    last = state.job_version(owner.job_id, owner.terms.job_version)
    if last is None or claimed >= last.version:
        return last
    following = last
    for job in reversed(state.versions[owner.job_id]):
        if job.version >= last.version:
            continue
        if not _was_delegated(state, owner, job, following):
            break
        if job.version == claimed:
            return job
        following = job
    return last


def _was_delegated(state: ClusterState, owner: Delegation, job: Job, following: Job) -> bool:
    """Whether the delegation had the version before one that it had. It never skips a version."""
    if not job.spec.autonomous:
        return False
    if owner.terms.first_version:
        return job.version >= owner.terms.first_version
    # A stored delegation can lack its first version. It then covers the
    # directly preceding versions that were autonomous, targeted the node, and were current after
    # the node had joined. These cannot have secrets.
    node = state.nodes.get(owner.node)
    if node is None or following.updated_at < node.joined_at:
        return False
    if (job.spec.target, job.trusted_tags) == (following.spec.target, following.trusted_tags):
        return True  # the node's labels or reservation may have changed since
    return may_run(job, node, state.secrets)
