"""Applies committed entries to the replicated state on the event loop and wakes waiters.

Both replica implementations use it. Each entry is decoded and applied once. An entry that cannot be
decoded, because a newer release wrote it, stops the node: skipping it would make the state diverge.
"""

import asyncio
import logging
from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager, nullcontext
from datetime import UTC, datetime
from typing import Any, NamedTuple

import msgspec

from croncord.domain.feature_level import LEVEL
from croncord.errors import CronCordError, OutcomeUnknown
from croncord.state.apply import apply
from croncord.state.audit import audit_entries, chained
from croncord.state.command import Command
from croncord.state.commands import decode_command
from croncord.state.envelope import unwrap
from croncord.state.image import Restored, encode_image
from croncord.state.outcomes import decode_outcome, encode_outcome
from croncord.state.port import AppliedListener
from croncord.state.requests import AppliedRequests
from croncord.state.snapshot import copy_state
from croncord.state.state import ClusterState, Outcome, R_co
from croncord.state.tables.packed_table import Store, in_memory

_log = logging.getLogger(__name__)

SNAPSHOT_ENTRIES = 2_500
"""Low, because a restart serves nothing while it replays the entries after the snapshot. Each run
that an entry finishes counts as another entry, because one entry can finish hundreds."""
SNAPSHOT_SHARE = 3
"""A snapshot writes every row of every table, so it is due only after one entry per three rows.
Its cost per entry is then the same at any state size, and a restart spends about as long replaying
entries as reading the snapshot."""
DIGEST_EVERY = 64
_DIGESTS_KEPT = 256
_NO_TIME = datetime.fromtimestamp(0, UTC)
_DIGEST_FORMAT = "2"
"""Version of the state digest algorithm."""


class Unappliable(CronCordError):
    """A committed entry cannot be applied. Continuing would make this node's state diverge."""

    kind = "unappliable"
    title = "Cannot apply Raft entry"


def unreadable_entry(index: int, error: ValueError) -> Unappliable:
    return Unappliable(
        f"Cannot read Raft entry {index}: {error}",
        hint="The entry was written by a newer version of CronCord. Upgrade this node and start it again.",
    )


class _Waiter(NamedTuple):
    future: asyncio.Future[Outcome]
    command_type: type[Command]


class Applier:
    """Holds the state as of `applied_index`, and the listeners and futures that wait on it."""

    def __init__(self, store: Store = in_memory, *, level: int = LEVEL) -> None:
        self.state = ClusterState(store, level=level)
        self.applied_index = 0
        self.last_digest: tuple[int, str] | None = None
        """Index and value of the latest state digest, for comparison with other nodes."""
        self._runs_since_snapshot = 0
        self._counted_rows = 0
        self._digests: dict[int, str] = {}
        self._expected: dict[int, str] = {}
        self._requests = AppliedRequests()
        self._waiting: dict[bytes, _Waiter] = {}
        self._indexes: list[tuple[int, asyncio.Future[None]]] = []
        self._listeners: list[AppliedListener] = []
        self._restored: list[Callable[[], None]] = []

    def subscribe(self, listener: AppliedListener) -> Callable[[], None]:
        """Call the listener for each applied command. Returns an unsubscribe function."""
        self._listeners.append(listener)
        return lambda: self._listeners.remove(listener)

    def on_restored(self, listener: Callable[[], None]) -> Callable[[], None]:
        """Call the listener after each snapshot restore. Returns an unsubscribe function."""
        self._restored.append(listener)
        return lambda: self._restored.remove(listener)

    def expect(
        self, request_id: bytes, command_type: type[Command[R_co]]
    ) -> asyncio.Future[Outcome[R_co]]:
        """Return a future for the outcome of a request that is about to be proposed."""
        future: asyncio.Future[Outcome] = asyncio.get_running_loop().create_future()
        self._waiting[request_id] = _Waiter(future, command_type)
        return future

    def applied_variant(self, request_id: bytes) -> bytes | None:
        """Return the request ID or its variant, if one of them was applied."""
        return self._requests.variant_of(request_id)

    def forget(self, request_id: bytes) -> None:
        """Stop waiting for a request."""
        self._waiting.pop(request_id, None)

    def apply(
        self,
        index: int,
        entry: bytes,
        while_slow: Callable[[], AbstractContextManager[None]] = nullcontext,
    ) -> None:
        """Apply a committed entry. Raises Unappliable if this node must stop."""
        try:
            request_id, body = unwrap(entry)
            command = decode_command(body)
        except ValueError as error:
            raise unreadable_entry(index, error) from error
        if not self._requests.note(request_id):
            self.advance(index)
            self._replay_outcome(request_id)
            return
        try:
            with while_slow() if command.is_slow else nullcontext():
                outcome = apply(self.state, command)
        except Exception as error:
            raise Unappliable(
                f"Cannot apply Raft entry {index} ({type(command).__name__}): {error!r}",
                hint="This is a bug in CronCord. Report it and include the daemon log. The node's data is intact, "
                "and a fixed version will continue from this entry.",
            ) from error
        self._check_level(index)
        audited = self._with_audit_entries(index, command, outcome)
        self._requests.remember(request_id, encode_outcome(outcome))
        self._runs_since_snapshot += len(outcome.rows)
        self.advance(index)
        if index % DIGEST_EVERY == 0:
            self._note_digest(index)
        self._notify_listeners(index, command, audited)
        waiter = self._waiting.pop(request_id, None)
        if waiter is not None and not waiter.future.done():
            waiter.future.set_result(outcome)

    def _with_audit_entries(self, index: int, command: Command, outcome: Outcome) -> Outcome:
        try:
            entries = audit_entries(self.state, index, command, outcome)
        except Exception:  # noqa: BLE001 - every node fails alike, so the chains stay equal
            _log.exception("could not create the audit entry of Raft entry %d", index)
            return outcome
        if not entries:
            return outcome
        linked = tuple(chained(self.state, entry) for entry in entries)
        return msgspec.structs.replace(outcome, audit_entries=linked)

    def _check_level(self, index: int) -> None:
        if self.state.level > LEVEL:
            raise Unappliable(
                f"Raft entry {index} raises the cluster feature level to {self.state.level}, but this release "
                f"supports feature levels up to {LEVEL}",
                hint="Install the release that the other nodes run, and start this node again.",
            )

    def _replay_outcome(self, request_id: bytes) -> None:
        """Resolve a repeated request with its original outcome."""
        waiter = self._waiting.pop(request_id, None)
        if waiter is None or waiter.future.done():
            return
        try:
            waiter.future.set_result(self.stored_outcome(request_id, waiter.command_type))
        except OutcomeUnknown as error:
            waiter.future.set_exception(error)

    def stored_outcome(self, request_id: bytes, command_type: type[Command[R_co]]) -> Outcome[R_co]:
        """Return the outcome of an applied request. Raises OutcomeUnknown."""
        problem = "has expired"
        if (stored := self._requests.outcome(request_id)) is not None:
            try:
                return decode_outcome(stored, command_type)
            except Exception:  # noqa: BLE001 - fails this request, and not the apply loop
                _log.exception("could not decode the stored result of %s", command_type.__name__)
                problem = "is unreadable"
        raise OutcomeUnknown(
            f"The change was already applied, but its result {problem} and cannot be returned",
            hint="Check the current state. If you still need to repeat the request, use a different idempotency key.",
        )

    def publish(self, effects: Outcome) -> None:
        """Pass the records and audit entries of commands that were applied elsewhere to the listeners."""
        self._notify_listeners(self.applied_index, Command(at=_NO_TIME), effects)

    def _notify_listeners(self, index: int, command: Command, outcome: Outcome) -> None:
        for listener in tuple(self._listeners):
            try:
                listener(index, command, outcome)
            except Exception:  # noqa: BLE001 - the fallback is named below
                # A failing listener must not block the state machine (scenario s6: pysyncobj
                # applies the command twice).
                _log.exception("a state listener failed at Raft entry %d", index)

    def advance(self, index: int) -> None:
        """Mark all entries up to `index` as applied."""
        self.applied_index = index
        if self._indexes and self._indexes[0][0] <= index:
            due = [future for wanted, future in self._indexes if wanted <= index]
            self._indexes = [item for item in self._indexes if item[0] > index]
            for future in due:
                if not future.done():
                    future.set_result(None)

    def _note_digest(self, index: int) -> None:
        digest = f"{_DIGEST_FORMAT}:{self.state.digest()}"
        self.last_digest = (index, digest)
        self._digests[index] = digest
        if len(self._digests) > _DIGESTS_KEPT:
            del self._digests[next(iter(self._digests))]
        expected = self._expected.pop(index, None)
        if expected is not None:
            self._compare(index, digest, expected)

    def check_digest(self, index: int, expected: str) -> None:
        """Compare with another node's digest, now or once `index` is applied.

        Raises Unappliable when the two states differ.
        """
        mine = self._digests.get(index)
        if mine is not None:
            self._compare(index, mine, expected)
        elif index > self.applied_index:
            self._expected[index] = expected
            if len(self._expected) > _DIGESTS_KEPT:
                del self._expected[next(iter(self._expected))]

    def _compare(self, index: int, mine: str, expected: str) -> None:
        if mine != expected:
            raise Unappliable(
                f"This node's replicated state differs from the leader's at Raft entry {index}",
                hint="This is a bug in CronCord or a memory fault. If every follower has stopped with this error, "
                "the leader's state is wrong. Otherwise, run `croncord join --replace-data` with a new join token "
                "to copy the leader's state. Keep the data that it moves aside for a bug report.",
            )

    async def reach(self, index: int) -> None:
        """Wait until `index` is applied."""
        if self.applied_index < index:
            future: asyncio.Future[None] = asyncio.get_running_loop().create_future()
            self._indexes.append((index, future))
            self._indexes.sort(key=lambda item: item[0])
            await future

    def restore(self, index: int, restored: Restored) -> None:
        """Replace the state with a snapshot, which includes the outcomes of skipped entries."""
        self.state, self._requests = restored
        self._runs_since_snapshot = 0
        self._check_level(index)
        self._digests.clear()
        self._expected = {i: d for i, d in self._expected.items() if i > index}
        self.advance(index)
        for request_id in [r for r in self._waiting if not self._requests.is_new(r)]:
            self._replay_outcome(request_id)
        for listener in tuple(self._restored):
            listener()

    def give_up(self) -> None:
        """Fail all waiters with TimeoutError, because no more entries will be applied."""
        waiting: list[asyncio.Future[Any]] = [it.future for it in self._waiting.values()]
        waiting += [future for _index, future in self._indexes]
        self._waiting = {}
        self._indexes = []
        for future in waiting:
            if not future.done():
                future.set_exception(TimeoutError("this node has stopped"))

    def is_snapshot_due(self, index: int) -> bool:
        """Check whether enough entries were applied since the snapshot at `index`."""
        entries = self.applied_index - index + self._runs_since_snapshot
        if entries < SNAPSHOT_ENTRIES or entries * SNAPSHOT_SHARE < self._counted_rows:
            return False
        self._counted_rows = self.state.rows()
        return entries * SNAPSHOT_SHARE >= self._counted_rows

    def capture(self) -> Callable[[], Iterable[bytes]]:
        """Copy the state for a snapshot. Return a function that encodes it on any thread."""
        self._runs_since_snapshot = 0
        copy = copy_state(self.state)
        requests = self._requests.copy()
        outcomes = self._requests.copy_outcomes()
        return lambda: encode_image(copy, requests, outcomes)
