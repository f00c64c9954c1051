# Replicated state: CONTRIBUTING.md says how to change it.
"""The request behind a workflow run, and the approvals that it has collected."""

from typing import Literal

from croncord.domain.model import Value


class Review(Value, frozen=True, kw_only=True):
    """The approval of a step, as far as it also counts for later steps."""

    role: Literal["operator", "admin"]
    tags: tuple[str, ...] = ()
    """The tags that the approver is limited to; empty for all jobs."""
    inputs: tuple[str, ...] = ()
    """Digests of the workflow run's inputs that the approver was shown."""


class Request(Value, frozen=True, kw_only=True):
    """Marks a workflow run that a user, token, webhook or ping started or interrupted."""

    by: str
    """The user or token; for a webhook or ping, the creator of the URL."""
    owners: tuple[str, ...] = ()
    """The identities that `by` counted as at that time; see `owners_of`."""
    reviews: tuple[Review, ...] = ()
