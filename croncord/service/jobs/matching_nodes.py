"""The nodes that a job can currently run on."""

from collections.abc import Collection

from croncord.domain.jobs.eligibility import accepts, exclusions, is_leaving
from croncord.domain.model import Job, JobSpec, Node
from croncord.domain.runs.placement import matches
from croncord.service.schemas import PlacementView
from croncord.state.state import ClusterState


def eligible_nodes(state: ClusterState, spec: JobSpec, saved: Job | None) -> list[Node]:
    """Return the nodes that may run a definition, by name. `saved` is the job that it belongs to."""
    tags = _trusted_tags(spec, saved)
    found = (it for it in state.nodes.values() if matches(spec.target, it) and accepts(it, tags))
    expected = (it for it in found if not (spec.target.every_node and is_leaving(it)))
    return sorted(expected, key=lambda node: node.name)


def excluded_nodes(state: ClusterState, spec: JobSpec, saved: Job | None) -> str:
    """Explain which nodes match a definition's target but reject it; empty if none do."""
    return exclusions(spec.target, _trusted_tags(spec, saved), state.nodes.values())


def _trusted_tags(spec: JobSpec, saved: Job | None) -> Collection[str]:
    return set(spec.tags).difference(saved.rights.foreign_tags if saved else ())


def placement(state: ClusterState, spec: JobSpec, saved: Job | None = None) -> PlacementView:
    """Return the nodes that currently match, with a text such as `3 of 5 nodes match`."""
    members = eligible_nodes(state, spec, saved)
    full = _full_labels(state)
    free = [
        node.name
        for node in members
        if node.up
        and not node.draining
        and (node.max_runs == 0 or state.load_of(node.name) < node.max_runs)
        and not full & {f"{key}={value}" for key, value in node.labels.items()}
    ]
    total = len(state.nodes)
    text = f"{len(members)} of {total} node{'' if total == 1 else 's'} "
    text += "matches" if 1 in (len(members), total) else "match"
    if len(free) < len(members):
        text += f", {len(free)} available for new runs"
    if excluded := excluded_nodes(state, spec, saved):
        text += f" ({excluded})"
    return PlacementView(
        matching=[node.name for node in members], available=free, total=total, text=text
    )


def _full_labels(state: ClusterState) -> set[str]:
    """Return the labels that have reached their concurrency limit."""
    loads = dict.fromkeys(state.label_limits, 0)
    for node in state.nodes.values() if loads else ():
        for key, value in node.labels.items():
            label = f"{key}={value}"
            if label in loads:
                loads[label] += state.load_of(node.name)
    return {label for label, load in loads.items() if load >= state.label_limits[label]}
