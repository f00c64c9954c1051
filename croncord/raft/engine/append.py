"""Follower side of log replication: append, truncate, acknowledge and commit.

Fixes scenarios s1 (unverified entries are committed), s4 (a resend truncates acknowledged entries)
and s20 (a divergent follower never catches up). It follows figure 2 of the Raft paper, and a
conflict response gives the first index of the conflicting term (section 5.3).
"""

from pysyncobj.node import Node

from croncord.raft.engine.pysyncobj_base import (
    FOLLOWER,
    LEADER,
    REGULAR,
    Halted,
    Message,
    PySyncObjBase,
)
from croncord.raft.entrylog import Entry, plain


class Append(PySyncObjBase):
    """Truncates only on a real conflict, commits only verified entries, and acks after a sync."""

    def prepare(self) -> None:
        super().prepare()
        self._acks: list[tuple[Node, Message]] = []
        self._last_ack: Message = {}
        self._repeat_at = 0.0
        self._resume: int | None = None
        """Index at which the leader should resume after a conflict. Repeated until it does."""

    def on_message(self, node: Node, message: Message) -> None:
        if message["type"] == "append_entries":
            if self._accept_leader(node, message):
                self.on_append(node, message)
        else:
            super().on_message(node, message)

    def _accept_leader(self, node: Node, message: Message) -> bool:
        """Accept the sender as leader unless its term is stale."""
        if message["term"] < self.term:
            self.send(node, self.answer())
            return False
        if message["term"] == self.term and self.role == LEADER:
            raise Halted(
                f"{node.id} and this node are both leader in Raft term {self.term}",
                hint="Stop this node and report this as a bug. This node's disk may have been rolled back to an "
                "earlier state.",
            )
        if message["term"] > self.term:
            self.set_term(message["term"])
        self.last_contact = self.now()
        self.election_deadline = self.last_contact + self.election_timeout()
        self.role = FOLLOWER
        if self.leader != node:
            self._resume = None
            self.leader_changed()
        self.leader = node
        self._SyncObj__leaderCommitIndex = message["commit_index"]
        return True

    def answer(self, **fields: object) -> Message:
        """Build a response to the leader. Without fields, it only shows that this node is alive."""
        return {
            "type": "next_node_idx",
            "term": self.term,
            "next_node_idx": 0,
            "reset": False,
            "success": False,
            "probe": 0,
            "founded": True,
            **fields,
        }

    def ack(
        self,
        node: Node,
        message: Message,
        *,
        next_index: int | None = None,
        reset: bool = False,
        success: bool = False,
    ) -> None:
        """Queue a response, to be sent after the entries that it covers are on disk."""
        answer = self.answer(
            next_node_idx=self.log.last_index + 1 if next_index is None else next_index,
            reset=reset,
            success=success,
            probe=message.get("probe", 0),
        )
        self._acks.append((node, answer))

    def send_acks(self) -> None:
        """Send the queued responses. The log must have been synced first.

        A commit index update would get the same response as the append just before it, so that
        duplicate is skipped. If the first response is lost, the next heartbeat gets one.
        """
        acks, self._acks = self._acks, []
        for node, answer in acks:
            now = self.now()
            is_known = answer["success"] and answer == self._last_ack and now < self._repeat_at
            if answer["term"] == self.term and not is_known:
                self._last_ack = answer
                self._repeat_at = now + self.conf.appendEntriesPeriod / 2
                self.send(node, answer)

    def on_append(self, node: Node, message: Message) -> None:
        """Handle an append or heartbeat from the current leader."""
        previous = message.get("prevLogIdx")
        if previous is None:
            self.ack(node, message)  # a bare heartbeat
            return
        first = self.log.first_index
        if previous > self.log.last_index:
            # After a gap, or pipelined after a conflict: repeat the resume index.
            resume = min(self._resume or self.log.last_index + 1, self.log.last_index + 1)
            self.ack(node, message, next_index=max(self.commit_index + 1, resume), reset=True)
            return
        entries = [plain(entry) for entry in message["entries"]]
        verified_index = previous + len(entries)
        if previous < first:
            # Covered by the snapshot, so already committed and not comparable.
            entries = [entry for entry in entries if entry[1] > first]
            verified_index = max(verified_index, first)
        elif self.log[previous - first][2] != message["prevLogTerm"]:
            self._answer_conflict(node, message, previous)
            return
        self._resume = None
        self._append(entries)
        self.ack(node, message, next_index=verified_index + 1, success=True)
        commit = min(message["commit_index"], verified_index)
        self.commit_index = max(self.commit_index, commit)

    def _answer_conflict(self, node: Node, message: Message, previous: int) -> None:
        if previous <= self.commit_index:
            raise self._contradiction(previous)
        first = self.log.first_index
        term = self.log[previous - first][2]
        index = previous
        floor = max(self.commit_index + 1, first)
        while index > floor and self.log[index - 1 - first][2] == term:
            index -= 1
        # Later pipelined messages may conflict at higher indexes. The lowest index must win.
        self._resume = min(index, self._resume or index)
        self.ack(node, message, next_index=self._resume, reset=True)

    def _append(self, entries: list[Entry]) -> None:
        """Skip existing entries, truncate at a conflict, and append the rest."""
        known = 0
        for _command, index, term in entries:
            mine = self.log.at(index)
            if mine is None or mine[2] != term:
                break
            known += 1
        new = entries[known:]
        if not new:
            return
        if new[0][1] <= self.log.last_index:
            if new[0][1] <= self.commit_index:
                raise self._contradiction(new[0][1])
            offset = new[0][1] - self.log.first_index
            for command, _index, _term in reversed(self.log[offset:]):
                self.configure(command, reverse=True)
            self.log.deleteEntriesFrom(offset)
        log = self.log
        for command, index, term in new:
            log.add(command, index, term)
            if command[:1] != REGULAR:
                self.configure(command)

    def _contradiction(self, index: int) -> Halted:
        return Halted(
            f"The leader's Raft log conflicts with committed entry {index}",
            hint="A node has lost data that it had already written to disk. Find the node whose disk was restored or "
            "reset. Where the nodes' data differs, keep the data that is on the majority of nodes.",
        )

    def configure(self, command: bytes, *, reverse: bool = False) -> None:
        """Apply a membership entry as soon as it is in the log."""
        request = self.parse_change(command)
        if request is not None:
            self.do_change(request, reverse=reverse)
