# Replicated state: CONTRIBUTING.md says how to change it.
"""The commands about who may do what: users, tokens, sessions, links, secrets.

`croncord.state.commands` puts them, as `AccessCommand`, among all others.
"""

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
    """Create a secret or replace it; its value is sealed."""

    secret: Secret


class DeleteSecret(Command, frozen=True, kw_only=True, tag="DeleteSecret"):
    """Remove a secret; refused while a job names it, unless forced."""

    name: str
    force: bool = False


class Resealed(Value, frozen=True, kw_only=True):
    """A sealed value before and after; see `croncord.state.sealed_values` for its name."""

    name: str
    old: bytes
    new: bytes


class Reseal(Command, frozen=True, kw_only=True, tag="Reseal"):
    """Replace sealed values by the same ones under another key, where nobody has set them since."""

    key_id: str
    values: tuple[Resealed, ...]


class PutToken(Command, frozen=True, kw_only=True, tag="PutToken"):
    """Create an API token."""

    token: Token


class RevokeToken(Command, frozen=True, kw_only=True, tag="RevokeToken"):
    """Remove an API token."""

    token_id: str


class RotateToken(Command, frozen=True, kw_only=True, tag="RotateToken"):
    """Give an API token another secret; the old one is worthless."""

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
    """Give a job a secret address."""

    needs_level = 2

    job_id: str
    made: JobAddress


class WithdrawJobAddress(Command, frozen=True, kw_only=True, tag="WithdrawJobAddress"):
    """Make a secret address of a job worthless."""

    needs_level = 2

    job_id: str
    address_id: str


class PutUser(Command, frozen=True, kw_only=True, tag="PutUser"):
    """Create a user or replace one. `expect_new` refuses a taken name."""

    user: User
    expect_new: bool = False
    must_exist: bool = False
    """Refuse to create: the user may have been removed since they were read."""


class AdmitUser(Command, frozen=True, kw_only=True, tag="AdmitUser"):
    """Create the person whom an identity provider vouches for, or bring them up to date."""

    name: Name
    """Taken the first time only: who has that account keeps the name they have here."""
    account: Account
    role: Role
    grants: Grants = ()


class ChangePassword(Command, frozen=True, kw_only=True, tag="ChangePassword"):
    """Replace a user's password, and nothing else of the user; ends their sessions."""

    name: Name
    known: str
    """Digest of the password that was shown to be known; refused when it is not theirs any more."""
    password: str
    """Digest of the new one."""


class RemoveUser(Command, frozen=True, kw_only=True, tag="RemoveUser"):
    """Remove a user."""

    name: Name


class EndSession(Command, frozen=True, kw_only=True, tag="EndSession"):
    """End one session; its cookie would have been good until then."""

    session: str
    """Digest of its id."""
    until: Instant


class EndSessions(Command, frozen=True, kw_only=True, tag="EndSessions"):
    """End all sessions of a user."""

    name: Name


class EndAllSessions(Command, frozen=True, kw_only=True, tag="EndAllSessions"):
    """End every session and one-time link there is, whoever began it and with whatever."""

    needs_level = 2

    session_key: bytes
    """Replaces the one that cookies are signed with."""


class PutLink(Command, frozen=True, kw_only=True, tag="PutLink"):
    """Make a one-time sign-in link; those that expired are dropped."""

    link: Link


class UseLink(Command, frozen=True, kw_only=True, tag="UseLink"):
    """Spend a one-time link. Only the first use is accepted, and only before it expires."""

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
