# Replicated state: CONTRIBUTING.md says how to change it.
"""Users: creation, single sign-on, passwords and removal."""

import msgspec

from croncord.domain.auth.credentials import Account, Grants, Role, User
from croncord.domain.feature_level import Rule
from croncord.domain.model import Name
from croncord.state.audit import permissions_text
from croncord.state.auth.accounts import tokens_of
from croncord.state.auth.tokens import drop_tokens, update_tokens_of
from croncord.state.cluster.job_users import provider_grants
from croncord.state.cluster.join_tokens import drop_join_tokens_of
from croncord.state.command import AuditText, Command
from croncord.state.state import ClusterState, Outcome, refuse


class PutUser(Command[User], frozen=True, kw_only=True, tag="PutUser"):
    """Create or replace a user. With `expect_new`, an existing name is rejected."""

    user: User
    expect_new: bool = False
    must_exist: bool = False
    """Do not create the user, who may have been removed since the read."""

    def apply(self, state: ClusterState) -> Outcome[User]:
        if self.expect_new and self.user.name in state.users:
            return refuse("conflict", f"user {self.user.name!r} already exists", "name")
        if self.must_exist and self.user.name not in state.users:
            return refuse("not_found", "the user no longer exists")
        if self.user.role != "admin" and _must_stay_admin(state, self.user.name):
            return refuse("last_admin", f"{self.user.name} is the last admin")
        return _put_user(state, self.user)

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        action = "user.create" if self.expect_new else "user.edit"
        return AuditText(action, f"user:{self.user.name}", permissions_text(self.user))


def _must_stay_admin(state: ClusterState, name: str) -> bool:
    if not state.has(Rule.LAST_ADMIN):
        return False
    return [it.name for it in state.users.values() if it.role == "admin"] == [name]


def _put_user(state: ClusterState, user: User) -> Outcome[User]:
    state.users[user.name] = user
    update_tokens_of(state, user)
    if user.role != "admin":
        drop_join_tokens_of(state, f"user:{user.name}")
    return Outcome(user)


class AdmitUser(Command[User], frozen=True, kw_only=True, tag="AdmitUser"):
    """Create or update a user who was authenticated by an identity provider."""

    name: Name
    """Used only on creation. An existing user keeps their name."""
    account: Account
    role: Role
    grants: Grants = ()

    def apply(self, state: ClusterState) -> Outcome[User]:
        """Create or update the user of an SSO account. Rejects a name that another user has.

        The provider can demote even the last admin, who must not keep a role that it has withdrawn.
        """
        user = state.user_with(self.account)
        if user is None:
            if self.name in state.users:
                return refuse(
                    "conflict", f"the user name {self.name!r} belongs to another account", "name"
                )
            user = User(
                name=self.name,
                role=self.role,
                password="",
                created_at=self.at,
                account=self.account,
            )
        grants = provider_grants(state, self.grants)
        return _put_user(state, msgspec.structs.replace(user, role=self.role, grants=grants))

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        user = outcome.value
        name, permissions = (
            (user.name, permissions_text(user)) if isinstance(user, User) else (self.name, "")
        )
        parts = filter(None, (f"identity provider {self.account.issuer}", permissions))
        return AuditText("user.admit", f"user:{name}", "; ".join(parts))


class ChangePassword(Command[User], frozen=True, kw_only=True, tag="ChangePassword"):
    """Replace only a user's password, which ends their sessions."""

    name: Name
    known: str
    """Hash of the verified old password. The command is rejected if it is no longer current."""
    password: str
    """Hash of the new password."""

    def apply(self, state: ClusterState) -> Outcome[User]:
        """Replace the password, unless it has changed since it was verified."""
        user = state.users.get(self.name)
        if user is None:
            return refuse("not_found", "the user no longer exists")
        if user.password != self.known:
            return refuse(
                "conflict", "the password was changed by another request", "current_password"
            )
        changed = msgspec.structs.replace(user, password=self.password)
        state.users[self.name] = changed
        return Outcome(changed)

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        return AuditText("user.password", f"user:{self.name}")


class RemoveUser(Command[User], frozen=True, kw_only=True, tag="RemoveUser"):
    """Remove a user and their API tokens."""

    name: Name

    def apply(self, state: ClusterState) -> Outcome[User]:
        if _must_stay_admin(state, self.name):
            return refuse("last_admin", f"{self.name} is the last admin")
        user = state.users.pop(self.name, None)
        if user is None:
            return refuse("not_found", "no such user")
        state.views.pop(f"user:{self.name}", None)  # a new user of that name must not get them
        drop_join_tokens_of(state, f"user:{self.name}")
        drop_tokens(state, tokens_of(state, self.name))
        return Outcome(user)

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        return AuditText("user.remove", f"user:{self.name}")
