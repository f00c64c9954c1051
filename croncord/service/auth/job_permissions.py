"""Permission checks for a job definition: its Unix user, its secrets and reserved nodes.

Anyone who can edit a job can give it any tag, so a tag alone is no proof of access. What cannot be
decided when the job is saved is stored in `JobRights`, and nodes enforce it when a run starts.

A tag for which the editor has no grant counts only after an operator of that tag, or an admin,
saves the job. An adoption and the undo of a deletion are no such save.
"""

from msgspec.structs import replace

from croncord.domain.auth.credentials import JobAddress
from croncord.domain.auth.user_rights import DEFAULT_USER_NAMES, UserRight
from croncord.domain.capabilities import (
    CONTAINER_NETWORK,
    named_resources,
    offers,
    setting_for,
)
from croncord.domain.jobs.credentials import credentials_in_job
from croncord.domain.model import Job, JobRights, JobSpec, join_names
from croncord.domain.runs.placement import matches
from croncord.domain.source_model import is_same_definition
from croncord.errors import FieldError, Forbidden, Invalid
from croncord.protocol.report_index import index_of
from croncord.protocol.unix_users import UserFault, exposed
from croncord.scheduler.admission import Admission
from croncord.service.auth.approval_permissions import may_report
from croncord.service.auth.rbac import Caller, UserForbidden
from croncord.service.jobs.matching_nodes import requirements, user_failures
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
    needs_own_user = _needs_own_user(caller, spec, old)
    if needs_own_user and not spec.heartbeat:
        _require_unexposed_node(cluster, caller, spec)
    return JobRights(needs_own_user=needs_own_user, foreign_tags=tuple(foreign))


def require_takeover(state: ClusterState, caller: Caller, old: Job) -> None:
    """Keep a new user or target from showing the caller the credentials of a job's versions."""
    if caller.may_define(old.spec):
        return
    versions = state.versions.get(old.id) or (old,)
    if any(credentials_in_job(it.spec) for it in versions):
        raise Forbidden(
            f"{caller.name} is not allowed to change {old.name!r}, because the job or one of its "
            "versions has a credential, and no grant allows its current user and nodes",
            hint="Ask an admin to make this change, or create a new job.",
        )


def _needs_own_user(caller: Caller, spec: JobSpec, old: Job | None) -> bool:
    if caller.user_right(spec) is UserRight.PRIVILEGED:
        return False
    if old is not None and is_same_definition(old.spec, spec):  # it adds no code of the caller
        return old.rights.needs_own_user
    return True


def require_grant(cluster: StateClient, caller: Caller, spec: JobSpec) -> None:
    """Raise Forbidden unless the caller's grants allow the job's tags, Unix user and nodes.

    Converting a job to or from a heartbeat job needs a grant for the version with the script.
    """
    caller.require_define(spec)
    if spec.heartbeat or caller.user_right(spec) is UserRight.PRIVILEGED:
        return
    if caller.is_at_level_7:
        _reject_daemon_user(cluster.state, caller, spec)
    if spec.container.user and spec.user not in DEFAULT_USER_NAMES:
        raise UserForbidden(
            f"{caller.name} is not allowed to set container.user, because the container must "
            f"run as {spec.user}",
            hint="Remove container.user.",
        )


def exposed_nodes(cluster: StateClient, spec: JobSpec) -> dict[str, UserFault]:
    """Return the nodes of a job on which it would get the cluster's keys."""
    state = cluster.state
    found = {}
    for name, users in index_of(cluster.node_reports()).users.items():
        node = state.nodes.get(name)
        if not (users.exposure and node and node.runs_jobs and matches(spec.target, node)):
            continue
        if users.is_default(spec.user):
            found[name] = exposed(users.exposure)
    return found


def _require_unexposed_node(cluster: StateClient, caller: Caller, spec: JobSpec) -> None:
    """Refuse a job whose runs would fail, because placement cannot avoid the exposed nodes."""
    faults = exposed_nodes(cluster, spec)
    if not faults:
        return
    admission = Admission.from_reports(cluster.state, cluster.node_reports())
    needs = replace(requirements(cluster.state, spec, None), needs_own_user=True)
    refusing = [it.name for it in admission.eligible(needs) if it.name in faults]
    if refusing and user_failures(admission, needs):
        cause, remedy = faults[refusing[0]]
        message = f"{caller.name} is not allowed to put a job on {join_names(refusing)}: {cause}"
        raise UserForbidden(message, hint=remedy)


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


def _reject_daemon_user(state: ClusterState, caller: Caller, spec: JobSpec) -> None:
    for node in state.nodes.values():
        if node.service_user == spec.user and matches(spec.target, node):
            raise UserForbidden(
                f"{spec.user} is the daemon's user on node {node.name}, and no grant of "
                f"{caller.name} names that user",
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
