# Replicated state: CONTRIBUTING.md says how to change it.
"""Access control commands: users, tokens, sessions, one-time links and secrets."""

from croncord.domain.auth.credentials import (
    Account,
    Grants,
    JobAddress,
    Link,
    Role,
    Secret,
    Token,
    User,
)
from croncord.domain.model import Instant, Name, Value
from croncord.state.command import Command


class PutSecret(Command, frozen=True, kw_only=True, tag="PutSecret"):
    """Create or replace a secret. The value is already encrypted."""

    secret: Secret


class DeleteSecret(Command, frozen=True, kw_only=True, tag="DeleteSecret"):
    """Remove a secret. Rejected while a job uses it, unless forced."""

    name: str
    force: bool = False


class Resealed(Value, frozen=True, kw_only=True):
    """A ciphertext before and after re-encryption.

    See `croncord.state.sealed_values` for the format of `name`.
    """

    name: str
    old: bytes
    new: bytes


class Reseal(Command, frozen=True, kw_only=True, tag="Reseal"):
    """Replace ciphertexts with re-encrypted ones, skipping values that have changed since."""

    key_id: str
    values: tuple[Resealed, ...]


class PutToken(Command, frozen=True, kw_only=True, tag="PutToken"):
    """Create an API token."""

    token: Token


class RevokeToken(Command, frozen=True, kw_only=True, tag="RevokeToken"):
    """Remove an API token."""

    token_id: str


class RotateToken(Command, frozen=True, kw_only=True, tag="RotateToken"):
    """Replace an API token's secret, invalidating the old one."""

    token_id: str
    sha256: str
    prefix: str = ""


class RecordTokenUse(Command, frozen=True, kw_only=True, tag="RecordTokenUse"):
    """Record that an API token was used on a day (UTC, as YYYY-MM-DD)."""

    needs_level = 4

    token_id: str
    day: str


class RecordThrottling(Command, frozen=True, kw_only=True, tag="RecordThrottling"):
    """Record that the rate limit rejected a request to a webhook or ping URL, and send an alert."""

    needs_level = 4

    job_id: str
    address_id: str
    limit: int
    """Requests per minute."""


class PutJobAddress(Command, frozen=True, kw_only=True, tag="PutJobAddress"):
    """Add a webhook or ping URL to a job."""

    needs_level = 2

    job_id: str
    made: JobAddress


class WithdrawJobAddress(Command, frozen=True, kw_only=True, tag="WithdrawJobAddress"):
    """Revoke a job's webhook or ping URL."""

    needs_level = 2

    job_id: str
    address_id: str


class PutUser(Command, frozen=True, kw_only=True, tag="PutUser"):
    """Create or replace a user. With `expect_new`, an existing name is rejected."""

    user: User
    expect_new: bool = False
    must_exist: bool = False
    """Do not create the user, who may have been removed since the read."""


class AdmitUser(Command, frozen=True, kw_only=True, tag="AdmitUser"):
    """Create or update a user who was authenticated by an identity provider."""

    name: Name
    """Used only on creation. An existing user keeps their name."""
    account: Account
    role: Role
    grants: Grants = ()


class ChangePassword(Command, frozen=True, kw_only=True, tag="ChangePassword"):
    """Replace only a user's password, which ends their sessions."""

    name: Name
    known: str
    """Hash of the verified old password. The command is rejected if it is no longer current."""
    password: str
    """Hash of the new password."""


class RemoveUser(Command, frozen=True, kw_only=True, tag="RemoveUser"):
    """Remove a user."""

    name: Name


class EndSession(Command, frozen=True, kw_only=True, tag="EndSession"):
    """End one session. `until` is the expiry of its cookie."""

    session: str
    """Digest of the session ID."""
    until: Instant


class EndSessions(Command, frozen=True, kw_only=True, tag="EndSessions"):
    """End all sessions of a user."""

    name: Name


class EndAllSessions(Command, frozen=True, kw_only=True, tag="EndAllSessions"):
    """Invalidate all sessions and one-time links in the cluster."""

    needs_level = 2

    session_key: bytes
    """The new cookie signing key."""


class PutLink(Command, frozen=True, kw_only=True, tag="PutLink"):
    """Create a one-time sign-in link and prune the expired ones."""

    link: Link


class UseLink(Command, frozen=True, kw_only=True, tag="UseLink"):
    """Redeem a one-time link. Only the first use before it expires is accepted."""

    sha256: str


class RecordEvent(Command, frozen=True, kw_only=True, tag="RecordEvent"):
    """Add an audit entry for an event that changes nothing, such as a sign-in or a download."""

    needs_level = 4

    action: str
    subject: str
    job_id: str = ""
    detail: str = ""


AccessCommand = (
    RecordEvent
    | PutSecret
    | DeleteSecret
    | Reseal
    | PutToken
    | RevokeToken
    | RotateToken
    | RecordTokenUse
    | RecordThrottling
    | PutJobAddress
    | WithdrawJobAddress
    | PutUser
    | AdmitUser
    | ChangePassword
    | RemoveUser
    | EndSession
    | EndSessions
    | EndAllSessions
    | PutLink
    | UseLink
)
