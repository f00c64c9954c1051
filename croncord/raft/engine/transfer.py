"""Leadership transfer, so that a planned stop does not cost an election timeout.

As in Ongaro's thesis, section 3.10, the leader stops accepting commands, waits until the chosen
node has caught up, and asks it to start an election immediately.
"""

from collections import Counter

from pysyncobj.node import Node

from croncord.raft.engine.proposals import Proposals
from croncord.raft.engine.pysyncobj_base import LEADER


class Transfer(Proposals):
    """Leadership transfer."""

    def prepare(self) -> None:
        super().prepare()
        self._successor: Node | None = None
        self._asked_successor = False
        self._transfer_deadline = 0.0
        self._declined: Counter[Node] = Counter()
        """Failed transfers to each follower since this node became leader."""

    def hand_leadership_over(self) -> bool:
        """Start a transfer to the best follower. Returns False if not leader or there is none."""
        candidates = [node for node in self.peers if node in self.connected]
        if self.role != LEADER or not candidates:
            return False
        successor = max(candidates, key=self._rank)
        if successor != self._successor:
            self._successor = successor
            self._transfer_deadline = self.now() + self.conf.raftMaxTimeout
        self._asked_successor = False
        self.accepts_commands = False
        return True

    def _rank(self, node: Node) -> tuple[bool, int, int, str]:
        responds = self.now() - self.last_response.get(node, 0.0) < self.conf.raftMinTimeout
        return responds, -self._declined[node], self.match_index.get(node, 0), node.id

    def end_transfer(self) -> None:
        """Accept commands again."""
        self._successor = None
        self.accepts_commands = True

    def tick(self, timeout: float) -> None:
        """Prompt the successor once it has caught up, and cancel the transfer on timeout."""
        if self.role != LEADER:
            self._declined.clear()
            self.end_transfer()
        elif self._successor is not None:
            if self.now() > self._transfer_deadline:
                self._declined[self._successor] += 1
                self.end_transfer()
            elif not self._asked_successor and self._successor_is_ready(self._successor):
                self._asked_successor = True
                self.send(self._successor, {"type": "timeout_now", "term": self.term})
        super().tick(timeout)

    def _successor_is_ready(self, successor: Node) -> bool:
        return self.match_index.get(successor, 0) >= self.log.last_index
