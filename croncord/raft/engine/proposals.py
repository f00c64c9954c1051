"""Appends proposed commands to the log, forwarding them to the leader if necessary.

Fixes scenarios s7, s15 and s16: pysyncobj's callbacks leak, are never called, or report "leader
changed" for a command that is applied anyway. Here, a forwarded command gets no response. The
proposer resends it to each new leader until it sees the request ID applied locally, which is safe
because an ID is applied only once. The proposer sets its own timeout.
"""

import threading
from collections import deque
from collections.abc import Callable
from typing import NamedTuple

from pysyncobj.node import Node

from croncord.raft.engine.pysyncobj_base import (
    LEADER,
    REGULAR,
    Halted,
    Message,
    PySyncObjBase,
    TargetedEntries,
)
from croncord.state.envelope import request_id_of

FORWARD_BYTES = 1024 * 1024
"""Commands are forwarded in messages of about this size."""
ENTRIES_PER_TICK = 4096


class CommitDelivery(PySyncObjBase):
    """Passes each committed entry to the state machine exactly once, in order.

    Fixes scenarios s5 (an exception is retried on every tick forever) and s6 (an exception in a
    callback applies the command twice). Here, an exception stops the node before it can diverge.
    """

    def hand_over(self) -> bool:
        """Deliver committed entries, a limited number per tick to keep heartbeats on time."""
        applied = self.applied_index
        commit = self.commit_index
        if commit <= applied:
            return False
        first = self.log.first_index
        end = min(commit, applied + ENTRIES_PER_TICK)
        for command, index, term in self.log[applied + 1 - first : end + 1 - first]:
            applied += 1
            if index != applied:
                raise Halted(f"Entry {applied} is missing from the Raft log")
            if command[:1] == REGULAR:
                try:
                    self.machine.committed(index, term, command[1:])
                except Exception as error:
                    raise Halted(
                        f"Cannot pass Raft entry {index} to the state machine: {error!r}"
                    ) from error
        self.applied_index = applied
        return False


class FollowUp(NamedTuple):
    """Follow-up entries that are valid only directly after another entry."""

    entries: tuple[bytes, ...]
    at: int
    """Required log index of the first entry, because they depend on the state before the other
    entry."""
    node: str = ""
    """The node that acts on the entries."""


class Proposal:
    """A proposed command that is not applied yet."""

    __slots__ = ("_lock", "drop", "entry", "request_id", "sent", "sequel", "term", "withdrawn")

    def __init__(
        self,
        request_id: bytes,
        entry: bytes,
        sequel: FollowUp | None = None,
        *,
        term: int = 0,
        drop: Callable[[], object] = lambda: None,
    ) -> None:
        """With `term`, only this node may append it, as that term's leader, or `drop` is called."""
        self.request_id = request_id
        self.entry = entry
        self.sequel = sequel
        self.term = term
        self.drop = drop
        self.sent = False
        """Whether it may have reached a leader's log."""
        self.withdrawn = False
        self._lock = threading.Lock()

    def withdraw(self) -> bool:
        """Withdraw the proposal, from any thread. Returns whether it may still be applied."""
        with self._lock:
            self.withdrawn = True
            return self.sent

    def mark_sent(self) -> bool:
        """Mark the proposal as sent. Returns False if it was withdrawn."""
        with self._lock:
            if not self.withdrawn:
                self.sent = True
            return not self.withdrawn


class Proposals(CommitDelivery):
    """Appends proposals on the leader, forwards them on followers, and resends after a change."""

    def prepare(self) -> None:
        super().prepare()
        self._waiting: deque[Proposal] = deque()
        self._forwarded: deque[tuple[bytes, FollowUp | None]] = deque()
        """Entries forwarded by other nodes and since processed by the event loop."""
        self.outstanding: dict[bytes, Proposal] = {}
        """Proposals that were sent but not applied yet, by request ID."""
        self._sent_to: tuple[str, int, int] | None = None
        self._connections: dict[str, int] = {}
        self.accepts_commands = True
        """False during a leadership transfer."""

    def submit(self, proposal: Proposal) -> None:
        """Queue a proposal. Thread-safe."""
        self._waiting.append(proposal)

    def submit_forwarded(self, entry: bytes, sequel: FollowUp | None) -> None:
        """Queue an entry forwarded by another node, which resends it if needed. Thread-safe."""
        self._forwarded.append((entry, sequel))

    def connected_to(self, node: Node) -> None:
        """Count connections, because messages sent over an earlier one may be lost."""
        self._connections[node.id] = self._connections.get(node.id, 0) + 1
        super().connected_to(node)

    def take_commands(self) -> None:
        """Append or forward the queued proposals."""
        while self._forwarded:
            entry, sequel = self._forwarded.popleft()
            if self.role == LEADER and self.accepts_commands:
                self._append_command(entry, sequel)
        leader = self.leader
        if leader is None:
            return
        route = (leader.id, self.term, self._connections.get(leader.id, 0))
        if route != self._sent_to:
            self._sent_to = route
            self._requeue()
        if not self._waiting:
            return
        if self.role == LEADER:
            if self.accepts_commands:
                for proposal in self._claimed():
                    self._append_own(proposal)
        elif leader in self.connected:
            self._forward(leader)

    def _append_own(self, proposal: Proposal) -> None:
        after = self.log.last_index
        sequel = proposal.sequel
        self._append_command(proposal.entry, sequel)
        if sequel is not None and self.log.last_index > after + 1:
            self.errand = TargetedEntries(sequel.node, after, self.log.last_index)

    def _append_command(self, entry: bytes, sequel: FollowUp | None = None) -> None:
        self.log.add(REGULAR + entry, self.log.last_index + 1, self.term)
        if sequel is not None and sequel.at == self.log.last_index + 1:
            for index, following in enumerate(sequel.entries, sequel.at):
                self.log.add(REGULAR + following, index, self.term)
            self.awaited_index = self.log.last_index

    def _requeue(self) -> None:
        """Requeue proposals that were sent to an earlier leader or over an earlier connection."""
        again = [p for p in self.outstanding.values() if not p.withdrawn]
        self.outstanding.clear()
        self._waiting.extendleft(reversed(again))

    def _claimed(self) -> list[Proposal]:
        claimed = []
        while self._waiting:
            proposal = self._waiting.popleft()
            if proposal.term and (self.role != LEADER or proposal.term != self.term):
                proposal.drop()
            elif proposal.mark_sent():
                self.outstanding[proposal.request_id] = proposal
                claimed.append(proposal)
        return claimed

    def _forward(self, leader: Node) -> None:
        batch: list[bytes] = []
        size = 0
        for proposal in self._claimed():
            batch.append(proposal.entry)
            size += len(proposal.entry)
            if size >= FORWARD_BYTES:
                self.send(leader, {"type": "propose", "entries": batch})
                batch = []
                size = 0
        if batch:
            self.send(leader, {"type": "propose", "entries": batch})

    def on_message(self, node: Node, message: Message) -> None:
        """Append forwarded entries on the leader. Other nodes ignore them, and senders retry."""
        if message["type"] != "propose":
            super().on_message(node, message)
        elif self.role == LEADER and self.accepts_commands:
            for entry in message["entries"]:
                if self.machine.acceptable(entry):
                    self._append_command(entry)
                    self.awaited_index = self.log.last_index

    def hand_over(self) -> bool:
        """Stop resending the proposals that have been applied."""
        before = self.applied_index
        result = super().hand_over()
        if self.outstanding:
            first = self.log.first_index
            for command, _index, _term in self.log[
                before + 1 - first : self.applied_index + 1 - first
            ]:
                request_id = request_id_of(command[1:])
                if request_id is not None:
                    self.outstanding.pop(request_id, None)
        return result


class NoPickledCommands(PySyncObjBase):
    """Disables pysyncobj's own command forwarding (pickled calls, responses by log position)."""

    CLOSED = frozenset({"apply_command", "apply_command_response"})

    def on_message(self, node: Node, message: Message) -> None:
        if message["type"] not in self.CLOSED:
            super().on_message(node, message)
