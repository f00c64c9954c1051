"""Permission checks for a job definition: its Unix user, its secrets and reserved nodes.

Anyone who can edit a job can give it any tag, so a tag alone is no proof of access. What cannot be
decided when the job is saved is stored in `JobRights`, and nodes enforce it when a run starts.

A tag for which the editor has no grant counts only after an operator of that tag, or an admin,
saves the job. An adoption and the undo of a deletion are no such save.
"""

from msgspec.structs import replace

from croncord.domain.auth.credentials import JobAddress
from croncord.domain.capabilities import CONTAINER_NETWORK, named_resources, offers, setting_for
from croncord.domain.model import Job, JobRights, JobSpec
from croncord.domain.runs.placement import matches
from croncord.errors import FieldError, Invalid
from croncord.service.auth.approval_permissions import may_report
from croncord.service.auth.rbac import Caller, UserForbidden
from croncord.service.lookup import may_use_secret
from croncord.service.state_client import StateClient
from croncord.state.state import ClusterState


def require_definition(
    cluster: StateClient, caller: Caller, spec: JobSpec, old: Job | None
) -> JobRights:
    """Return the rights of a definition that the caller saves or tests over `old`.

    Raises Forbidden and Invalid.
    """
    state = cluster.state
    require_grant(cluster, caller, spec)
    if spec.heartbeat and old is not None:  # a conversion removes the script
        require_grant(cluster, caller, old.spec)
    if tag := denied_reservation(state, caller, spec):
        message = (
            f"nodes are reserved for the tag {tag!r}, and your grants do not allow this job on "
            "them; remove the tag or ask an admin for access"
        )
        raise Invalid([FieldError("tags", message)])
    _require_secrets(state, caller, spec, old)
    _require_named_resources(state, caller, spec, old)
    if caller.is_adopting and old is not None:
        # Another user needs a confirmation of the edits, so only that lifts a restriction.
        needs_own_user = old.rights.needs_own_user and spec.user == old.spec.user
        return replace(old.rights, needs_own_user=needs_own_user)
    had = old.trusted_tags if old is not None else ()
    foreign = (tag for tag in spec.tags if tag not in had and not caller.may_job("edit", [tag]))
    return JobRights(needs_own_user=not caller.is_granted_user(spec), foreign_tags=tuple(foreign))


def require_grant(cluster: StateClient, caller: Caller, spec: JobSpec) -> None:
    """Raise Forbidden unless the caller's grants allow the job's tags, Unix user and nodes.

    Converting a job to or from a heartbeat job needs a grant for the version with the script.
    """
    caller.require_define(spec)
    if not (spec.heartbeat or caller.is_granted_user(spec)):
        _reject_daemon_user(cluster, caller, spec)
        if spec.container.user:
            raise UserForbidden(
                f"{caller.name} is not allowed to set container.user, because the container must "
                f"run as {spec.user}",
                hint="Remove container.user. It needs a grant that names root or the daemon's user in `run_as`.",
            )


def denied_reservation(state: ClusterState, caller: Caller, spec: JobSpec) -> str:
    """Return a tag that opens reserved nodes to the job but not to the caller; empty if none does.

    Join tokens count too, because an autoscaling group can be without nodes.
    """
    if not caller.grants:
        return ""
    reservations = set(state.nodes.index.reservations)
    reservations |= {token.only_for for token in state.join_tokens.values()}
    for only_for in sorted(reservations):
        tags = tuple(tag for tag in spec.tags if tag in only_for)
        if tags and not caller.may_define(replace(spec, tags=tags)):
            return tags[0]
    return ""


def webhook_problem(job: Job | None, address: JobAddress, creator: Caller | None) -> str:
    """Return why a webhook or ping URL does not work; empty if it works."""
    created = f"this URL was created by {address.created_by}"
    if job is None or creator is None or not creator.may_job("run", job.spec.tags):
        return f"{created}, who is no longer allowed to run the job"
    if address.purpose == "report" and not may_report(creator, job):
        return f"{created}, who is not allowed to edit the job, and the job requires approval"
    return ""


def _reject_daemon_user(cluster: StateClient, caller: Caller, spec: JobSpec) -> None:
    for report in cluster.node_reports():
        node = cluster.state.nodes.get(report.vitals.name)
        if report.vitals.daemon_user == spec.user and node and matches(spec.target, node):
            message = (
                f"{spec.user} is the daemon's user on node {node.name}, and no grant of "
                f"{caller.name} names that user"
            )
            raise UserForbidden(
                message,
                hint="Set another `user`, or ask an admin to add this one to your grant's `run_as`.",
            )


def _require_named_resources(
    state: ClusterState, caller: Caller, spec: JobSpec, old: Job | None
) -> None:
    """Keep one of the teams that share a job from adding the volume or network of another."""
    if old is None:
        return
    own = [tag for tag in spec.tags if caller.may_job("edit", [tag])]
    others = [tag for tag in spec.tags if tag in old.trusted_tags and tag not in own]
    if not others:
        return
    had = named_resources(old.spec.container)
    for name in (it for it in named_resources(spec.container) if it not in had):
        nodes = [it for it in state.nodes.values() if offers(it.capabilities, name, own + others)]
        # A name that no node offers yet could belong to a node of the other team that joins later.
        if not nodes or not all(offers(it.capabilities, name, own) for it in nodes):
            message = (
                f"the job also has the tag {others[0]!r}, and the nodes' setting "
                f"{setting_for(name)} is missing or not for your tags; ask an admin to make this change"
            )
            field = "network_name" if name.startswith(CONTAINER_NETWORK) else "volumes"
            raise Invalid([FieldError(f"container.{field}", message)])


def _require_secrets(state: ClusterState, caller: Caller, spec: JobSpec, old: Job | None) -> None:
    """Require the right to each secret that the job could not use before."""
    for name in spec.secrets:
        secret = state.secrets.get(name)
        if secret is None or may_use_secret(caller, secret):
            continue
        if old is None or name not in old.spec.secrets:
            # Same text as `secret_reference_error`, so that it does not reveal that the secret exists.
            raise Invalid([FieldError("secrets", f"no secret is named {name!r}")])
        if not secret.is_for(old.trusted_tags):
            message = (
                f"the secret {name} is no longer available to this job; remove it or ask an admin "
                "for access"
            )
            raise Invalid([FieldError("secrets", message)])
