"""The nodes that a job can currently run on."""

from msgspec.structs import replace

from croncord.domain.capabilities import required_capabilities
from croncord.domain.jobs.eligibility import is_leaving
from croncord.domain.model import Job, JobSpec
from croncord.domain.node_model import Node
from croncord.operations.jobs import PlacementView
from croncord.scheduler.admission import Admission, Requirements
from croncord.service.auth.rbac import Caller
from croncord.service.lookup import may_use_secret
from croncord.state.state import ClusterState
from croncord.text.format import plural


def requirements(state: ClusterState, spec: JobSpec, saved: Job | None) -> Requirements:
    """Return the requirements of a definition. `saved` is the job that it belongs to."""
    tags = set(spec.tags).difference(saved.rights.foreign_tags if saved else ())
    return Requirements(spec, tags, capabilities=required_capabilities(spec, state.secrets))


def without_hidden_secrets(
    state: ClusterState, caller: Caller, spec: JobSpec, saved: Job | None
) -> JobSpec:
    """Drop added secrets that the caller may not use: the matching nodes would reveal them."""
    kept = tuple(
        name
        for name in spec.secrets
        if (saved is not None and name in saved.spec.secrets)
        or (name in state.secrets and may_use_secret(caller, state.secrets[name]))
    )
    return spec if kept == spec.secrets else replace(spec, secrets=kept)


def eligible_nodes(admission: Admission, needs: Requirements) -> list[Node]:
    """Return the nodes that may run a definition, except those that every-node jobs skip."""
    is_every_node = needs.spec.target.every_node
    return [it for it in admission.eligible(needs) if not (is_every_node and is_leaving(it))]


def placement(state: ClusterState, spec: JobSpec, saved: Job | None = None) -> PlacementView:
    """Return the nodes that currently match, with a text such as `3 of 5 nodes match`."""
    admission, needs = Admission.from_reports(state), requirements(state, spec, saved)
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
