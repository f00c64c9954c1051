"""Linearizable reads with a read index (Ongaro's thesis, section 6.4).

The leader records its commit index, then confirms its leadership: a quorum must respond to a
message sent after the request arrived. This does not rely on clocks.
"""

from collections.abc import Callable

from pysyncobj.node import Node

from croncord.raft.engine.pysyncobj_base import LEADER, Message
from croncord.raft.engine.replicate import Replicate

ReadAnswer = Callable[[int | None], None]
"""Called once on the engine thread with the read index, or None if it cannot be confirmed."""


class Reads(Replicate):
    """Obtains read indexes from the leader, on any node."""

    def prepare(self) -> None:
        super().prepare()
        self._unprobed: list[tuple[int, ReadAnswer]] = []
        """(confirmations needed or 0 for a quorum, callback)."""
        self._probing: list[tuple[int, int, int, ReadAnswer]] = []
        """(probe number, read index, confirmations needed, callback)."""
        self._asked: dict[int, ReadAnswer] = {}
        self._request_count = 0

    def own_term(self) -> int:
        """Return the term if this node is the leader and has committed its no-op, otherwise 0.

        A decision based on local state is then as safe as one after a read index, provided that it
        is appended in this term or not at all. Any commit by a newer leader would prevent that
        entry from being committed.
        """
        began = self.no_op_index
        knows_all = began is not None and began <= self.commit_index
        return self.term if self.role == LEADER and knows_all else 0

    def ask_read_index(self, answer: ReadAnswer) -> None:
        """Request the index to wait for before a linearizable read. Engine thread only."""
        if self.role == LEADER:
            self._unprobed.append((0, answer))
        elif self.leader is not None and self.leader in self.connected:
            self._request_count += 1
            self._asked[self._request_count] = answer
            self.send(self.leader, {"type": "read", "id": self._request_count})
        else:
            answer(None)

    def ask_confirmation(self, answer: ReadAnswer, *, needed: int) -> None:
        """Confirm leadership with `needed` voters, including this node. Leader only."""
        self._unprobed.append((needed, answer))

    def tick(self, timeout: float) -> None:
        """Start a probe for new read requests, and complete the confirmed ones."""
        self._start_probe()
        self._finish_probes()
        super().tick(timeout)

    def _start_probe(self) -> None:
        if not self._unprobed or self.role != LEADER:
            return
        if self.no_op_index is None or self.commit_index < self.no_op_index:
            return  # the commits of earlier leaders are not known yet
        self.probe += 1
        self._probing += [
            (self.probe, self.commit_index, needed, answer) for needed, answer in self._unprobed
        ]
        self._unprobed = []
        self.send_appends()

    def _finish_probes(self) -> None:
        if self.role != LEADER:
            self._fail_reads()
            return
        open_probes = []
        for request in self._probing:
            probe, index, needed, answer = request
            confirmed = 1 + sum(self.probed.get(node, 0) >= probe for node in self.peers)
            if confirmed >= needed if needed else self.majority(confirmed):
                answer(index)
            else:
                open_probes.append(request)
        self._probing = open_probes

    def _fail_reads(self) -> None:
        failed = self._unprobed + [request[2:] for request in self._probing]
        self._unprobed = []
        self._probing = []
        for _needed, answer in failed:
            answer(None)

    def on_message(self, node: Node, message: Message) -> None:
        if message["type"] == "read":
            self._on_read(node, message["id"])
        elif message["type"] == "read_index":
            answer = self._asked.pop(message["id"], None)
            if answer is not None:
                answer(message["index"])
        else:
            super().on_message(node, message)

    def _on_read(self, node: Node, request: int) -> None:
        def reply(index: int | None) -> None:
            if node in self.connected:
                self.send(node, {"type": "read_index", "id": request, "index": index})

        if self.role == LEADER:
            self._unprobed.append((0, reply))
        else:
            reply(None)

    def leader_changed(self) -> None:
        """Fail the read requests that were sent to the previous leader."""
        asked, self._asked = self._asked, {}
        for answer in asked.values():
            answer(None)
        super().leader_changed()
