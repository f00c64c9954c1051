# Replicated state: CONTRIBUTING.md says how to change it.
"""API tokens."""

from collections.abc import Iterable
from typing import Final

import msgspec

from croncord.domain.auth.credentials import Token, User
from croncord.state.audit import permissions_text
from croncord.state.auth.accounts import dependent_tokens, find_account, owners_of, tokens_of
from croncord.state.cluster.join_tokens import drop_join_tokens_of
from croncord.state.command import AuditText, Command
from croncord.state.state import ClusterState, Outcome, refuse
from croncord.text.timestamps import iso_utc

USER_TOKENS_MAX: Final = 50
"""Every user can create tokens, and the state holds them in memory."""


class PutToken(Command[Token], frozen=True, kw_only=True, tag="PutToken"):
    """Create an API token."""

    token: Token

    def apply(self, state: ClusterState) -> Outcome[Token]:
        token = self.token
        if token.created_by:
            token = msgspec.structs.replace(token, owners=owners_of(state, token.created_by))
        if token.user:
            return _put_user_token(state, token)
        state.tokens[token.id] = token
        return Outcome(token)

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        return _token_audit("token.create", self.token)


def _put_user_token(state: ClusterState, token: Token) -> Outcome[Token]:
    user = state.users.get(token.user)
    if user is None:
        return refuse("not_found", "no such user")
    is_by_own_token = token.created_by.startswith(f"token:{user.name}/")
    if is_by_own_token and find_account(state, token.created_by) is None:
        return refuse("forbidden", f"{token.created_by} was revoked")  # by a concurrent request
    if len(tokens_of(state, user.name)) >= USER_TOKENS_MAX:
        return refuse("user_tokens", f"{user.name} already has {USER_TOKENS_MAX} API tokens")
    owners = tuple(sorted({*token.owners, f"user:{user.name}"}))
    state.tokens[token.id] = _with_permissions(msgspec.structs.replace(token, owners=owners), user)
    return Outcome(state.tokens[token.id])


def _with_permissions(token: Token, user: User) -> Token:
    return msgspec.structs.replace(token, role=user.role, grants=user.grants)


def update_tokens_of(state: ClusterState, user: User) -> None:
    """Give a user's tokens the user's current role and grants."""
    for token in tokens_of(state, user.name):
        state.tokens[token.id] = _with_permissions(token, user)
        if user.role != "admin":
            drop_join_tokens_of(state, f"token:{token.name}")


def drop_tokens(state: ClusterState, tokens: Iterable[Token]) -> None:
    """Delete tokens with their saved views and join tokens."""
    for token in tokens:
        del state.tokens[token.id]
        if all(other.name != token.name for other in state.tokens.values()):
            # A future token with this name must not inherit them.
            state.views.pop(f"token:{token.name}", None)
        drop_join_tokens_of(state, f"token:{token.name}")


class RevokeToken(Command[Token], frozen=True, kw_only=True, tag="RevokeToken"):
    """Remove an API token, and the tokens that end with it."""

    token_id: str

    def apply(self, state: ClusterState) -> Outcome[Token]:
        token = state.tokens.get(self.token_id)
        if token is None:
            return refuse("not_found", "no such token")
        drop_tokens(state, [token, *dependent_tokens(state, token)])
        return Outcome(token)

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        if isinstance(outcome.value, Token):
            return _token_audit("token.revoke", outcome.value)
        return AuditText("token.revoke", f"token:{self.token_id}")


class RotateToken(Command[Token], frozen=True, kw_only=True, tag="RotateToken"):
    """Replace an API token's secret, invalidating the old one."""

    token_id: str
    sha256: str
    prefix: str = ""

    def apply(self, state: ClusterState) -> Outcome[Token]:
        token = state.tokens.get(self.token_id)
        if token is None:
            return refuse("not_found", "no such token")
        owners = {*owners_of(state, f"token:{token.name}"), *owners_of(state, self.by)}
        token = msgspec.structs.replace(
            token,
            sha256=self.sha256,
            prefix=self.prefix,
            rotated_at=self.at,
            owners=tuple(sorted(owners)),
        )
        state.tokens[token.id] = token
        return Outcome(token)

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        if isinstance(outcome.value, Token):
            return _token_audit("token.rotate", outcome.value)
        return AuditText("token.rotate", f"token:{self.token_id}")


class RecordTokenUse(Command[None], frozen=True, kw_only=True, tag="RecordTokenUse"):
    """Record that an API token was used on a day (UTC, as YYYY-MM-DD)."""

    token_id: str
    day: str

    def apply(self, state: ClusterState) -> Outcome[None]:
        """Store the day, unless the token was revoked in the meantime."""
        token = state.tokens.get(self.token_id)
        if token is not None:
            state.tokens[token.id] = msgspec.structs.replace(token, last_used_on=self.day)
        return Outcome(None)


def _token_audit(action: str, token: Token) -> AuditText:
    detail = f"belongs to {token.user}" if token.user else permissions_text(token)
    if token.scopes:
        detail += f"; scopes {', '.join(token.scopes)}"
    if token.expires_at is not None:
        detail += f"; until {iso_utc(token.expires_at)}"
    return AuditText(action, f"token:{token.name}", detail)
