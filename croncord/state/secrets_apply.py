# Replicated state: CONTRIBUTING.md says how to change it.
"""Command handlers for secrets. Values arrive already encrypted."""

from croncord.domain.model import join_names
from croncord.state.access_commands import DeleteSecret, PutSecret
from croncord.state.state import ClusterState, Outcome, refuse

SECRETS_MAX = 1000


def put_secret(state: ClusterState, command: PutSecret) -> Outcome:
    name = command.secret.name
    if name not in state.secrets and len(state.secrets) >= SECRETS_MAX:
        return refuse(
            "conflict",
            f"the limit of {SECRETS_MAX} secrets is reached; delete one first",
            before=f"there are {SECRETS_MAX} secrets already",
        )
    state.secrets[name] = command.secret
    return Outcome(command.secret)


def delete_secret(state: ClusterState, command: DeleteSecret) -> Outcome:
    """Delete an unused secret. With `force`, also one in use, whose jobs then cannot start."""
    secret = state.secrets.get(command.name)
    if secret is None:
        return refuse("not_found", f"no secret is named {command.name!r}")
    users = [job.name for job in state.jobs.values() if command.name in job.spec.secrets]
    if users and not command.force:
        return refuse("conflict", f"the secret is used by {join_names(users)}")
    del state.secrets[command.name]
    return Outcome(secret)
