"""The nodes that a job can currently run on."""

from croncord.domain.jobs.eligibility import is_leaving
from croncord.domain.model import Job, JobSpec
from croncord.domain.node_model import Node
from croncord.operations.jobs import PlacementView
from croncord.scheduler.admission import Admission, Requirements
from croncord.state.state import ClusterState
from croncord.text.format import plural


def requirements(spec: JobSpec, saved: Job | None) -> Requirements:
    """Return the requirements of a definition. `saved` is the job that it belongs to."""
    return Requirements(spec, set(spec.tags).difference(saved.rights.foreign_tags if saved else ()))


def eligible_nodes(admission: Admission, needs: Requirements) -> list[Node]:
    """Return the nodes that may run a definition, except those that every-node jobs skip."""
    is_every_node = needs.spec.target.every_node
    return [it for it in admission.eligible(needs) if not (is_every_node and is_leaving(it))]


def placement(state: ClusterState, spec: JobSpec, saved: Job | None = None) -> PlacementView:
    """Return the nodes that currently match, with a text such as `3 of 5 nodes match`."""
    admission, needs = Admission.from_reports(state), requirements(spec, saved)
    members = eligible_nodes(admission, needs)
    free = [node.name for node in members if not admission.refusals(node, needs)]
    total = len(state.nodes)
    text = f"{len(members)} of {plural(total, 'node')} "
    text += "matches" if 1 in (len(members), total) else "match"
    if len(free) < len(members):
        text += f", {len(free)} available for new runs"
    if excluded := admission.exclusions(needs):
        text += f" ({excluded})"
    return PlacementView(
        matching=[node.name for node in members], available=free, total=total, text=text
    )
