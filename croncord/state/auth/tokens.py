# Replicated state: CONTRIBUTING.md says how to change it.
"""API tokens."""

import msgspec

from croncord.domain.auth.credentials import Token
from croncord.state.audit import permissions_text
from croncord.state.auth.accounts import owners_of
from croncord.state.cluster.join_tokens import drop_join_tokens_of
from croncord.state.command import AuditText, Command
from croncord.state.state import ClusterState, Outcome, refuse
from croncord.text.timestamps import iso_utc


class PutToken(Command[Token], frozen=True, kw_only=True, tag="PutToken"):
    """Create an API token."""

    token: Token

    def apply(self, state: ClusterState) -> Outcome[Token]:
        token = self.token
        if token.created_by:
            token = msgspec.structs.replace(token, owners=owners_of(state, token.created_by))
        state.tokens[token.id] = token
        return Outcome(token)

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        return _token_audit("token.create", self.token)


class RevokeToken(Command[Token], frozen=True, kw_only=True, tag="RevokeToken"):
    """Remove an API token."""

    token_id: str

    def apply(self, state: ClusterState) -> Outcome[Token]:
        token = state.tokens.pop(self.token_id, None)
        if token is None:
            return refuse("not_found", "no such token")
        if all(other.name != token.name for other in state.tokens.values()):
            # A future token with this name must not inherit them.
            state.views.pop(f"token:{token.name}", None)
        drop_join_tokens_of(state, f"token:{token.name}")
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
    detail = permissions_text(token)
    if token.scopes:
        detail += f"; scopes {', '.join(token.scopes)}"
    if token.expires_at is not None:
        detail += f"; until {iso_utc(token.expires_at)}"
    return AuditText(action, f"token:{token.name}", detail)
