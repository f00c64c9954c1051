# Replicated state: CONTRIBUTING.md says how to change it.
"""What all commands have in common."""

from typing import Annotated, ClassVar

import msgspec

from croncord.domain.feature_level import since
from croncord.domain.model import Instant


class Command(
    msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True
):
    """Base of all commands. Each has a tag of its own, which names it on disk for ever."""

    needs_level: ClassVar[int] = 1
    """The lowest level at which it may be proposed; see `croncord.domain.feature_level`."""

    at: Instant
    """When the proposer decided this, by the leader's clock as well as it knows."""
    by: str = ""
    """Who asked: `user:ada`, `token:deploy`, `node:n1`, or empty for the cluster itself."""
    address: str = ""
    """Where the request came from, for the audit trail; empty when it was no request."""
    admin_token_of: Annotated[str, since(4)] = ""
    """The node whose local admin token made the request, for the audit log."""


class Part(
    msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True
):
    """Base of what commands hold besides agreed values."""


class LeaderCommand(Command, frozen=True, kw_only=True):
    """Base of what only the leader of the newest term may decide."""

    term: int
