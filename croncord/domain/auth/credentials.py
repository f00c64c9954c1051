# Replicated state: CONTRIBUTING.md says how to change it.
"""Stored credentials and RBAC values: roles, grants, users, tokens, webhooks and secrets.

Only `croncord.service.auth.rbac` decides what a role, a grant or a scope allows.
"""

from collections.abc import Collection, Mapping
from datetime import datetime
from typing import Annotated, Final, Literal

import msgspec

from croncord.domain.feature_level import since
from croncord.domain.model import Instant, Label, Name, Value, Variable
from croncord.domain.repository_webhook import RepositoryHook

NODE_LABEL_PATTERN = r"^[^=\x00-\x1f\x7f]+=[^\x00-\x1f\x7f]+$"
ANY_USER: Final = "*"
"""In `run_as`: every user, including root."""
DEFAULT_JOB_USER: Final = "croncord"
"""In `user` and `run_as`: each host's user for jobs that name none, which usually has this name."""
Role = Literal["viewer", "operator", "admin"]
JobRole = Literal["viewer", "operator"]
Scope = Literal["read", "plan", "run", "approve", "edit", "admin"]
"""Every scope includes `read`, `edit` includes `plan`, and `admin` includes everything."""
OPERATOR_SCOPES: Final[frozenset[Scope]] = frozenset({"plan", "run", "approve", "edit"})
"""The scopes that need the operator role."""
Tags = Annotated[tuple[Label, ...], msgspec.Meta(max_length=50)]
SystemUser = Annotated[str, msgspec.Meta(min_length=1, max_length=64)]
RUN_AS_MAX: Final = 50
SystemUsers = Annotated[tuple[SystemUser, ...], msgspec.Meta(max_length=RUN_AS_MAX)]
NodeLabel = Annotated[str, msgspec.Meta(max_length=257, pattern=NODE_LABEL_PATTERN)]
NodeLabels = Annotated[tuple[NodeLabel, ...], msgspec.Meta(max_length=50)]


class Grant(Value, frozen=True, kw_only=True):
    """A role for the jobs that have one of the tags, or for all jobs if there are no tags."""

    role: JobRole = "viewer"
    tags: Tags = ()
    run_as: SystemUsers = ()
    """An operator's jobs run as one of these Unix users; empty: as the nodes' job user."""
    run_on: NodeLabels = ()
    """An operator's jobs run on nodes with all of these labels, and name them in their target."""

    def covers(self, tags: Collection[str]) -> bool:
        """Return whether the grant applies to a job with those tags."""
        return not self.tags or not set(self.tags).isdisjoint(tags)

    def allows_target(self, labels: Mapping[str, str]) -> bool:
        """Return whether a job may run on all nodes with those labels."""
        return {f"{key}={value}" for key, value in labels.items()}.issuperset(self.run_on)

    def words(self) -> str:
        """Return a short description of the grant."""
        text = f"{self.role} of {', '.join(self.tags) or 'all jobs'}"
        if self.run_as:
            text += f", as {', '.join(self.run_as)}"
        if self.run_on:
            text += f", on {', '.join(self.run_on)}"
        return text


GRANTS_MAX: Final = 50
Grants = Annotated[tuple[Grant, ...], msgspec.Meta(max_length=GRANTS_MAX)]
SCOPES_MAX: Final = 4
Scopes = Annotated[tuple[Scope, ...], msgspec.Meta(max_length=SCOPES_MAX)]


class Token(Value, frozen=True, kw_only=True):
    """An API token. Only the digest of its key is stored."""

    id: str
    name: str
    role: Role
    """With grants, this role applies only to resources that belong to no job."""
    sha256: str
    created_at: datetime
    created_by: str
    expires_at: datetime | None = None
    grants: Grants = ()
    """If not empty, only these give access to jobs. Otherwise the role applies to all jobs."""
    scopes: Scopes = ()
    """Empty means everything that the role allows."""
    prefix: str = ""
    """The first characters of the key, for identification."""
    rotated_at: datetime | None = None
    last_used_on: str = ""
    """The last day (UTC) on which it was used, as YYYY-MM-DD; empty if no use was recorded."""
    owners: tuple[str, ...] = ()
    """The identities that it counts as in approvals; see `owners_of`."""
    user: Annotated[str, since(8)] = ""
    """The user that it belongs to, if any. The state keeps `role` and `grants` equal to theirs."""


AddressPurpose = Literal["start", "report"]
"""`start` is a webhook; `report` is a ping URL for an external job."""


class JobAddress(Value, frozen=True, kw_only=True):
    """A webhook or ping URL of a job. Only the digest of its key is stored."""

    id: str
    name: Name
    """Unique within the job."""
    sha256: str
    created_at: Instant
    created_by: str
    """The URL is valid only while its creator may run the job."""
    purpose: AddressPurpose = "start"
    used_at: Instant | None = None
    begun_at: Instant | None = None
    """Start of an external run whose end has not been reported yet."""
    respect_pauses: bool = False
    """Whether pauses, calendars and the job's start and end dates stop this webhook."""
    repository: RepositoryHook | None = None
    """Set for a webhook that receives GitHub or GitLab events."""
    throttled_at: Instant | None = None
    """When the rate limit last rejected a request; updated at most once an hour."""


class Account(Value, frozen=True, kw_only=True):
    """An account at an identity provider. Its identifiers never change and are never reused."""

    issuer: Annotated[str, msgspec.Meta(min_length=1, max_length=1000)]
    """The provider's issuer URL."""
    subject: Annotated[str, msgspec.Meta(min_length=1, max_length=255)]


class User(Value, frozen=True, kw_only=True):
    """A user who signs in with a password or through single sign-on (SSO)."""

    name: Name
    role: Role
    """With grants, this role applies only to resources that belong to no job."""
    password: str
    """Salted scrypt digest; see `croncord.service.auth.passwords`. Empty for SSO users."""
    created_at: datetime
    grants: Grants = ()
    """If not empty, only these give access to jobs. Otherwise the role applies to all jobs."""
    epoch: int = 0
    """Incremented to end all of the user's sessions."""
    account: Account | None = None
    """The SSO account, whose provider also determines the permissions; None for password users."""


class Link(Value, frozen=True, kw_only=True):
    """A single-use sign-in link."""

    sha256: str
    purpose: Literal["setup", "signin"]
    expires_at: Instant


class Secret(Value, frozen=True, kw_only=True):
    """A secret value that is passed to runs and never shown to users."""

    name: Variable
    sealed: bytes
    """Encrypted with a key that is not in the replicated state; see `Vault`."""
    key_id: str
    """ID of the encryption key."""
    tags: Tags = ()
    """If not empty, only jobs with one of these tags may use the secret."""
    updated_at: datetime
    updated_by: str
    reference: str = ""
    """For an external secret: where nodes read the value. `sealed` and `key_id` are then empty."""

    def is_for(self, tags: Collection[str]) -> bool:
        """Return whether a job with those tags may use the secret."""
        return not self.tags or not set(self.tags).isdisjoint(tags)
