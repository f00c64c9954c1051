# Replicated state: CONTRIBUTING.md says how to change it.
"""Base classes of commands."""

from typing import Annotated, ClassVar

import msgspec

from croncord.domain.feature_level import since
from croncord.domain.model import Instant
from croncord.state.state import ClusterState, Outcome


class Command(
    msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True
):
    """Base class of all commands. Each has a unique tag that is stored and must never change."""

    needs_level: ClassVar[int] = 1
    """The minimum feature level at which it may be proposed; see
    `croncord.domain.feature_level`."""

    at: Instant
    """When it was proposed, by the proposer's best estimate of the leader's clock."""
    by: str = ""
    """The actor: `user:ada`, `token:deploy`, `node:n1`, or empty for the cluster itself."""
    address: str = ""
    """The client address, for the audit log; empty if no request caused the command."""
    admin_token_of: Annotated[str, since(4)] = ""
    """The node whose local admin token made the request, for the audit log."""

    def apply(self, state: ClusterState) -> Outcome:
        """Change the state, or reject the command and change nothing. Must never raise."""
        raise NotImplementedError


class LeaderCommand(Command, frozen=True, kw_only=True):
    """Base class of commands that only the leader of the newest term may propose."""

    term: int


class Part(
    msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True
):
    """Base class of structs that are nested in commands but not stored in the state."""
