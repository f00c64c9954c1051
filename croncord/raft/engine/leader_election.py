"""Leader election: pre-vote, voting and vote counting.

Fixes scenario s10 (a process pause starts an election although the leader is alive), and counts
votes per voter and term, where pysyncobj counts messages. Pre-vote, and ignoring candidates while
the leader is in contact, follow Ongaro's thesis, sections 9.6 and 4.2.3.

A vote must be on disk before it is sent, which can take seconds. Votes therefore have no timeout: a
candidate that starts another pre-vote remains a candidate and can still win with late votes from
its term.
"""

from typing import Any

from pysyncobj.node import Node

from croncord.raft.engine.pysyncobj_base import CANDIDATE, FOLLOWER, LEADER, Message, PySyncObjBase

RETRY = 0.5
"""Fraction of an election timeout after which an unelected candidate retries."""
HURRY = 0.5
"""Fraction of the election timeout's random part to wait after the leader disconnects."""
HURRY_SECONDS = 0.05
"""Minimum wait after the leader disconnects, so that the other nodes notice it too."""


class Votes(PySyncObjBase):
    """Pre-vote, one vote per voter and term, and a grace period after a process pause."""

    def prepare(self) -> None:
        super().prepare()
        self._votes: tuple[int, set[str]] = (0, set())
        self._prevotes: tuple[int, set[str]] | None = None
        self._last_tick: float | None = None

    def recover(self) -> None:
        """Start an election immediately if there are no peers."""
        super().recover()
        if not self.peers:
            self.election_deadline = self.now()

    def tick(self, timeout: float) -> None:
        """Start a pre-vote when the election timeout expires."""
        now = self.now()
        self._notice_pause(now)
        if self.role != LEADER:
            if not self.may_campaign():
                self.election_deadline = now + 2 * self.conf.raftMaxTimeout
            elif self.election_deadline < now:
                self._ask_for_prevotes()
        super().tick(timeout)

    def may_campaign(self) -> bool:
        """Check whether this node may start an election."""
        return self.me is not None

    def _notice_pause(self, now: float) -> None:
        """Extend the timeouts after a process pause, so that pending messages are read first."""
        if self._last_tick is not None and now - self._last_tick > self.conf.raftMinTimeout / 2:
            gap = now - self._last_tick
            grace = now + self.conf.raftMinTimeout / 2
            self.election_deadline = max(self.election_deadline, grace)
            for node in self.last_response:
                self.last_response[node] += gap
        self._last_tick = now

    def leader_is_heard(self) -> bool:
        """Check whether this node is the leader or heard from it within an election timeout."""
        if self.role == LEADER:
            return True
        silent = self.now() - self.last_contact
        return self.leader in self.connected and silent < self.conf.raftMinTimeout

    def disconnected_from(self, node: Node) -> None:
        """Shorten the election timeout if the leader disconnects, since it has probably died.

        If it has not, the other nodes still hear from it and deny the pre-vote.
        """
        super().disconnected_from(node)
        if node == self.leader and self.role == FOLLOWER:
            hurry = (self.election_timeout() - self.conf.raftMinTimeout) * HURRY
            self.election_deadline = min(self.election_deadline, self.now() + HURRY_SECONDS + hurry)

    # Pre-vote

    def _ask_for_prevotes(self) -> None:
        me = self.me
        if me is None:
            return
        self.election_deadline = self.now() + RETRY * self.election_timeout()
        self._prevotes = (self.term + 1, {me.id})
        question: Message = {
            "type": "prevote",
            "term": self.term + 1,
            "last_log_index": self.log.last_index,
            "last_log_term": self.log[-1][2],
        }
        for node in self.peers:
            self.send(node, {**question, "incarnation": node.incarnation})
        self._count_prevotes()

    def _count_prevotes(self) -> None:
        if self._prevotes is not None and self.majority(len(self._prevotes[1])):
            self._start_election(transfer=False)

    def _on_prevote(self, node: Node, message: Message) -> None:
        if self.may_vote(message) and not self.leader_is_heard():
            if message["term"] <= self.term:
                self.send(node, {"type": "prevote_late", "term": self.term})
            elif self._is_up_to_date(message):
                self.send(node, {"type": "prevote_ok", "term": message["term"]})

    def _on_prevote_late(self, node: Node, message: Message) -> None:
        """Adopt a newer term, without which no node would vote for this one."""
        if message["term"] > self.term and node in self.peers and not self.leader_is_heard():
            self._prevotes = None
            self.step_down(message["term"])

    def _on_prevote_ok(self, node: Node, message: Message) -> None:
        counts = self._prevotes is not None and message["term"] == self._prevotes[0]
        if counts and node in self.peers and self.role != LEADER and self._prevotes is not None:
            self._prevotes[1].add(node.id)
            self._count_prevotes()

    # Voting

    def may_vote(self, message: Message) -> bool:  # noqa: ARG002 - overrides look at it
        """Check whether this node can safely vote on the request."""
        return self.me is not None

    def _is_up_to_date(self, message: Message) -> bool:
        theirs = (message["last_log_term"], message["last_log_index"])
        return theirs >= (self.log[-1][2], self.log.last_index)

    def _on_request_vote(self, node: Node, message: Message) -> None:
        if not self.may_vote(message):
            return
        term = message["term"]
        transfer = message["transfer"]
        is_newer = term > self.term
        if is_newer and self.leader_is_heard() and self.role != LEADER and not transfer:
            return
        is_free = is_newer or (
            term == self.term and self.role != LEADER and self.voted_for in (None, node.id)
        )
        granted = is_free and self._is_up_to_date(message)
        if is_newer:
            self.step_down(term, node.id if granted else None)
        elif granted and self.voted_for is None:
            self.set_term(term, node.id)
        if granted:
            self.election_deadline = self.now() + self.election_timeout()
        self.send(node, {"type": "response_vote", "term": self.term, "granted": granted})

    def _on_response_vote(self, node: Node, message: Message) -> None:
        term = message["term"]
        if term > self.term:
            self.step_down(term)
            return
        if self.role != CANDIDATE or term != self.term or not message["granted"]:
            return
        if self._votes[0] == term and node in self.peers:
            self._votes[1].add(node.id)
            if self.majority(len(self._votes[1])):
                self.become_leader()

    def on_message(self, node: Node, message: Message) -> None:
        """Route election messages, bypassing pysyncobj's own vote handling."""
        handler: Any = {
            "prevote": self._on_prevote,
            "prevote_ok": self._on_prevote_ok,
            "prevote_late": self._on_prevote_late,
            "request_vote": self._on_request_vote,
            "response_vote": self._on_response_vote,
            "timeout_now": self._on_timeout_now,
        }.get(message["type"])
        if handler is None:
            super().on_message(node, message)
        else:
            handler(node, message)

    def _on_timeout_now(self, node: Node, message: Message) -> None:
        """Start a transfer election, which skips the pre-vote and the voters' live-leader check."""
        if self.may_campaign() and message["term"] == self.term and node == self.leader:
            self._start_election(transfer=True)

    def _start_election(self, *, transfer: bool) -> None:
        """Become a candidate in a new term, persist the vote for itself, and request votes."""
        me = self.me
        if me is None:
            return
        self._prevotes = None
        self.leader = None
        self.role = CANDIDATE
        self.set_term(self.term + 1, me.id)
        self.election_deadline = self.now() + RETRY * self.election_timeout()
        self._votes = (self.term, {me.id})
        request: Message = {
            "type": "request_vote",
            "term": self.term,
            "last_log_index": self.log.last_index,
            "last_log_term": self.log[-1][2],
            "transfer": transfer,
        }
        for node in self.peers:
            self.send(node, {**request, "incarnation": node.incarnation})
        self.leader_changed()
        if self.majority(1):
            self.become_leader()

    def leader_changed(self) -> None:
        """End the pre-vote, because there is a leader or this node became a candidate."""
        self._prevotes = None
        super().leader_changed()
