# Replicated state: CONTRIBUTING.md says how to change it.
"""Who may come in, as the cluster holds it: roles, grants, users, tokens, links; and secrets. Frozen.

What a role, a grant and a scope allow is decided in one place, `croncord.service.auth.rbac`.
"""

from collections.abc import Collection, Mapping
from datetime import datetime
from typing import Annotated, Final, Literal

import msgspec

from croncord.domain.feature_level import since
from croncord.domain.model import Instant, Label, Name, Value, Variable
from croncord.domain.repository_hook import RepositoryHook

NODE_LABEL_PATTERN = r"^[^=\x00-\x1f\x7f]+=[^\x00-\x1f\x7f]+$"
ANY_USER: Final = "*"
"""In `run_as`: every user, including root and the daemon's user."""
Role = Literal["viewer", "operator", "admin"]
JobRole = Literal["viewer", "operator"]
Scope = Literal["read", "run", "approve", "edit", "admin"]
"""`run`, `approve` and `edit` include `read`; `admin` includes everything."""
Tags = Annotated[tuple[Label, ...], msgspec.Meta(max_length=50)]
SystemUser = Annotated[str, msgspec.Meta(min_length=1, max_length=64)]
SystemUsers = Annotated[tuple[SystemUser, ...], msgspec.Meta(max_length=50)]
NodeLabel = Annotated[str, msgspec.Meta(max_length=257, pattern=NODE_LABEL_PATTERN)]
NodeLabels = Annotated[tuple[NodeLabel, ...], msgspec.Meta(max_length=50)]


class Grant(Value, frozen=True, kw_only=True):
    """A role for the jobs that have one of the tags, or for all jobs if there are no tags."""

    role: JobRole = "viewer"
    tags: Tags = ()
    run_as: Annotated[SystemUsers, since(2)] = ()
    """An operator's jobs run as one of these Unix users; empty: any but root and the daemon's user."""
    run_on: Annotated[NodeLabels, since(2)] = ()
    """An operator's jobs run on nodes with all of these labels, and name them in their target."""

    def covers(self, tags: Collection[str]) -> bool:
        """Whether it is about a job with those tags."""
        return not self.tags or not set(self.tags).isdisjoint(tags)

    def lets_run(self, user: str, labels: Mapping[str, str]) -> bool:
        """Whether a job may run as that user on all nodes with those labels."""
        targeted = {f"{key}={value}" for key, value in labels.items()}
        return self.allows_user(user) and targeted.issuperset(self.run_on)

    def allows_user(self, user: str) -> bool:
        """Whether a job may run as that user on a node where it is not the daemon's user."""
        return self.names_user(user) or (not self.run_as and user not in ("", "root"))

    def names_user(self, user: str) -> bool:
        """Whether a job may run as that user even on a node where it is the daemon's user."""
        is_unrestricted = not (self.tags or self.run_as or self.run_on)
        return is_unrestricted or user in self.run_as or ANY_USER in self.run_as

    def words(self) -> str:
        """Say it in a few words."""
        told = f"{self.role} of {', '.join(self.tags) or 'all jobs'}"
        if self.run_as:
            told += f", as {', '.join(self.run_as)}"
        if self.run_on:
            told += f", on {', '.join(self.run_on)}"
        return told


Grants = Annotated[tuple[Grant, ...], msgspec.Meta(max_length=50)]
Scopes = Annotated[tuple[Scope, ...], msgspec.Meta(max_length=4)]


class Token(Value, frozen=True, kw_only=True):
    """A key for programs. Only its digest is kept."""

    id: str
    name: str
    role: Role
    """With grants: the role for what belongs to no job."""
    sha256: str
    created_at: datetime
    created_by: str
    expires_at: datetime | None = None
    grants: Grants = ()
    """Empty: the role holds for all jobs. Else jobs are reached by these only."""
    scopes: Annotated[Scopes, since(4, "approve")] = ()
    """Empty: whatever the role allows."""
    prefix: str = ""
    """The first characters of the key, to tell it from others."""
    rotated_at: datetime | None = None
    last_used_on: Annotated[str, since(4)] = ""
    """The last day (UTC) on which it was used, as YYYY-MM-DD; empty if no use was recorded."""
    owners: Annotated[tuple[str, ...], since(4)] = ()
    """Whom it counts as in approvals; see `croncord.state.accounts.owners_of`."""


AddressPurpose = Literal["start", "report"]
"""To start the job, or to report how it does where it runs elsewhere."""


class JobAddress(Value, frozen=True, kw_only=True):
    """A secret address of a job. Only the digest of its key is kept."""

    id: str
    name: Name
    """What it is for. Of a job's addresses each has another one."""
    sha256: str
    created_at: Instant
    created_by: str
    """It is good for as long as they may run the job."""
    purpose: AddressPurpose = "start"
    used_at: Instant | None = None
    begun_at: Instant | None = None
    """When a run elsewhere began whose end was not reported yet."""
    respect_pauses: Annotated[bool, since(4)] = False
    """Whether pauses, calendars and the job's start and end dates stop this webhook."""
    repository: Annotated[RepositoryHook | None, since(4)] = None
    """Set for a webhook that receives GitHub or GitLab events."""
    throttled_at: Annotated[Instant | None, since(4)] = None
    """When the rate limit last rejected a request; updated at most once an hour."""


class Account(Value, frozen=True, kw_only=True):
    """Who somebody is at an identity provider: what never changes and is never given to another."""

    issuer: Annotated[str, msgspec.Meta(min_length=1, max_length=1000)]
    """Address of the provider, as it names itself."""
    subject: Annotated[str, msgspec.Meta(min_length=1, max_length=255)]


class User(Value, frozen=True, kw_only=True):
    """A person who signs in, with a password or with the word of an identity provider."""

    name: Name
    role: Role
    """With grants: the role for what belongs to no job."""
    password: str
    """Salted scrypt digest; see `croncord.service.auth.passwords`. Empty for who has an account."""
    created_at: datetime
    grants: Grants = ()
    """Empty: the role holds for all jobs. Else jobs are reached by these only."""
    epoch: int = 0
    """Grows when all sessions of the person are ended."""
    account: Account | None = None
    """At the provider that signs them in and says what they may; None with a password."""


class Link(Value, frozen=True, kw_only=True):
    """A sign-in link that works once."""

    sha256: str
    purpose: Literal["setup", "signin"]
    expires_at: Instant


class Secret(Value, frozen=True, kw_only=True):
    """A value that runs are given and nobody is shown."""

    name: Variable
    sealed: bytes
    """Encrypted with a key that is not part of what is agreed; see `croncord.protocol.ports.Vault`."""
    key_id: str
    """Which key that was."""
    tags: Tags = ()
    """Empty: for all jobs. Else for those with one of these."""
    updated_at: datetime
    updated_by: str

    def is_for(self, tags: Collection[str]) -> bool:
        """Whether a job with those tags may be given it."""
        return not self.tags or not set(self.tags).isdisjoint(tags)
