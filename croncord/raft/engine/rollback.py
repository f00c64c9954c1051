"""Detects a rolled-back disk, such as a restored VM snapshot or an old data directory.

Such a node has lost acknowledged entries and votes, and cannot detect that itself. The leader
therefore includes the node's acknowledged index in every append. A node whose log is shorter keeps
its entries but stops participating until it is readmitted, like a wiped node (see `Bootstrap`).

Once a second, the leader also broadcasts how much of the committed log each voter has, so that the
next leader knows it too. A rollback goes undetected if it affects only the last second before the
leader was lost, if all other nodes have restarted, or if the node is asked for its vote first.
"""

import logging

from pysyncobj.node import Node

from croncord.raft.engine.bootstrap import Bootstrap
from croncord.raft.engine.pysyncobj_base import LEADER, Message

_log = logging.getLogger(__name__)

_APPENDS = frozenset({"append_entries", "snapshot"})
_HELD_INTERVAL_SECONDS = 1.0


class Rollback(Bootstrap):
    """Sends each voter its acknowledged index. A voter with a shorter log must be readmitted."""

    def prepare(self) -> None:
        super().prepare()
        self.rolled_back = False
        """Whether a rollback of this node's disk was detected, by this process or an earlier
        one."""
        self._acknowledged: dict[str, int] = {}
        """Each voter's newest acknowledged index: from this leader's term, or the committed part as
        reported by the previous leader."""
        self._held_sent_at: dict[Node, float] = {}

    def recover(self) -> None:
        super().recover()
        self.rolled_back = self.log.rolled_back

    def become_leader(self) -> None:
        """Keep only committed acknowledgements, since other entries may have been truncated."""
        self._acknowledged = self._held()
        self._held_sent_at = {}
        super().become_leader()

    def _held(self) -> dict[str, int]:
        """Return the newest committed index that each voter has on disk, including this node."""
        state = self.commit_index
        held = {name: min(index, state) for name, index in self._acknowledged.items()}
        return held if self.me is None else {**held, self.me.id: state}

    def send(self, node: Node, message: Message) -> None:
        """Add the recipient's acknowledged index to appends, and periodically those of all voters."""
        if message["type"] in _APPENDS:
            message = {**message, "acknowledged": self._acknowledged.get(node.id, 0)}
            now = self.now()
            if (
                now - self._held_sent_at.get(node, -_HELD_INTERVAL_SECONDS)
                >= _HELD_INTERVAL_SECONDS
            ):
                self._held_sent_at[node] = now
                message["held"] = self._held()
        super().send(node, message)

    def _on_answer(self, node: Node, message: Message) -> None:
        super()._on_answer(node, message)
        if message["term"] != self.term or self.role != LEADER:
            return
        if message["founded"]:
            reached = self.match_index.get(node, 0)
            self._acknowledged[node.id] = max(self._acknowledged.get(node.id, 0), reached)
        else:
            self._acknowledged.pop(node.id, None)  # it detected the rollback, or has a new disk

    def _accept_leader(self, node: Node, message: Message) -> bool:
        """Compare the local log with the index that this node acknowledged to the leader."""
        accepted = super()._accept_leader(node, message)
        if accepted and "held" in message:
            self._acknowledged = message["held"]
        acknowledged = message.get("acknowledged", 0)
        if accepted and acknowledged > self.log.last_index and self.is_founded():
            _log.error(
                "this node acknowledged Raft entry %d, but its journal ends at entry %d: its data was rolled back, "
                "for example by restoring a VM snapshot. The node is resyncing from the cluster and does not vote "
                "until it has caught up",
                acknowledged,
                self.log.last_index,
            )
            self.rolled_back = True
            self.log.roll_back()
            self.born_at = self.now()
        return accepted
