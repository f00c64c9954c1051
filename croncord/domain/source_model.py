# Replicated state: CONTRIBUTING.md says how to change it.
"""Git sources of jobs, and what the cluster records about the jobs that they manage."""

from datetime import datetime
from typing import Annotated, Final, Literal

import msgspec

from croncord.domain.auth.credentials import Grant, NodeLabels, SystemUsers, Tags
from croncord.domain.model import JobSpec, Value

SOURCE_ACTOR: Final = "source:"
"""With a source's name: the actor of its changes, and the name of its encrypted credential."""
CredentialKind = Literal["password", "ssh_key"]
ManagedState = Literal["synced", "drifted", "orphaned"]
SourceState = Literal[
    "synced", "pending", "behind", "pinned", "drifted", "held", "failed", "unreachable"
]
ExcludePatterns = Annotated[
    tuple[Annotated[str, msgspec.Meta(min_length=1, max_length=1000)], ...],
    msgspec.Meta(max_length=100),
]


def short_commit(commit: str) -> str:
    return commit[:10]


class SourceSpec(Value, frozen=True, kw_only=True):
    """The settings of a source."""

    repository: Annotated[str, msgspec.Meta(min_length=1, max_length=2000)]
    branch: Annotated[str, msgspec.Meta(min_length=1, max_length=255)] = "main"
    path: Annotated[str, msgspec.Meta(max_length=1000)] = ""
    """The directory or file with the job definitions; empty for the whole repository."""
    every_seconds: Annotated[int, msgspec.Meta(ge=1, le=86400)] = 60
    manual: bool = False
    """Plan new commits, but apply them only on request."""
    prune: bool = False
    """Delete the jobs that were removed from the repository."""
    prune_limit: Annotated[int, msgspec.Meta(ge=0, le=100_000)] = 10
    """A commit that deletes more jobs needs confirmation."""
    tags: Tags = ()
    run_as: SystemUsers = ()
    run_on: NodeLabels = ()
    known_hosts: Annotated[str, msgspec.Meta(max_length=65536)] = ""
    """The SSH server's public keys, in the format of OpenSSH."""
    exclude: ExcludePatterns = ()
    """Files and directories that are not read as job files."""

    @property
    def grant(self) -> Grant:
        return Grant(role="operator", tags=self.tags, run_as=self.run_as, run_on=self.run_on)


class SourceCredential(Value, frozen=True, kw_only=True):
    """An encrypted password or SSH private key."""

    kind: CredentialKind
    sealed: bytes
    key_id: str


class SyncWarning(Value, frozen=True, kw_only=True):
    """A warning about what a sync did. `job` is a name, or empty for the whole source."""

    job: str
    text: str


class SyncWarnings(Value, frozen=True, kw_only=True):
    """What a source keeps of the warnings of its applied plans."""

    changes: tuple[SyncWarning, ...] = ()
    """From the last sync that changed anything."""
    job_ids: tuple[str, ...] = ()
    """The jobs whose definitions had warnings. Those are not stored, because their causes can end."""
    omitted: int = 0


class AppliedCommit(Value, frozen=True, kw_only=True):
    """The commit that a source's jobs were last taken from."""

    commit: str
    at: datetime
    by: str
    subject: str = ""
    committed_at: datetime | None = None
    instead_of: str = ""
    """After `sync --commit`, the head of the branch at that time, which polling does not apply."""
    skipped_content: str = ""
    """The content of `instead_of`. Polling applies no other commit with that content either."""
    warnings: SyncWarnings = SyncWarnings()


class PendingCommit(Value, frozen=True, kw_only=True):
    """The head of the branch, and why it is not applied."""

    commit: str
    state: Literal["behind", "held", "failed"]
    message: str
    plan: bytes
    """A `Plan` of limited size as JSON, so that every member can show it without fetching."""
    content: str = ""
    """A digest of the definitions and errors in the commit's job files; empty if unknown."""

    def is_same_problem(self, other: "PendingCommit") -> bool:
        has_same_content = bool(self.content) and self.content == other.content
        return self.state == other.state and (self.commit == other.commit or has_same_content)


class Source(Value, frozen=True, kw_only=True):
    """A git repository that defines jobs, and the result of its last sync."""

    id: str
    name: str
    spec: SourceSpec
    credential: SourceCredential | None = None
    updated_at: datetime
    updated_by: str
    revision: int = 0
    """Increases with every change of the settings or the status."""
    is_checked: bool = False
    """Whether a commit was planned with the current settings."""
    applied: AppliedCommit | None = None
    pending: PendingCommit | None = None
    fetch_failures: int = 0
    """Consecutive failed fetches, counted until they are notified."""
    fetch_error: str = ""
    alert: str = ""
    """The notified problem, until its recovery is notified."""
    held_commits: tuple[str, ...] = ()
    """The latest commits that were held and never applied. Confirming one is no rollback."""

    @property
    def stamp(self) -> str:
        """Identifies this revision, also among earlier sources of the same name."""
        return f"{self.id}/{self.revision}"

    @property
    def actor(self) -> str:
        return f"{SOURCE_ACTOR}{self.name}"

    @property
    def current_pending(self) -> PendingCommit | None:
        """After a change of the settings, `pending` only prevents a repeated notification."""
        return self.pending if self.is_checked else None

    @property
    def skipped_commit(self) -> str:
        return self.applied.instead_of if self.applied else ""

    def skips(self, head: str, content: str = "") -> bool:
        """Whether a rollback keeps polling from applying this head of the branch."""
        if self.applied is None:
            return False
        has_same_content = bool(content) and content == self.applied.skipped_content
        return head == self.applied.instead_of or has_same_content

    def is_at(self, commit: str) -> bool:
        """Whether that commit is applied with the current settings, and no other is pending."""
        is_applied = self.applied is not None and self.applied.commit == commit
        return is_applied and self.is_checked and self.pending is None


class Override(Value, frozen=True, kw_only=True):
    """A change to a managed job that did not come from its source."""

    at: datetime
    by: str
    reason: str


class ManagedJob(Value, frozen=True, kw_only=True):
    """A job as its source last applied it."""

    source: str
    file: str
    commit: str
    """The commit that last changed the job."""
    definition: JobSpec | None = None
    """The definition in the repository while the job differs from it; else the job has it.

    Unlike a digest, it gives the diff, and stays comparable when a release adds fields.
    """
    paused: bool = False
    """The value in the repository, which is applied only when it changes."""
    is_orphaned: bool = False
    override: Override | None = None
    """The latest change since the job drifted."""
    is_restored: bool = False
    """A user has restored this orphaned job, so its source does not prune it again."""

    @property
    def state(self) -> ManagedState:
        if self.is_orphaned:
            return "orphaned"
        return "synced" if self.definition is None else "drifted"


class VersionCommit(Value, frozen=True, kw_only=True):
    """The commit from which a version of a job was saved."""

    version: int
    commit: str


def managed_message(job: str, source: str, file: str) -> str:
    return f"job {job!r} is managed by source {source}, in file {file}"


def is_same_definition(one: JobSpec, other: JobSpec) -> bool:
    """Whether two definitions differ at most in `paused`."""
    return msgspec.structs.replace(one, paused=other.paused) == other
