"""Node joining: first as a learner, then as a voter once it has caught up.

A learner receives the log but never counts toward a quorum, so a slow or short-lived one does no
harm. When it has nearly caught up, the leader promotes it with a membership entry. The entry
contains the joiner's disk identity (incarnation), so a wiped node cannot mistake its predecessor's
entry for its own (see `Bootstrap`). Observers remain learners.
"""

import os

from pysyncobj.node import Node

from croncord.protocol.join import VOTERS_WANTED
from croncord.raft.engine.bootstrap import ASK_SECONDS, Bootstrap
from croncord.raft.engine.membership import voter
from croncord.raft.engine.pysyncobj_base import LEADER, Message
from croncord.state.cluster.roster import Roster, disk_name

VOTERS_MAX = 7
"""Nodes that join as "voter" become voters up to this count. Each voter slows down consensus."""
CAUGHT_UP_ENTRIES = 200
"""A learner this close to the end of the log has caught up."""


class _Joiner:
    def __init__(self, message: Message) -> None:
        self.address: str = message["address"]
        self.incarnation: int = message["incarnation"]
        self.wants: str = message["wants"]


class Joining(Bootstrap):
    """Manages learners and their promotion to voters."""

    wants: str = "auto"
    """The requested role: "voter", "observer" or "auto"."""
    roster: Roster | None = None
    """The nodes that may join, from the replicated state. None admits any node with the secret."""

    def prepare(self) -> None:
        super().prepare()
        self._joiners: dict[Node, _Joiner] = {}
        self._asked_to_join_at = 0.0
        self._reads_from: Node | None = None
        """A joiner's leader, if the log received so far does not list it as a voter."""
        self.expelled = False
        """Whether another node reported that this disk was removed. This is permanent."""

    def recover(self) -> None:
        """Generate the disk identity if there is none."""
        super().recover()
        self.log.identify(int.from_bytes(os.urandom(7)) + 1)

    def tick(self, timeout: float) -> None:
        """Request to join or, on the leader, promote learners that have caught up."""
        if self.role == LEADER:
            self._promote()
        elif self._joiners:
            for node in list(self._joiners):
                self._forget_learner(node)
        self._leave_former_leader()
        me = self.me
        if me is not None and self._is_outside():
            now = self.now()
            if now - self._asked_to_join_at > ASK_SECONDS:
                self._asked_to_join_at = now
                for node in list(self.connected):
                    self.send(
                        node,
                        {
                            "type": "join",
                            "address": me.address,
                            "incarnation": self.log.identity,
                            "wants": self.wants,
                        },
                    )
        super().tick(timeout)

    def _leave_former_leader(self) -> None:
        former = self._reads_from
        if former is not None and self.leader not in {None, former}:
            self._reads_from = None
            if former not in self.peers:
                self.transport.dropNode(former)

    def _is_outside(self) -> bool:
        """Check whether to request a join: never founded, or its voter entry was reverted."""
        undone = self.roster is not None and self.removed and self.term > 0
        is_unfounded = not self.is_founded() and self.founding_members() is None
        return not self.expelled and (is_unfounded or undone)

    def on_message(self, node: Node, message: Message) -> None:
        if message["type"] == "join":
            self._on_join(node, message)
        elif message["type"] == "leader_at":
            leader = voter(message["name"], message["address"])
            if not self.is_founded() and leader not in self.peers:
                self.transport.addNode(leader)
        else:
            super().on_message(node, message)

    def _on_join(self, node: Node, message: Message) -> None:
        """Accept a learner, or redirect it to the leader."""
        leader = self.leader
        if self.role == LEADER and node not in self.peers:
            if not self._may_join(node, message):
                return  # it retries; its admission may not be applied here yet
            if node not in self.observers:
                self.abandon_transfer(node)
                self._SyncObj__onReadonlyNodeConnected(node)
                self.topology += 1
                self.last_response[node] = self.now()
            self._joiners[node] = _Joiner(message)
        elif leader is not None and leader in self.peers:
            known = next(peer for peer in self.peers if peer == leader)
            answer = {"type": "leader_at", "name": known.id, "address": known.address}
            self.send(node, answer)

    def _may_join(self, node: Node, message: Message) -> bool:
        disk = disk_name(message["incarnation"])
        return self.roster is None or self.roster.admits(node.id, disk)

    def disconnected_from(self, node: Node) -> None:
        """Forget a disconnected learner. It requests to join again."""
        self._forget_learner(node)
        super().disconnected_from(node)

    def _forget_learner(self, node: Node) -> None:
        self._joiners.pop(node, None)
        if node in self.observers:
            self.observers.discard(node)
            self.topology += 1
            if node not in self.peers:
                self.next_index.pop(node, None)
                self.match_index.pop(node, None)

    def _promote(self) -> None:
        for node, joiner in list(self._joiners.items()):
            level = self.match_index.get(node, 0) >= self.log.last_index - CAUGHT_UP_ENTRIES
            wanted = VOTERS_MAX if joiner.wants == "voter" else VOTERS_WANTED
            room = len(self.peers) + 1 < wanted
            if joiner.wants != "observer" and room and level and self.match_index.get(node, 0):
                self.request_change("add", node.id, joiner.address, joiner.incarnation)
                return

    def do_change(self, request: list[object], *, reverse: bool = False) -> bool:
        """Promote a learner to voter. On the joiner itself, mark the log as founded."""
        what, name, _address, incarnation = request
        if what == "add" and not reverse:
            if self.me is not None and name == self.me.id:
                self._begin(incarnation)
            else:
                self.forget_observer(str(name))
        leader = self.leader
        changed = super().do_change(request, reverse=reverse)
        if leader is not None and leader not in self.peers and not self.is_founded():
            # A joiner replays entries from before its leader became a voter, and must stay
            # connected to receive the rest.
            self._reads_from = voter(leader.id, leader.address)
            self.transport.addNode(self._reads_from)
        return changed

    def forget_observer(self, name: str) -> None:
        for node in [node for node in self.observers if node.id == name]:
            self._forget_learner(node)

    def _begin(self, incarnation: object) -> None:
        is_first_time = not self.is_founded() and not self.log.rolled_back
        if is_first_time and incarnation == self.log.identity:
            self.log.found()

    def may_vote(self, message: Message) -> bool:
        """Also vote if the candidate's log has the entry that promoted this disk."""
        if message["incarnation"] == self.log.identity:
            self._begin(self.log.identity)
        return super().may_vote(message)
