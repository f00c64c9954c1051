# Replicated state: CONTRIBUTING.md says how to change it.
"""Keeps unclaimed runs off the nodes that do not accept their job, whatever the leader decided."""

from collections.abc import Iterable

from croncord.domain.capabilities import required_capabilities
from croncord.domain.jobs.eligibility import accepts
from croncord.domain.model import Job
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import Run
from croncord.state.state import ClusterState


def tags_of(state: ClusterState, job: Job) -> tuple[str, ...]:
    """Return the tags that open reserved nodes to this version of a job: those that it still has.

    A queued run keeps the version that it was created with, so a later tag does not apply to it.
    """
    current = state.jobs.get(job.id, job).trusted_tags
    return tuple(tag for tag in job.trusted_tags if tag in current)


def is_accepted(state: ClusterState, name: str, job: Job | None) -> bool:
    """Whether a node accepts this version of a job. The planner handles unknown nodes and jobs."""
    node = state.nodes.get(name)
    if node is None or job is None:
        return True
    required = required_capabilities(job.spec, state.secrets)
    return accepts(node, tags_of(state, job) if node.only_for or required else (), required)


def unassign_refused(state: ClusterState, runs: Iterable[Run]) -> None:
    """Requeue the unclaimed runs whose assigned node no longer accepts their job."""
    for run in state.in_order(runs):
        if run.state is not RunState.PENDING or run.node is None:
            continue
        if not is_accepted(state, run.node, state.job_version(run.job_id, run.job_version)):
            state.put_run(run.unassigned())
