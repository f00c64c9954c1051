# Replicated state: CONTRIBUTING.md says how to change it.
"""Audit log entries and filters."""

from datetime import datetime
from typing import Final

import msgspec

KEPT_DAYS: Final = 400
"""Retention of audit entries: one year, plus time for a late audit."""
ADMIN_TOKEN_ACTOR: Final = "token:admin"  # noqa: S105  # a name
"""The actor's name for the local admin token of any node."""


class AuditText(msgspec.Struct, frozen=True):
    """The command-specific fields of an audit entry."""

    action: str
    subject: str = ""
    detail: str = ""
    job_id: str = ""
    by: str = ""
    """Overrides the actor when the command's `by` cannot carry it."""


class ChainLink(msgspec.Struct, frozen=True, kw_only=True):
    """An entry's place in the hash chain."""

    sequence: int
    previous: str
    """The hash of the previous entry; empty for the first."""
    previous_at: datetime
    """The time of the previous entry: it shows whether retention can have deleted that entry."""
    hash: str


class AuditEntry(msgspec.Struct, frozen=True, kw_only=True):
    """A change that was applied or rejected."""

    index: int
    """Raft log index of the command."""
    at: datetime
    by: str
    """The actor: `user:ada`, `token:deploy`, `node:n1`, `link:setup`, or empty for a node
    itself."""
    address: str
    """Client address; empty if no request caused the entry."""
    action: str
    """A noun and a verb: `job.edit`, `token.create`."""
    subject: str
    """The affected object: `job:backup`, `user:ada`, `cluster`."""
    job_id: str = ""
    """ID of the affected job, if any."""
    detail: str = ""
    """The change, as names and digests; never a script, password, key or secret."""
    outcome: str = ""
    """The reason for a rejection; empty on success."""
    chain: ChainLink | msgspec.UnsetType = msgspec.UNSET
    """A stored entry can lack it, if it is from before the hash chain began."""
    step: int | msgspec.UnsetType = msgspec.UNSET
    """Numbers the further entries of a command that changes many jobs. Only for storage."""


class AuditFilter(msgspec.Struct, frozen=True, kw_only=True):
    """A filter for audit entries. Empty fields match everything.

    `by` and `subject` match with or without their kind prefix; `action` also matches by its noun.
    """

    since: datetime | None = None
    until: datetime | None = None
    by: str = ""
    subject: str = ""
    action: str = ""

    def matches(self, entry: AuditEntry) -> bool:
        if self.since is not None and entry.at < self.since:
            return False
        if self.until is not None and entry.at >= self.until:
            return False
        if not (_is_named(entry.by, self.by, ":") and _is_named(entry.subject, self.subject, ":")):
            return False
        return self.action in ("", entry.action) or entry.action.startswith(f"{self.action}.")


def _is_named(whole: str, wanted: str, mark: str) -> bool:
    return wanted in ("", whole, whole.partition(mark)[2])
