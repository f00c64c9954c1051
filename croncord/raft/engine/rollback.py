"""A disk that went back in time: a machine was restored from a snapshot, or an old copy put in place.

Its node has forgotten entries that it acknowledged and votes that it gave, and cannot know that by itself.
The leader knows how far it had come, so it says so with every message. A node that holds less takes no part
until it is safe, as one whose disk was wiped (see `bootstrap`), and keeps what it has: all that was agreed.

The leader also tells everybody, once a second, what each voter holds of what was agreed. So the next leader
knows it too. What nobody remembers cannot be noticed: the last second before a leader is lost, everything when
all others have been restarted, and what a node has forgotten when it is asked for its vote first.
"""

import logging

from pysyncobj.node import Node

from croncord.raft.engine.bootstrap import Bootstrap
from croncord.raft.engine.pysyncobj_base import LEADER, Message

_log = logging.getLogger(__name__)

_APPENDS = frozenset({"append_entries", "snapshot"})
_TELL_SECONDS = 1.0


class Rollback(Bootstrap):
    """Tells each voter what it acknowledged; a voter that holds less begins anew."""

    def prepare(self) -> None:
        """Start without a memory of the others."""
        super().prepare()
        self.rolled_back = False
        """Whether this node's disk went back in time, as was found in this life of the process or before."""
        self._acknowledged: dict[str, int] = {}
        """The newest entry that each voter said it has on its disk: to this leader in its term, or as the
        last leader told, of what was agreed."""
        self._told_at: dict[Node, float] = {}

    def recover(self) -> None:
        """Remember what was found and not made up for yet."""
        super().recover()
        self.rolled_back = self.log.rolled_back

    def become_leader(self) -> None:
        """Go by what earlier leaders heard, but for what was not agreed: that may have been cut since."""
        self._acknowledged = self._held()
        self._told_at = {}
        super().become_leader()

    def _held(self) -> dict[str, int]:
        """Return how much of what is agreed each voter has on its disk, this node included."""
        agreed = self.commit_index
        held = {name: min(index, agreed) for name, index in self._acknowledged.items()}
        return held if self.me is None else {**held, self.me.id: agreed}

    def send(self, node: Node, message: Message) -> None:
        """Say with all that a leader sends how far the receiver had come, and at times also the others."""
        if message["type"] in _APPENDS:
            message = {**message, "acknowledged": self._acknowledged.get(node.id, 0)}
            now = self.now()
            if now - self._told_at.get(node, -_TELL_SECONDS) >= _TELL_SECONDS:
                self._told_at[node] = now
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
            self._acknowledged.pop(node.id, None)  # it knows, or is another disk

    def _accept_leader(self, node: Node, message: Message) -> bool:
        """Compare what is here with what the leader was told."""
        accepted = super()._accept_leader(node, message)
        if accepted and "held" in message:
            self._acknowledged = message["held"]
        acknowledged = message.get("acknowledged", 0)  # an older release tells none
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
