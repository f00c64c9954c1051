# Replicated state: CONTRIBUTING.md says how to change it.
"""Sessions and one-time sign-in links."""

import msgspec

from croncord.domain.auth.credentials import Link, User
from croncord.domain.model import Instant, Name
from croncord.state.auth.accounts import tokens_of
from croncord.state.auth.tokens import drop_tokens
from croncord.state.command import AuditText, Command
from croncord.state.state import ClusterState, Outcome, refuse

ENDED_KEPT = 1000


class EndSession(Command[None], frozen=True, kw_only=True, tag="EndSession"):
    """End one session. `until` is the expiry of its cookie."""

    session: str
    """Digest of the session ID."""
    until: Instant

    def apply(self, state: ClusterState) -> Outcome[None]:
        """Record a signed-out session until its cookie expires, and prune expired records.

        The newest records are kept regardless, because a clock that is temporarily ahead makes all of
        them look expired.
        """
        expired = [key for key, until in state.ended_sessions.items() if until <= self.at]
        for key in expired[: max(0, len(state.ended_sessions) - ENDED_KEPT)]:
            del state.ended_sessions[key]
        state.ended_sessions[self.session] = self.until
        return Outcome(None)

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        return AuditText("session.end", "session")


class EndSessions(Command[User], frozen=True, kw_only=True, tag="EndSessions"):
    """End all sessions of a user."""

    name: Name

    def apply(self, state: ClusterState) -> Outcome[User]:
        """Invalidate all session cookies of a user.

        An SSO user also loses their API tokens, because only a sign-in shows whether the identity
        provider still admits them.
        """
        user = state.users.get(self.name)
        if user is None:
            return refuse("not_found", "no such user")
        user = msgspec.structs.replace(user, epoch=user.epoch + 1)
        state.users[user.name] = user
        if user.account is not None:
            drop_tokens(state, tokens_of(state, user.name))
        return Outcome(user)

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        return AuditText("session.end-all", f"user:{self.name}")


class EndAllSessions(Command[None], frozen=True, kw_only=True, tag="EndAllSessions"):
    """Invalidate all sessions and one-time links in the cluster."""

    session_key: bytes
    """The new cookie signing key."""

    def apply(self, state: ClusterState) -> Outcome[None]:
        """Invalidate all session cookies and links, and clear the sign-out records."""
        state.session_key = self.session_key
        state.ended_sessions.clear()
        state.links.clear()
        return Outcome(None)

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        return AuditText("session.end-all", "cluster")


class PutLink(Command[Link], frozen=True, kw_only=True, tag="PutLink"):
    """Create a one-time sign-in link and prune the expired ones."""

    link: Link

    def apply(self, state: ClusterState) -> Outcome[Link]:
        """Store a one-time link and prune the expired ones."""
        for key, link in list(state.links.items()):
            if link.expires_at <= self.at:
                del state.links[key]
        state.links[self.link.sha256] = self.link
        return Outcome(self.link)

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        return AuditText("link.create", f"link:{self.link.purpose}")


class UseLink(Command[Link], frozen=True, kw_only=True, tag="UseLink"):
    """Redeem a one-time link. Only the first use before it expires is accepted."""

    sha256: str

    def apply(self, state: ClusterState) -> Outcome[Link]:
        link = state.links.pop(self.sha256, None)
        if link is None or link.expires_at <= self.at:
            return refuse("not_found", "the sign-in link has expired or was already used")
        return Outcome(link)

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        return AuditText("link.use", "link")
