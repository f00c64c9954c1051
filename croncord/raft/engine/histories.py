"""Keeps the logs of different clusters apart.

Raft assumes that two entries with the same index and term are equal. That holds only within one
history, and a shared secret does not prove a shared history: a wiped first node founds a second
cluster, and both logs begin at term 1. The transport compares cluster IDs in the handshake. Every
message also carries the ID, because a node can get its ID while it is connected.

A node that is the only voter of its log can have no other leader. If a leader contacts it anyway,
its disk is new or older than that leader's cluster, even if the IDs are equal or unknown. The node
is then *superseded*: it stops leading, so that it accepts no changes and starts no runs.
"""

import logging
from typing import Final

from pysyncobj.node import Node

from croncord.raft.engine.membership import Roles
from croncord.raft.engine.pysyncobj_base import FOLLOWER, LEADER, Message
from croncord.raft.engine.removal import Removal
from croncord.state.cluster.roster import Roster

_log = logging.getLogger(__name__)

_INTRODUCTIONS: Final = frozenset({"hello", "hello_ok", "join", "leader_at"})
"""Messages with which an empty node finds its cluster. They carry no term and no entry."""
_TO_SOLE_VOTER: Final = Roles.FROM_OBSERVERS | {"hello"}


class Histories(Removal):
    """Drops every message that may come from another history."""

    def prepare(self) -> None:
        super().prepare()
        self.superseded_by: Node | None = None
        """The leader that has this node as a member, although this node is its own only voter."""
        self._has_state = False
        """Whether the replicated state is loaded, so that removed disks are already refused."""
        self._clusters_of_voters: set[str] = set()
        self._replaced_voters: set[Node] = set()
        """Voters that now belong to a cluster that was restored from a backup of this one."""

    def recover(self) -> None:
        super().recover()
        self.transport.cluster_id = self.log.cluster_id
        self.transport.level = self.log.level

    def follow_roster(self, roster: Roster) -> None:
        super().follow_roster(roster)
        self.confirm_cluster(roster.cluster_id)

    def confirm_cluster(self, cluster_id: str) -> None:
        """Adopt the cluster ID of the replicated state."""
        self._has_state = True
        self._bind(cluster_id)

    def _bind(self, cluster_id: str) -> None:
        self.log.bind_to_cluster(cluster_id)
        self.transport.cluster_id = self.log.cluster_id

    def _is_sole_voter(self) -> bool:
        return not self.peers and self.is_founded() and not self.removed

    def tick(self, timeout: float) -> None:
        """Update what the transport states in handshakes."""
        self.transport.is_leader = self.role == LEADER
        self.transport.level = self.log.level
        super().tick(timeout)

    def send(self, node: Node, message: Message) -> None:
        super().send(node, {**message, "cluster": self.log.cluster_id})

    def on_message(self, node: Node, message: Message) -> None:
        kind = message["type"]
        if kind == "foreign":
            self._on_foreign(node, message)
        elif kind == "gone":
            super().on_message(node, message)
        else:
            is_expected = self._expects(node, kind)
            # Also check an unexpected message: it may be the only sign of a cluster without a leader.
            if self._shares_history(node, message) and is_expected:
                super().on_message(node, message)

    def _shares_history(self, node: Node, message: Message) -> bool:
        ours = self.log.cluster_id
        theirs = message["cluster"]
        if theirs == ours:
            return True
        if theirs and ours:
            self.transport.disconnect(node)  # the next handshake reports the cause
            return False
        # One node has no ID yet. Founding voters have one history, since they were empty together.
        if node in self.peers:
            self._clusters_of_voters.add(theirs)
            return True
        if message["type"] in _INTRODUCTIONS or node in self.observers:
            return True
        return not ours and self._may_belong_to(theirs)

    def _may_belong_to(self, cluster_id: str) -> bool:
        """Check the ID of an unknown node. A founder that missed its own ID asks its voters."""
        if not self.is_founded() or cluster_id in self._clusters_of_voters:
            return True
        for peer in self.peers:
            self.send(peer, {"type": "hello"})
        return False

    def _expects(self, node: Node, kind: str) -> bool:
        if not self._is_sole_voter():
            return True
        if kind in ("append_entries", "snapshot"):
            self._yield_to(node)
        if kind == "prevote":  # from a learner whose promotion this node lost in a crash
            return self.role == LEADER and self.roster is not None and node.id in self.roster.disks
        return kind in _TO_SOLE_VOTER

    def _accept_leader(self, node: Node, message: Message) -> bool:
        """Bind an empty disk to the leader's cluster before it stores an entry."""
        accepted = super()._accept_leader(node, message)
        if accepted and not self.log.cluster_id:
            self._bind(message["cluster"])
        return accepted

    def _on_foreign(self, node: Node, report: Message) -> None:
        """Handle the transport's report of a node of another cluster."""
        if report["is_leader"] and self._is_sole_voter():
            self._yield_to(node)
        if report["refuses_disk"]:
            self._replaced_voters = (self._replaced_voters | {node}) - self.connected
            if not self.majority(1 + len(self.peers - self._replaced_voters)):
                super().on_message(node, {"type": "gone"})

    def _yield_to(self, leader: Node) -> None:
        if self.superseded_by is not None or not self._has_state:
            return
        _log.error(
            "%s leads a cluster that has this node as a member, but this node's data is not from that "
            "cluster; this node accepts no more changes and starts no more runs",
            leader.id,
        )
        self.superseded_by = leader
        self.role = FOLLOWER
        self.leader = None
        self.leader_changed()

    def may_campaign(self) -> bool:
        return super().may_campaign() and self.superseded_by is None
