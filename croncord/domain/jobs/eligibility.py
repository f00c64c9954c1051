# Replicated state: CONTRIBUTING.md says how to change it.
"""Node eligibility: the job's target must match, and the node must accept the job.

Below feature level 4 no node is reserved, ephemeral or without jobs, so only the target counts.
"""

from collections.abc import Collection, Iterable

from croncord.domain.model import Job, Target, join_names
from croncord.domain.node_model import Node
from croncord.domain.runs.placement import matches


def accepts(node: Node, tags: Collection[str]) -> bool:
    """Return whether a node runs jobs with these tags; see `Job.trusted_tags`."""
    return node.runs_jobs and (not node.only_for or any(tag in tags for tag in node.only_for))


def may_run(job: Job, node: Node) -> bool:
    """Return whether a node is eligible for a job, even if it is down."""
    return matches(job.spec.target, node) and accepts(node, job.trusted_tags)


def is_leaving(node: Node) -> bool:
    """Return whether an ephemeral worker is down or drained; every-node jobs do not expect it."""
    return bool(node.ephemeral_seconds) and (node.draining or not node.up)


def exclusions(target: Target, tags: Collection[str], nodes: Iterable[Node]) -> str:
    """Name the matching nodes that do not accept the job, and why; empty if there are none."""
    refusing = [node for node in nodes if matches(target, node) and not accepts(node, tags)]
    clauses = []
    if reserved := [node for node in refusing if node.runs_jobs]:
        wanted = join_names({tag for node in reserved for tag in node.only_for})
        clauses.append(f"{_names_are(reserved)} reserved for jobs tagged {wanted}")
    if idle := [node for node in refusing if not node.runs_jobs]:
        clauses.append(f"{_names_are(idle)} configured to run no jobs")
    return "; ".join(clauses)


def _names_are(nodes: Collection[Node]) -> str:
    return f"{join_names(node.name for node in nodes)} {'is' if len(nodes) == 1 else 'are'}"
