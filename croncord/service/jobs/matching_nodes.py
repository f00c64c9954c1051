"""The nodes that a job can currently run on."""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from croncord.domain.capabilities import required_capabilities
from croncord.domain.jobs.eligibility import is_leaving
from croncord.domain.model import Job, JobSpec, join_names
from croncord.domain.node_model import Node
from croncord.operations.jobs import NO_MATCHING_NODE, PlacementView
from croncord.protocol.unix_users import UserFault
from croncord.protocol.vitals import NodeReport
from croncord.scheduler.admission import Admission, Requirements
from croncord.scheduler.obstacles import lasting_obstacle
from croncord.service.auth.rbac import Caller
from croncord.service.lookup import may_use_secret
from croncord.state.state import ClusterState
from croncord.text.format import plural


def requirements(state: ClusterState, spec: JobSpec, saved: Job | None) -> Requirements:
    """Return the requirements of a definition. `saved` is the job that it belongs to."""
    tags = set(spec.tags).difference(saved.rights.foreign_tags if saved else ())
    return Requirements(
        spec,
        tags,
        capabilities=required_capabilities(spec, state.secrets),
        needs_own_user=bool(saved and saved.rights.needs_own_user and saved.spec == spec),
        unprivileged_on=saved.rights.unprivileged_on
        if saved and saved.spec.user == spec.user
        else (),
    )


def without_hidden_secrets(
    state: ClusterState, caller: Caller, spec: JobSpec, saved: Job | None
) -> JobSpec:
    """Drop added secrets that the caller may not use: the matching nodes would reveal them."""
    known = saved.spec.secrets if saved else ()
    kept = tuple(
        name
        for name in spec.secrets
        if name in known or (name in state.secrets and may_use_secret(caller, state.secrets[name]))
    )
    return spec if kept == spec.secrets else replace(spec, secrets=kept)


def eligible_nodes(admission: Admission, needs: Requirements) -> Sequence[Node]:
    """Return the nodes that may run a definition, except those that every-node jobs skip."""
    nodes = admission.eligible(needs)
    return [it for it in nodes if not is_leaving(it)] if needs.spec.target.every_node else nodes


def user_faults(admission: Admission, needs: Requirements) -> list[UserFault]:
    """Explain which nodes cannot run a job as its user, once per cause."""
    if not (needs.spec.user or needs.needs_own_user):
        return []
    names: dict[UserFault, list[str]] = {}
    for node in eligible_nodes(admission, needs):
        if fault := admission.user_fault(node, needs):
            names.setdefault(fault, []).append(node.name)
    as_user = needs.spec.user and f" as {needs.spec.user}"
    return [
        UserFault(f"cannot run{as_user} on {join_names(nodes)}, because {cause}", remedy)
        for (cause, remedy), nodes in names.items()
    ]


def user_failures(admission: Admission, needs: Requirements) -> list[UserFault]:
    """Return `user_faults` if they make runs fail, because placement cannot avoid those nodes."""
    if not (needs.spec.user or needs.needs_own_user):
        return []
    nodes = admission.eligible(needs)
    if needs.spec.target.is_per_node or all(admission.user_fault(it, needs) for it in nodes):
        return user_faults(admission, needs)
    return []


def user_warnings(admission: Admission, needs: Requirements) -> list[str]:
    return [f"This job {it.cause}. {it.remedy}" for it in user_failures(admission, needs)]


def node_warnings(
    admission: Admission, needs: Requirements, *, is_delegated: bool = False
) -> Iterator[str]:
    """Explain why the nodes would not run a job, or not everywhere that it must run."""
    nodes = eligible_nodes(admission, needs)
    if not nodes and (excluded := admission.exclusions(needs)):
        yield f"No node currently accepts this job, so its runs would be missed: {excluded}."
    elif not nodes:
        yield NO_MATCHING_NODE
    elif not is_delegated and (obstacle := lasting_obstacle(admission, needs)):
        yield obstacle.sentence
    if nodes and needs.spec.target.every_node and (missing := admission.missing_settings(needs)):
        yield (
            f"This job does not run on every node of its target: {missing}. Configure and "
            "restart those nodes, or narrow the target."
        )
    yield from user_warnings(admission, needs)


def placement(
    state: ClusterState, reports: Sequence[NodeReport], spec: JobSpec, saved: Job | None = None
) -> PlacementView:
    """Return the nodes that currently match, with a text such as `3 of 5 nodes match`."""
    admission = Admission.from_reports(state, reports)
    needs = requirements(state, spec, saved)
    members = eligible_nodes(admission, needs)
    free = [
        node.name
        for node in members
        if not admission.refusals(node, needs) and not admission.user_fault(node, needs)
    ]
    total = len(state.nodes)
    text = f"{len(members)} of {plural(total, 'node')} "
    text += "matches" if 1 in (len(members), total) else "match"
    if len(free) < len(members):
        text += f", {len(free)} available for new runs"
    causes = (f"the job {it.cause}" for it in user_faults(admission, needs))
    if excluded := "; ".join(filter(None, (admission.exclusions(needs), *causes))):
        text += f" ({excluded})"
    return PlacementView(
        matching=[node.name for node in members], available=free, total=total, text=text
    )
