"""Continuous state digest comparison, to detect divergence before it affects jobs.

The leader broadcasts the digest of its state at some index, and a node with a different digest
stops. If the leader's state is the wrong one, all followers stop and the cluster fails visibly.
"""

from pysyncobj.node import Node

from croncord.raft.engine.pysyncobj_base import LEADER, Message, PySyncObjBase


class Digests(PySyncObjBase):
    """Broadcasts the leader's digests. The state machine compares them."""

    def announce_digest(self, index: int, digest: str) -> None:
        """If this node is the leader, send the digest to all connected voters and learners."""
        if self.role == LEADER:
            for node in (self.peers | self.observers) & self.connected:
                self.send(node, {"type": "digest", "index": index, "digest": digest})

    def on_message(self, node: Node, message: Message) -> None:
        if message["type"] != "digest":
            super().on_message(node, message)
        elif node == self.leader and self.role != LEADER:
            self.machine.digest_announced(message["index"], message["digest"])
