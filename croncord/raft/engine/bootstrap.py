"""Bootstrap of nodes with an empty log: founding a new group or joining an existing one.

In scenario s22, a wiped node returns under its old name, votes and acknowledges as if it had its
data, and acknowledged writes are lost. An empty node cannot distinguish a first start from a wiped
disk, so:

- It founds the group only after every other member has reported to this process that it is also
  pristine (no term, no entries). Had the node acknowledged or voted before, at least one other
  member would have been involved and would never be pristine again. All must list the same voters,
  because their founding entries have the same index and term.
- Otherwise it joins. It discards its empty log, receives a snapshot, and neither votes nor counts
  until the leader admits it. The leader first confirms its leadership with enough members to
  intersect every quorum that could have included the joiner. It then waits until the joiner has its
  whole log as of that confirmation, so no earlier promise of the joiner can be broken.
- It also waits two election timeouts, so that every election with its old vote has ended.
"""

import logging
from typing import Any

from pysyncobj.node import Node

from croncord.raft.engine.membership import Membership
from croncord.raft.engine.pysyncobj_base import LEADER, NO_OP, Message
from croncord.raft.engine.reads import Reads

_log = logging.getLogger(__name__)

ASK_SECONDS = 0.3


class Bootstrap(Reads, Membership):
    """Keeps a node that is not founded from voting or counting toward a quorum until it is safe."""

    def prepare(self) -> None:
        super().prepare()
        self._pristine: set[str] = set()
        self._with_other_list: set[str] = set()
        self._asked_at = 0.0
        self.born_at = self.now()
        """Time since which this node remembers all its votes and acknowledgements."""
        self._counting: set[Node] = set()
        """Leader only: the nodes that have responded as founded."""
        self._admissions: dict[Node, int | None] = {}
        """Leader only: each joiner and the index that it must reach to be admitted."""

    def is_founded(self) -> bool:
        """Check whether this node may vote and count toward a quorum."""
        return self.log.founded

    def recover(self) -> None:
        """Found a single-node group immediately."""
        super().recover()
        # A wiped first node also has no peers while it copies the entries from before they joined.
        if self.me is not None and not self.peers and self.is_pristine():
            self.log.found()

    def may_vote(self, message: Message) -> bool:
        return super().may_vote(message) and self.is_founded()

    def may_campaign(self) -> bool:
        return super().may_campaign() and self.is_founded()

    def is_pristine(self) -> bool:
        """Check whether this node has no term and no entries after the founding entry."""
        return self.term == 0 and self.log.last_index == 1

    def tick(self, timeout: float) -> None:
        """Until founded, ask the peers whether they are pristine."""
        if not self.is_founded() and self.me is not None and self.log.first_index > 0:
            now = self.now()
            if now - self._asked_at > ASK_SECONDS:
                self._asked_at = now
                for node in self.peers:
                    self.send(node, {"type": "hello"})
        super().tick(timeout)

    def on_message(self, node: Node, message: Message) -> None:
        if message["type"] == "hello":
            answer = {"pristine": self.is_pristine(), "voters": list(self.members())}
            self.send(node, {"type": "hello_ok", **answer})
        elif message["type"] == "hello_ok":
            self._on_hello_ok(node, message)
        elif message["type"] == "admitted":
            self._on_admitted(node, message)
        else:
            super().on_message(node, message)

    def _on_hello_ok(self, node: Node, message: Message) -> None:
        if self.is_founded() or node not in self.peers:
            return
        if not message["pristine"]:
            self.become_joiner()
            return
        if message["voters"] != list(self.members()):
            self._note_other_list(node, message["voters"])
            return
        self._pristine.add(node.id)
        if self.is_pristine() and self._pristine >= {peer.id for peer in self.peers}:
            self.log.found()

    def _note_other_list(self, node: Node, names: list[str]) -> None:
        if node.id not in self._with_other_list:
            self._with_other_list.add(node.id)
            _log.warning(
                "not founding a cluster with %s, which has a different peer list: %s. If no cluster forms, "
                "start all nodes with the same list",
                node.id,
                names,
            )

    def become_joiner(self) -> None:
        """Drop the founding entry, so that the whole log comes from the existing group."""
        if self.founding_members() is not None and self.log.last_index == 1:
            self.log.replace([(NO_OP, 0, 0)])
            self.applied_index = 0
            self.commit_index = 0
            self.log.sync()

    def _accept_leader(self, node: Node, message: Message) -> bool:
        """Become a joiner if this node is not founded, since a leader implies an existing group."""
        accepted = super()._accept_leader(node, message)
        if accepted and not self.is_founded():
            self.become_joiner()
        return accepted

    def answer(self, **fields: object) -> Message:
        return super().answer(founded=self.is_founded(), **fields)

    def change_cluster(self, request: list[Any]) -> bool:
        """Reject a voter's removal if the remaining live, founded voters would have no quorum."""
        if request[0] == "rem" and self.role == LEADER:
            since = self.now() - self.conf.raftMaxTimeout
            rest = [node for node in self.peers if node.id != request[1]]
            counting = 1 + sum(
                node in self._counting and self.last_response[node] > since for node in rest
            )
            if counting * 2 <= len(rest) + 1:
                return False
        return super().change_cluster(request)

    # Leader only

    def become_leader(self) -> None:
        self._admissions = {}
        self._counting = set()
        super().become_leader()

    def disconnected_from(self, node: Node) -> None:
        """Stop counting the node, because it may have lost data by the time it reconnects."""
        self._counting.discard(node)
        if node in self.match_index:
            self.match_index[node] = 0
        super().disconnected_from(node)

    def _on_answer(self, node: Node, message: Message) -> None:
        """Use a joiner's responses for replication progress only, never for a quorum."""
        counts = message["founded"]
        if counts or node in self.observers or message["term"] != self.term or self.role != LEADER:
            self._admissions.pop(node, None)
            super()._on_answer(node, message)
            if node in self.peers and message["term"] == self.term:
                self._counting.add(node)
            return
        if node not in self.match_index:
            return
        answered = message["next_node_idx"]
        self.match_index[node] = 0
        self._counting.discard(node)
        if message["reset"]:
            self.next_index[node] = max(1, min(answered, self.log.last_index + 1))
        elif message["success"]:
            self.next_index[node] = max(self.next_index[node], answered)
            self._admit_when_safe(node, answered - 1)

    def _admit_when_safe(self, node: Node, reached: int) -> None:
        if node not in self._admissions:
            self._admissions[node] = None
            self._probe_for(node)
            return
        wanted = self._admissions[node]
        if wanted is not None and reached >= wanted:
            self.send(node, {"type": "admitted", "term": self.term})

    def _probe_for(self, node: Node) -> None:
        """Make the current last index the admission target once leadership is confirmed."""
        last = self.log.last_index

        def confirmed(index: int | None) -> None:
            if index is None:
                self._admissions.pop(node, None)
            elif node in self._admissions:
                self._admissions[node] = last

        voters = len(self.peers) + 1
        self.ask_confirmation(confirmed, needed=voters - voters // 2)

    def _on_admitted(self, node: Node, message: Message) -> None:
        settled = self.now() - self.born_at > 2 * self.conf.raftMaxTimeout
        if node == self.leader and message["term"] == self.term and settled and not self.removed:
            self.log.sync()
            self.log.found()
