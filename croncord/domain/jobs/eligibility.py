# Replicated state: CONTRIBUTING.md says how to change it.
"""Node eligibility: the job's target must match, and the node must accept the job."""

from collections.abc import Collection, Iterable, Mapping
from typing import Protocol

from croncord.domain.auth.credentials import Secret
from croncord.domain.capabilities import (
    NAMED,
    NO_CAPABILITIES,
    offers,
    required_capabilities,
    setting_for,
)
from croncord.domain.model import Job, Target, join_names
from croncord.domain.node_model import Node
from croncord.domain.runs.placement import matches, named_nodes


class EligibilityTables(Protocol):
    """What eligibility reads of `croncord.state.state.ClusterState`."""

    @property
    def nodes(self) -> Mapping[str, Node]:
        """By name."""

    @property
    def secrets(self) -> Mapping[str, Secret]:
        """By name."""


def accepts(node: Node, tags: Collection[str], required: frozenset[str]) -> bool:
    """Return whether a node runs jobs with these `Job.trusted_tags` and required capabilities."""
    if required and not all(offers(node.capabilities, it, tags) for it in required):
        return False
    return node.runs_jobs and (not node.only_for or any(tag in tags for tag in node.only_for))


def may_run(job: Job, node: Node, secrets: Mapping[str, Secret]) -> bool:
    """Return whether a node is eligible for a job, even if it is down."""
    return matches(job.spec.target, node) and accepts(
        node, job.trusted_tags, required_capabilities(job.spec, secrets)
    )


def is_leaving(node: Node) -> bool:
    """Return whether an ephemeral worker is down or drained; every-node jobs do not expect it."""
    return bool(node.ephemeral_seconds) and (node.draining or not node.up)


def is_expected(job: Job, node: Node) -> bool:
    """Return whether an every-node job must succeed on a node. Lacking a capability is no excuse."""
    return matches(job.spec.target, node) and accepts(node, job.trusted_tags, NO_CAPABILITIES)


def expected_nodes(job: Job, tables: EligibilityTables) -> list[Node]:
    """Return the nodes that get a run of an every-node job, by name; none if none is eligible."""
    nodes = [it for it in named_nodes(job.spec.target, tables.nodes) if not is_leaving(it)]
    if not any(may_run(job, it, tables.secrets) for it in nodes):
        return []
    return sorted((it for it in nodes if is_expected(job, it)), key=lambda it: it.name)


def exclusions(
    target: Target, tags: Collection[str], required: frozenset[str], nodes: Iterable[Node]
) -> str:
    """Name the matching nodes that do not accept the job, and why; empty if there are none."""
    matching = [node for node in nodes if matches(target, node)]
    clauses = _refusals(matching, tags)
    if missing := missing_settings(target, tags, required, matching):
        clauses.append(missing)
        if not any(accepts(node, tags, required) for node in matching):
            clauses.append("add what is missing to a node's configuration and restart that node")
    return "; ".join(clauses)


def _refusals(nodes: Iterable[Node], tags: Collection[str]) -> list[str]:
    """Name the nodes that are reserved for other tags, and those that run no jobs at all."""
    refusing = [node for node in nodes if not accepts(node, tags, NO_CAPABILITIES)]
    clauses = []
    if reserved := [node for node in refusing if node.runs_jobs]:
        wanted = join_names({tag for node in reserved for tag in node.only_for})
        clauses.append(f"{_names_are(reserved)} reserved for jobs tagged {wanted}")
    if idle := [node for node in refusing if not node.runs_jobs]:
        clauses.append(f"{_names_are(idle)} configured to run no jobs")
    return clauses


def job_exclusions(job: Job, nodes: Iterable[Node], secrets: Mapping[str, Secret]) -> str:
    """Explain the results of `may_run`."""
    required = required_capabilities(job.spec, secrets)
    return exclusions(job.spec.target, job.trusted_tags, required, nodes)


def missing_settings(
    target: Target, tags: Collection[str], required: frozenset[str], nodes: Iterable[Node]
) -> str:
    """Name the nodes that lack only capabilities, with the settings that would enable them."""
    if not required:
        return ""
    willing = [it for it in nodes if matches(target, it) and accepts(it, tags, NO_CAPABILITIES)]
    return "; ".join(
        f"{_names_are(lacking)} missing the setting {setting_for(capability)}"
        + (" for this job's tags" if capability.startswith(NAMED) else "")
        for capability in sorted(required)
        if (lacking := [it for it in willing if not offers(it.capabilities, capability, tags)])
    )


def _names_are(nodes: Collection[Node]) -> str:
    return f"{join_names(node.name for node in nodes)} {'is' if len(nodes) == 1 else 'are'}"
