"""Reads and changes the replicated state on behalf of a caller.

A read waits until this node has applied all previously committed entries. Without a leader it uses
the local copy, and `read_note` records that so the response can report it. A change is one command,
and a rejection is raised as an exception.
"""

import functools
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from contextvars import ContextVar
from datetime import datetime, timedelta
from types import MappingProxyType
from typing import Final, ParamSpec, TypeVar

import msgspec

from croncord.clock import Clock, to_milliseconds
from croncord.clock.pacing import checkpoint
from croncord.domain.audit.entry import ADMIN_TOKEN_ACTOR
from croncord.domain.model import JobSpec
from croncord.errors import (
    Conflict,
    CronCordError,
    FieldError,
    Forbidden,
    Invalid,
    JobManaged,
    LeaderChanged,
    Malformed,
    NoLeader,
    NotFound,
    NotReady,
    VersionChanged,
)
from croncord.protocol.ports import Vault
from croncord.protocol.vitals import NodeReport
from croncord.service.cache import Cache
from croncord.service.idempotency import RepeatableRequest, canonical, key_reused, repeatable
from croncord.service.problems.index import ProblemIndex
from croncord.service.problems.listing import ProblemList
from croncord.state.command import Command
from croncord.state.commands import COMMAND_BYTES_MAX, encode_command
from croncord.state.port import Replica
from croncord.state.requests import with_content
from croncord.state.runs.starting import refuse_start
from croncord.state.state import ClusterState, Outcome, R_co, Refusal

_Given = ParamSpec("_Given")
_Made = TypeVar("_Made")

BARRIER_SECONDS = 3.0
_CHANGE_BARRIER_SECONDS = 8.0
BEHIND_SECONDS = 5.0
_COMMIT_SECONDS = 5.0
_SLOW_COMMIT_SECONDS = 20.0
_RETRY_SECONDS = 0.1
_FRESH: Final = timedelta(seconds=0.05)
"""A change this soon after a read in the same request needs no second read barrier."""


class SchedulerBehind(NotReady):
    """A command's scheduled times are outdated, and the proposer chose not to wait and retry."""


class NameTaken(Conflict):
    """Another object had the name when the command was applied."""


class StillDelegated(Conflict):
    """`target.every_node` cannot change while a node starts the job itself."""


class ReadNote:
    """Records whether a request was served from possibly stale local state."""

    def __init__(self) -> None:
        self.own_copy = False
        self.prepares_change = False
        """Set until a write request has made its change, which must not be based on stale state."""


read_note: ContextVar[ReadNote | None] = ContextVar("read_note", default=None)
"""Optionally set by the HTTP layer before it calls the services."""
has_caller_left: ContextVar[Callable[[], bool]] = ContextVar("caller_left", default=lambda: False)
"""Set by the HTTP layer. A request that makes a series of separate changes asks before each."""

_KINDS: Final[Mapping[str, type[CronCordError]]] = MappingProxyType(
    {
        "not_found": NotFound,
        "conflict": Conflict,
        "forbidden": Forbidden,
        "malformed": Malformed,
    }
)
"""Exception classes for the rejection codes that need no hint."""
_HINTED: Final[Mapping[str, tuple[type[CronCordError], str]]] = MappingProxyType(
    {
        "version": (VersionChanged, "Fetch the latest version and apply your change again."),
        "managed": (
            JobManaged,
            (
                "Change the job in the repository, or give a reason to override it: "
                "`--override REASON`, or `?override=REASON` in the API."
            ),
        ),
        "heartbeat": (
            Conflict,
            (
                "Start it on the system where it runs, and let it report to a ping URL "
                "(`croncord webhook create JOB NAME --report`)."
            ),
        ),
        "last_admin": (Conflict, "Give another user the admin role first."),
        "user_tokens": (Conflict, "Revoke one that has expired or is no longer needed."),
        "active_runs": (Conflict, "Wait for the runs to finish, or kill them."),
        "delegated": (
            StillDelegated,
            (
                "To change target.every_node, pause the job until its nodes have confirmed that. "
                "For a node that stays down, run `croncord job reclaim NAME`."
            ),
        ),
        "unreported": (
            Conflict,
            "Its node starts this run itself. Kill it after the node has reported the start.",
        ),
        "handover": (
            Conflict,
            (
                "This usually takes less than a minute. `croncord discover list` shows what it "
                "waits for, and `croncord discover release --job NAME` cancels an adoption."
            ),
        ),
    }
)


caller_check: ContextVar[Callable[[], None] | None] = ContextVar("caller_check", default=None)
"""Set by the HTTP layer. Raises if the caller has lost permissions since the request arrived."""

_own_read: ContextVar[tuple[Callable[[], None] | None, datetime] | None] = ContextVar(
    "own_read", default=None
)
"""The `caller_check` of the last request that read in this task, and the time of its barrier."""

_own_term: ContextVar[int] = ContextVar("own_term", default=0)
"""Set while a leader makes a change without a barrier. The change is valid only in that term."""

caller_address: ContextVar[str] = ContextVar("caller_address", default="")
"""Set by the HTTP layer: the client address of the current request."""


class StateClient:
    """The services' interface to the replica and the clock."""

    def __init__(
        self,
        replica: Replica,
        clock: Clock,
        vault: Vault | None = None,
        node_reports: Callable[[], Sequence[NodeReport]] = tuple,
    ) -> None:
        self.node_reports = node_reports
        self._vault = vault
        self.replica = replica
        self.clock = clock
        self.cache = Cache()
        self.problems = ProblemList()
        self.problem_index = ProblemIndex(self.problems, replica, self.now)

    @property
    def state(self) -> ClusterState:
        """This node's local copy. Do not modify it."""
        return self.replica.state

    def now(self) -> datetime:
        """Return the timestamp for a command."""
        return to_milliseconds(self.clock.now())

    def leader(self) -> str | None:
        """Return the leader's name, or None if this node knows of no leader with a quorum."""
        status = self.replica.status()
        return status.leader if status.has_quorum or status.leader != status.name else None

    def admin_token_of(self, by: str) -> str:
        """Return this node's name if `by` is its local admin token."""
        return self.replica.status().name if by == ADMIN_TOKEN_ACTOR else ""

    async def read(self, *, stale: bool = False, for_change: bool = False) -> ClusterState:
        """Return up-to-date state, or the local copy if there is no leader.

        With `for_change`, inside a function decorated with `retry_on_leader_change`, a leader skips the
        read barrier: the proposal itself detects lost leadership.

        Raises NoLeader instead of returning the local copy while the request `prepares_change`.
        """
        note = read_note.get() or ReadNote()
        if for_change:
            _own_term.set(self.replica.own_term())
        if not stale and not (for_change and _own_term.get()):
            read_at = self.clock.now()
            seconds = _CHANGE_BARRIER_SECONDS if note.prepares_change else BARRIER_SECONDS
            try:
                await self.replica.barrier(timeout_seconds=seconds)
            except NoLeader:
                if note.prepares_change:
                    raise
                stale = True
            else:
                _own_read.set((caller_check.get(), read_at))
        # A barrier may not wait at all, or release many requests at once.
        await checkpoint()
        if stale:
            note.own_copy = True
        _check_caller()
        return self.state

    async def propose(
        self,
        build: Callable[[datetime], Command[R_co]],
        *,
        draws_secret: bool = False,
        waits_for_scheduler: bool = True,
    ) -> R_co:
        """Propose the command that `build` returns for the current time and return its result.

        A retry with the same idempotency key gets the original outcome, unless `draws_secret` is
        set: a command with a newly generated secret is always a separate change. While due runs are
        still being scheduled, the command is rebuilt and retried for up to 5 seconds. The caller's
        permissions are checked again after a read barrier, because a stalled node may have missed a
        revocation.

        Raises the error for a rejection, NoLeader or OutcomeUnknown.
        """
        give_up_at = self.clock.monotonic() + BEHIND_SECONDS
        request = None if draws_secret else repeatable.get()
        own_term = _own_term.get()
        while True:
            if caller_check.get() is not None:
                still_leads = own_term and self.replica.own_term() == own_term
                if not (still_leads or self._has_just_read()):
                    await self.replica.barrier()
                _check_caller()
            command = build(self.now())
            command = msgspec.structs.replace(
                command,
                address=caller_address.get(),
                admin_token_of=self.admin_token_of(command.by),
            )
            require_replicable(command)
            request_id = None if request is None else self._request_id(request, request.next_id())
            try:
                outcome = await self.replica.propose(
                    command,
                    timeout_seconds=_SLOW_COMMIT_SECONDS if command.is_slow else _COMMIT_SECONDS,
                    request_id=request_id,
                    own_term=own_term,
                )
            except LeaderChanged:
                if request is not None:
                    request.give_back()
                raise
            refusal = outcome.refusal
            if refusal is None:
                if note := read_note.get():
                    note.prepares_change = False
                return outcome.value
            if refusal.code == "behind" and not waits_for_scheduler:
                raise SchedulerBehind(refusal.message)
            if refusal.code != "behind" or self.clock.monotonic() >= give_up_at:
                raise error_of(refusal)
            await self.clock.sleep(_RETRY_SECONDS)

    def original_outcome(self, command_type: type[Command[R_co]]) -> Outcome[R_co] | None:
        """Return the outcome of the current request's change, if an earlier attempt has made it.

        Call this after `read` and before any check that the change itself makes fail, such as the
        lookup of what it deletes. Check the caller's permissions in either case.

        Raises Invalid if the key was used with other content, and OutcomeUnknown.
        """
        request = repeatable.get()
        change = 1
        while request and self.replica.applied_variant(plain := request.id_of(change)):
            outcome = self.replica.stored_outcome(self._request_id(request, plain), command_type)
            if outcome.refusal is None:
                return outcome
            change += 1  # `propose` retries some rejected commands under the next ID
        return None

    def repeatable_secrets(self, salt: str) -> list[bytes]:
        """Derive a secret that a retry of the current request can derive again on any member.

        Returns one for each accepted cluster secret, the current one's first, or none if the request
        has no idempotency key.
        """
        request = repeatable.get()
        if request is None or self._vault is None:
            return []
        return [*self._vault.digests(canonical(["secret", ascii(request.identity), salt]))]

    def _request_id(self, request: RepeatableRequest, plain: bytes) -> bytes:
        """Return the full ID of a change. Raises Invalid if the key was used with other content."""
        digests = self._vault.digests(request.content.digest()) if self._vault else ()
        variants = [with_content(plain, digest) for digest in digests]
        applied = self.replica.applied_variant(plain)
        if applied is None:
            return variants[0] if variants else plain
        if applied not in (plain, *variants):
            raise key_reused()
        return applied

    def _has_just_read(self) -> bool:
        check, read_at = _own_read.get() or (None, self.clock.now())
        # Use the wall clock, which keeps advancing while the machine is suspended.
        is_fresh = timedelta() <= self.clock.now() - read_at < _FRESH
        return check is caller_check.get() and is_fresh


def retry_on_leader_change(
    change: Callable[_Given, Awaitable[_Made]],
) -> Callable[_Given, Awaitable[_Made]]:
    """Retry a change that reads with `for_change` once if this node has lost leadership."""

    @functools.wraps(change)
    async def wrapper(*args: _Given.args, **fields: _Given.kwargs) -> _Made:
        outside = _own_term.set(0)
        try:
            with suppress(LeaderChanged):
                return await change(*args, **fields)
            return await change(*args, **fields)
        finally:
            _own_term.reset(outside)  # a connection's next request is in the same context

    return wrapper


def _check_caller() -> None:
    check = caller_check.get()
    if check is not None:
        check()


def require_replicable(command: Command) -> None:
    """Raise Invalid if a command is too large for the Raft log."""
    if len(encode_command(command)) > COMMAND_BYTES_MAX:
        raise Invalid([FieldError("", "the change is too large to replicate")])


def require_startable(spec: JobSpec) -> None:
    """Raise the error that a request for a run would get, before its other inputs are checked."""
    if (outcome := refuse_start(spec)) and outcome.refusal:
        raise error_of(outcome.refusal)


def error_of(refusal: Refusal) -> CronCordError:
    """Convert a rejection to an exception."""
    if refusal.field == "idempotency_key":
        return key_reused()
    if refusal.code == "invalid":
        return Invalid([FieldError(refusal.field, refusal.message)])
    if refusal.code == "autonomous":
        step = "remove that, or turn off autonomous (--no-autonomous)"
        if refusal.field == "after":
            step = "use wait_for instead, or edit that job with --no-autonomous"
        return Invalid([FieldError(refusal.field, f"{refusal.message}; {step}")])
    if refusal.code in _HINTED:
        hinted, hint = _HINTED[refusal.code]
        return hinted(refusal.message, hint=hint)
    kind = _KINDS.get(refusal.code)
    if kind is Conflict and refusal.field == "name":
        kind = NameTaken
    if kind is not None:
        return kind(refusal.message)
    return NotReady(refusal.message, hint="Try again in a few seconds.")
