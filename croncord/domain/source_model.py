# Replicated state: CONTRIBUTING.md says how to change it.
"""Git sources of jobs, and what the cluster records about the jobs that they manage."""

from datetime import datetime

from croncord.domain.model import Value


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
    digest: str
    """Of the normalized definition in the repository, without `paused`."""
    paused: bool = False
    """The value in the repository, which is applied only when it changes."""
    is_orphaned: bool = False
    override: Override | None = None
