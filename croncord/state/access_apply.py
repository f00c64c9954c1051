# Replicated state: CONTRIBUTING.md says how to change it.
"""Command handlers for tokens, users, sessions and one-time links."""

import msgspec

from croncord.domain.auth.credentials import User
from croncord.state.access_commands import (
    AdmitUser,
    ChangePassword,
    EndAllSessions,
    EndSession,
    EndSessions,
    PutLink,
    PutToken,
    PutUser,
    RemoveUser,
    RevokeToken,
    RotateToken,
    UseLink,
)
from croncord.state.accounts import owners_of
from croncord.state.nodes_apply import drop_join_tokens_of
from croncord.state.state import ClusterState, Outcome, refuse

ENDED_KEPT = 1000


def put_token(state: ClusterState, command: PutToken) -> Outcome:
    token = command.token
    if state.level >= 4 and token.created_by:
        token = msgspec.structs.replace(token, owners=owners_of(state, token.created_by))
    state.tokens[token.id] = token
    return Outcome(token)


def revoke_token(state: ClusterState, command: RevokeToken) -> Outcome:
    token = state.tokens.pop(command.token_id, None)
    if token is None:
        return refuse("not_found", "no such token")
    if state.level >= 2 and all(other.name != token.name for other in state.tokens.values()):
        state.views.pop(
            f"token:{token.name}", None
        )  # a future token with this name must not inherit them
    drop_join_tokens_of(state, f"token:{token.name}")
    return Outcome(token)


def rotate_token(state: ClusterState, command: RotateToken) -> Outcome:
    token = state.tokens.get(command.token_id)
    if token is None:
        return refuse("not_found", "no such token")
    if state.level >= 4:
        owners = {*owners_of(state, f"token:{token.name}"), *owners_of(state, command.by)}
        token = msgspec.structs.replace(token, owners=tuple(sorted(owners)))
    token = msgspec.structs.replace(
        token, sha256=command.sha256, prefix=command.prefix, rotated_at=command.at
    )
    state.tokens[token.id] = token
    return Outcome(token)


def put_user(state: ClusterState, command: PutUser) -> Outcome:
    if command.expect_new and command.user.name in state.users:
        return refuse(
            "conflict",
            f"user {command.user.name!r} already exists",
            "name",
            before=f"a user named {command.user.name!r} exists already",
        )
    if command.must_exist and command.user.name not in state.users:
        return refuse(
            "not_found", "the user no longer exists", before="the user was removed meanwhile"
        )
    return _put_user(state, command.user)


def _put_user(state: ClusterState, user: User) -> Outcome:
    state.users[user.name] = user
    if user.role != "admin":
        drop_join_tokens_of(state, f"user:{user.name}")
    return Outcome(user)


def admit_user(state: ClusterState, command: AdmitUser) -> Outcome:
    """Create or update the user of an SSO account. Rejects a name that another user has."""
    user = state.user_with(command.account)
    if user is None:
        if command.name in state.users:
            return refuse(
                "conflict",
                f"the user name {command.name!r} belongs to another account",
                "name",
                before=f"the name {command.name!r} is somebody else's here",
            )
        user = User(
            name=command.name,
            role=command.role,
            password="",
            created_at=command.at,
            account=command.account,
        )
    return _put_user(state, msgspec.structs.replace(user, role=command.role, grants=command.grants))


def change_password(state: ClusterState, command: ChangePassword) -> Outcome:
    """Replace the password, unless it has changed since it was verified."""
    user = state.users.get(command.name)
    if user is None:
        return refuse(
            "not_found", "the user no longer exists", before="the user was removed meanwhile"
        )
    if user.password != command.known:
        return refuse(
            "conflict",
            "the password was changed by another request",
            "current_password",
            before="the password was changed meanwhile",
        )
    changed = msgspec.structs.replace(user, password=command.password)
    state.users[command.name] = changed
    return Outcome(changed)


def remove_user(state: ClusterState, command: RemoveUser) -> Outcome:
    user = state.users.pop(command.name, None)
    if user is None:
        return refuse("not_found", "no such user")
    state.views.pop(
        f"user:{command.name}", None
    )  # a future token with this name must not inherit them
    drop_join_tokens_of(state, f"user:{command.name}")
    return Outcome(user)


def end_session(state: ClusterState, command: EndSession) -> Outcome:
    """Record a signed-out session until its cookie expires, and prune expired records.

    The newest records are kept regardless, because a clock that is temporarily ahead makes all of
    them look expired.
    """
    expired = [key for key, until in state.ended_sessions.items() if until <= command.at]
    kept = ENDED_KEPT if state.level >= 2 else 0
    for key in expired[: max(0, len(state.ended_sessions) - kept)]:
        del state.ended_sessions[key]
    state.ended_sessions[command.session] = command.until
    return Outcome(None)


def end_sessions(state: ClusterState, command: EndSessions) -> Outcome:
    """Invalidate all session cookies of a user."""
    user = state.users.get(command.name)
    if user is None:
        return refuse("not_found", "no such user")
    user = msgspec.structs.replace(user, epoch=user.epoch + 1)
    state.users[user.name] = user
    return Outcome(user)


def end_all_sessions(state: ClusterState, command: EndAllSessions) -> Outcome:
    """Invalidate all session cookies and links, and clear the sign-out records."""
    state.session_key = command.session_key
    state.ended_sessions.clear()
    state.links.clear()
    return Outcome(None)


def put_link(state: ClusterState, command: PutLink) -> Outcome:
    """Store a one-time link and prune the expired ones."""
    for key, link in list(state.links.items()):
        if link.expires_at <= command.at:
            del state.links[key]
    state.links[command.link.sha256] = command.link
    return Outcome(command.link)


def use_link(state: ClusterState, command: UseLink) -> Outcome:
    link = state.links.pop(command.sha256, None)
    if link is None or link.expires_at <= command.at:
        return refuse(
            "not_found",
            "the sign-in link has expired or was already used",
            before="the link was used already or has expired",
        )
    return Outcome(link)
