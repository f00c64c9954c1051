# Replicated state: CONTRIBUTING.md says how to change it.
"""Base classes of commands. A command declares its handler, audit text and events as methods."""

import re
from collections.abc import Iterable
from typing import Any, ClassVar, Generic, get_args

import msgspec

from croncord.domain.audit.entry import AuditText as AuditText  # noqa: PLC0414 - for commands
from croncord.domain.feature_level import OLDEST_LEVEL
from croncord.domain.model import Instant
from croncord.domain.runs.record import Run
from croncord.state.state import ClusterState, Outcome, R_co

Event = dict[str, object]
"""See `croncord.service.events`."""


class Command(
    msgspec.Struct,
    Generic[R_co],
    frozen=True,
    kw_only=True,
    forbid_unknown_fields=True,
    omit_defaults=True,
):
    """Base class of all commands. Each has a unique tag that is stored and must never change.

    The type argument is the type of its result, as in `Command[Job]`.
    """

    needs_level: ClassVar[int] = OLDEST_LEVEL
    """The minimum feature level at which it may be proposed; see
    `croncord.domain.feature_level`."""
    is_audited: ClassVar[bool] = True
    """False for internal commands, which the run history records, regardless of the actor."""
    is_slow: ClassVar[bool] = False
    """It can block the event loop of every member, which is no reason to change the leader."""

    at: Instant
    """When it was proposed, by the proposer's best estimate of the leader's clock."""
    by: str = ""
    """The actor: `user:ada`, `token:deploy`, `node:n1`, or empty for the cluster itself."""
    address: str = ""
    """The client address, for the audit log; empty if no request caused the command."""
    admin_token_of: str = ""
    """The node whose local admin token made the request, for the audit log."""

    @classmethod
    def result_type(cls) -> Any:
        (base,) = vars(cls)["__orig_bases__"]
        return get_args(base)[0]

    def apply(self, state: ClusterState) -> Outcome[R_co]:
        """Change the state, or reject the command and change nothing. Must never raise."""
        raise NotImplementedError

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText | None:
        """Describe the command after it was applied or rejected; None for no audit entry.

        The text is hashed into the audit log's chain, so new wording needs a new feature level.
        By default, a user's `CreateJoinToken` is recorded as create-join-token.
        """
        if not self.is_audited or not self.is_requested:
            return None
        action = re.sub(r"(?<!^)(?=[A-Z])", "-", str(self.__struct_config__.tag)).lower()
        name = getattr(self, "name", "")
        return AuditText(action, str(name) if isinstance(name, str) else "")

    def events(self, outcome: Outcome) -> Iterable[Event]:
        """Return the change events of an accepted command, other than those of runs."""
        return ()

    def affected_run_ids(self) -> Iterable[str]:
        """Return the IDs of runs that get a change event, in addition to the outcome's records."""
        return ()

    def created_runs(self, state: ClusterState) -> Iterable[Run]:
        """Return new active runs that get a change event although the command has no IDs of them."""
        return ()

    @property
    def is_requested(self) -> bool:
        """Whether the actor is a user or token, and not the cluster or a node."""
        return bool(self.by) and not self.by.startswith("node:")


class LeaderCommand(Command[R_co], frozen=True, kw_only=True):
    """Base class of commands that only the leader of the newest term may propose."""

    is_audited = False

    term: int


class Part(
    msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True
):
    """Base class of structs that are nested in commands but not stored in the state."""


def node_events(*names: str) -> list[Event]:
    return [{"kind": "node", "name": name} for name in names]
