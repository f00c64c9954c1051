# Replicated state: CONTRIBUTING.md says how to change it.
"""The users and tokens behind names such as `user:ada` and `token:deploy`."""

from datetime import datetime

from croncord.domain.audit.entry import ADMIN_TOKEN_ACTOR
from croncord.domain.auth.credentials import ANY_USER, Token, User
from croncord.domain.auth.user_rights import may_run_code, user_right
from croncord.domain.feature_level import Rule
from croncord.domain.model import Job, JobSpec
from croncord.domain.runs.record import Run
from croncord.state.state import ClusterState


def find_account(state: ClusterState, name: str) -> User | Token | None:
    """Return the user or API token with that name."""
    kind, _, own_name = name.partition(":")
    if kind == "token":
        return next((it for it in state.tokens.values() if it.name == own_name), None)
    return state.users.get(own_name) if kind == "user" else None


def tokens_of(state: ClusterState, user: str) -> list[Token]:
    """Return the tokens that belong to a user, by ID."""
    return sorted((it for it in state.tokens.values() if it.user == user), key=lambda it: it.id)


def dependent_tokens(state: ClusterState, account: User | Token | None) -> list[Token]:
    """Return the tokens that end with an account.

    These are a user's tokens, and those that one of them has created for the same user.
    """
    if isinstance(account, User):
        return tokens_of(state, account.name)
    if account is None or not account.user:
        return []
    others = [it for it in tokens_of(state, account.user) if it.id != account.id]
    found = [account]
    for creator in found:  # the list grows during iteration
        found += [it for it in others if it.created_by == f"token:{creator.name}"]
        others = [it for it in others if it not in found]
    return found[1:]


def owners_of(state: ClusterState, name: str) -> tuple[str, ...]:
    """Return the owners of a user or token. Names with a common owner count as one user.

    A token's owners are the accounts that received its secret, traced back through other tokens to
    users or the local admin token. If a stored token lacks its owners, only tokens that still
    exist can be traced. A user's token also has that user as an owner.

    Tokens that one admin created or rotated thus count as one user, as do those of all local admin
    tokens.
    """
    seen = {name}
    token = find_account(state, name)
    while isinstance(token, Token) and not token.owners and token.created_by not in {*seen, ""}:
        name = token.created_by
        seen.add(name)
        creator = find_account(state, name)
        token = creator if creator and creator.created_at <= token.created_at else None
    return token.owners if isinstance(token, Token) and token.owners else (name,)


def operator_tags(account: User | Token) -> tuple[str, ...] | None:
    """Return the tags of the jobs that an account may run: empty for all jobs, None for none."""
    if not account.grants:
        return None if account.role == "viewer" else ()
    grants = [grant for grant in account.grants if grant.role == "operator"]
    if any(not grant.tags for grant in grants):
        return ()
    return tuple(sorted({tag for grant in grants for tag in grant.tags})) or None


def lost_permission(
    state: ClusterState, name: str, job: Job, *, since: datetime, now: datetime
) -> str:
    """Return why an account that could run a job at `since` no longer can; empty if it can."""
    if name == ADMIN_TOKEN_ACTOR or not name.startswith(("user:", "token:")):
        return ""
    account = find_account(state, name)
    if account is None or account.created_at > since:
        return f"{name} was {'removed' if name.startswith('user:') else 'revoked'}"
    if has_expired(account, now):
        return f"{name} has expired"
    tags = operator_tags(account)
    if tags is None or (tags and set(tags).isdisjoint(job.spec.tags)):
        return f"{name} is no longer an operator of the job"
    return ""


def is_at_level_7(state: ClusterState) -> bool:
    """Return the argument of that name for `user_right`."""
    return not state.has(Rule.JOB_USERS)


def is_privileged(state: ClusterState, name: str) -> bool:
    """Whether a user or token is an admin, or has a grant that makes it one in effect."""
    account = find_account(state, name)
    if account is None:
        return name == ADMIN_TOKEN_ACTOR
    if not account.grants:
        return account.role == "admin"
    return any(ANY_USER in it.run_as or "root" in it.run_as for it in account.grants)


def may_set_any_variable(state: ClusterState, account: User | Token | None, spec: JobSpec) -> bool:
    """Whether an operator of a job may have code run as the job's user on its nodes."""
    if account is None:
        return True
    at_level_7 = is_at_level_7(state)
    right = user_right(
        account.role,
        account.grants,
        tags=spec.tags,
        user=spec.user,
        labels=spec.target.labels,
        at_level_7=at_level_7,
    )
    return may_run_code(right, at_level_7=at_level_7)


def ungranted_variables(state: ClusterState, run: Run, spec: JobSpec) -> list[str]:
    """Return the run's own variables, unless its requester may define code for this user and target."""
    account = find_account(state, run.by)
    if run.by == ADMIN_TOKEN_ACTOR or (account and may_set_any_variable(state, account, spec)):
        return []
    names = run.environment.keys() - {it.name for it in spec.parameters}
    return sorted(it for it in names if not it.startswith("WEBHOOK_"))


def has_expired(account: User | Token | None, at: datetime) -> bool:
    """Whether the account is a token that is no longer valid at that time."""
    return (
        isinstance(account, Token) and account.expires_at is not None and account.expires_at <= at
    )
