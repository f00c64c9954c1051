"""Voter removal, which any node can request and which can target the leader.

A removed node receives no more entries, so it never sees its own removal in the log. Its pre-votes
are denied while there is a leader, and the leader responds that it was removed. If the replicated
state defines the membership (`roster`), the leader adjusts the voters to match. All nodes then
reject connections from a removed disk and give the reason.
"""

from pysyncobj.node import Node

from croncord.raft.engine.joining import Joining
from croncord.raft.engine.pysyncobj_base import LEADER, Message
from croncord.raft.engine.transfer import Transfer
from croncord.state.cluster.roster import Roster

FOLLOW_SECONDS = 0.2
"""Interval at which the leader checks for voters to remove."""


class Removal(Joining, Transfer):
    """Removes voters. A leader that is being removed first transfers leadership."""

    def prepare(self) -> None:
        super().prepare()
        self._followed_at = 0.0

    def follow_roster(self, roster: Roster) -> None:
        """Adopt the membership, addresses and feature level from the replicated state."""
        self.roster = roster
        self.transport.addresses = roster.addresses
        self.log.reach_level(roster.level)
        self._refuse_removed()

    def members_changed(self) -> None:
        super().members_changed()
        self._refuse_removed()

    def _refuse_removed(self) -> None:
        if self.roster is not None:
            self.transport.refuse(self.roster.refused(self.members()))

    def tick(self, timeout: float) -> None:
        """On the leader, remove the voters that the replicated state has removed, one at a time."""
        if self.role == LEADER and self.roster is not None:
            now = self.now()
            if now - self._followed_at > FOLLOW_SECONDS:
                self._followed_at = now
                for name in self.roster.leaving(self.members())[:1]:
                    self.ask_removal(name)
        super().tick(timeout)

    def ask_removal(self, name: str) -> None:
        """Start a removal, locally or via the leader. Call it repeatedly until it takes effect."""
        leads_itself = self.me is not None and name == self.me.id
        if self.role != LEADER:
            if self.leader is not None:
                self.send(self.leader, {"type": "remove", "name": name})
        elif leads_itself and self.accepts_commands:
            self.hand_leadership_over()
        elif not leads_itself:
            addresses = {node.id: node.address for node in self.peers}
            if name in addresses:
                self.request_change("rem", name, addresses[name])

    def on_message(self, node: Node, message: Message) -> None:
        if message["type"] == "remove":
            if self.role == LEADER:
                self.ask_removal(message["name"])
        elif message["type"] == "gone":
            self.expelled = self.removed = True
            self.topology += 1
        elif message["type"] == "removed":
            if message["term"] >= self.term and not self.leader_is_heard():
                self.removed = True
                self.topology += 1
        else:
            if message["type"] == "prevote":
                self._notify_if_removed(node)
            super().on_message(node, message)

    def _notify_if_removed(self, node: Node) -> None:
        """Notify a former voter that its removal is committed, since it gets no more entries."""
        settled = self.change_index is None or self.commit_index >= self.change_index
        if self.role == LEADER and settled and node not in self.peers:
            self.send(node, {"type": "removed", "term": self.term})
