"""Leader side of log replication: sending entries and processing responses.

Fixes scenarios s3 (responses without a term count for another term), s18 (a broken chunk protocol
for large entries) and s21 (a late success resets a follower's progress). Unlike pysyncobj, it has
flow control and does not copy the log's tail for every message.
"""

from typing import Final

from pysyncobj.node import Node

from croncord.raft.engine.pysyncobj_base import LEADER, Message, PySyncObjBase

MESSAGES_PER_ROUND: Final = 32
UNSENT_BYTES_MAX: Final = 4 * 1024 * 1024
"""Nothing more is sent to a node while its connection has this much unsent data."""


class Replicate(PySyncObjBase):
    """Sends entries with flow control, and accepts only responses from the current term."""

    def prepare(self) -> None:
        super().prepare()
        self.sent_commit = 0
        self.probe = 0
        """Sequence number of the newest leadership probe. Followers echo it."""
        self.probed: dict[Node, int] = {}

    def tick(self, timeout: float) -> None:
        """Advance the commit index before pysyncobj does so one entry at a time."""
        if self.role == LEADER:
            self._advance_commit()
        super().tick(timeout)

    def _advance_commit(self) -> None:
        """Commit the newest entry that a quorum has on disk, if it is from this term.

        `Durable` has just synced the local log, so all of it counts.
        """
        log = self.log
        others_needed = (len(self.peers) + 1) // 2
        index = log.last_index
        if others_needed:
            index = sorted((self.match_index[node] for node in self.peers), reverse=True)[
                others_needed - 1
            ]
        entry = log.at(index)
        if index > self.commit_index and entry is not None and entry[2] == self.term:
            self.commit_index = index

    def become_leader(self) -> None:
        """Reset the probes and observer response times for the new term."""
        self.probed = {}
        super().become_leader()
        for node in self.observers:
            self.last_response[node] = self.now()

    def on_message(self, node: Node, message: Message) -> None:
        if message["type"] == "next_node_idx":
            self._on_answer(node, message)
        else:
            super().on_message(node, message)

    def _on_answer(self, node: Node, message: Message) -> None:
        if message["term"] > self.term:
            if node in self.peers:
                self.step_down(message["term"])
            return
        if message["term"] != self.term or self.role != LEADER or node not in self.match_index:
            return
        self.last_response[node] = self.now()
        self.probed[node] = max(self.probed.get(node, 0), message["probe"])
        answered = message["next_node_idx"]
        if message["reset"]:
            resume = max(1, min(answered, self.log.last_index + 1))
            # A reset may be older than a success, so never go below the acknowledged index.
            self.next_index[node] = max(resume, self.match_index[node] + 1)
        elif message["success"] and answered - 1 <= self.log.last_index:
            self.match_index[node] = max(self.match_index[node], answered - 1)
            self.next_index[node] = max(self.next_index[node], answered)

    def send_appends(self) -> None:
        """Send each connected node its missing entries or a heartbeat."""
        self.heartbeat_due_at = self.now() + self.conf.appendEntriesPeriod
        self.sent_commit = self.commit_index
        for node in self.peers | self.observers:
            if node not in self.connected:
                self.abandon_transfer(node)
            elif self.transport.pending(node) <= UNSENT_BYTES_MAX:
                self._send_to(node)

    def send_news(self) -> None:
        """Send unsent entries and commit updates. An `TargetedEntries`'s commit goes only to its node.

        Otherwise all nodes would apply it while that node is starting a script. They learn of it
        with the next append, read or heartbeat.
        """
        if (node := self._target_node()) is not None:
            self.sent_commit = self.commit_index
            self._send_to(node)
        if self.has_unsent():
            self.send_appends()

    def _target_node(self) -> Node | None:
        errand = self.errand
        if errand is None or (errand.after, errand.last) != (self.sent_commit, self.commit_index):
            return None
        return next((node for node in self.connected if node.id == errand.node), None)

    def heading(self) -> Message:
        """Return the fields common to all append messages."""
        return {
            "type": "append_entries",
            "term": self.term,
            "commit_index": self.commit_index,
            "probe": self.probe,
        }

    def _send_to(self, node: Node) -> None:
        for _ in range(MESSAGES_PER_ROUND):
            following = self.next_index.get(node)
            if following is None:
                return  # removed meanwhile
            if following <= self.log.first_index:
                self.send_snapshot(node)
                return
            message = self._append_message(following)
            entries = message["entries"]
            if entries:
                self.next_index[node] = entries[-1][1] + 1
            self.send(node, message)
            if not entries or self.next_index.get(node, 0) > self.log.last_index:
                return
            if self.transport.pending(node) > UNSENT_BYTES_MAX:
                return

    def _append_message(self, following: int) -> Message:
        entries = self.log.entries
        limit = self.conf.appendEntriesBatchSizeBytes
        start = end = following - entries[0][1]
        size = 0
        while end < len(entries) and size < limit:
            size += len(entries[end][0])
            end += 1
        return {
            **self.heading(),
            "prevLogIdx": following - 1,
            "prevLogTerm": entries[start - 1][2],
            "entries": entries[start:end],
        }

    def send_snapshot(self, node: Node) -> None:
        """Send part of the snapshot to a node that needs compacted entries."""
        self.send(node, self.heading())

    def abandon_transfer(self, node: Node) -> None:
        """Discard the progress of a snapshot transfer."""

    def has_unsent(self) -> bool:
        """Whether a connected node lacks entries or the newest commit index."""
        if self.commit_index != self.sent_commit:
            return True
        last = self.log.last_index
        return any(
            self.next_index[node] <= last for node in self.connected if node in self.next_index
        )

    def hears_majority(self) -> bool:
        """Check whether a quorum responded within an election timeout."""
        since: float = self.now() - self.conf.raftMaxTimeout
        return self.majority_heard_at() > since

    def majority_heard_at(self) -> float:
        """Return the latest time since which a quorum, including this node, has responded."""
        times = [self.now(), *(self.last_response.get(node, 0.0) for node in self.peers)]
        return sorted(times, reverse=True)[len(times) // 2]
