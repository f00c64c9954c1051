"""Admits one process per data directory, so that a copy of a member cannot vote or acknowledge.

Copies share the disk id and differ in the instance id (`croncord.node.host.instance`). Every node reports
to its peers which processes it is connected to. A process gets no connection while another instance
of its disk is connected here or to a peer. The guard only decides; the transport sends and closes.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final

import msgspec

from croncord.raft.wire.handshake import Hello
from croncord.state.port import RefusedCopy

SIGNS_OF_LIFE: Final = 3
"""How many times the connected process must send new data before the waiting one counts as a copy.
Data that a dead process left in a buffer arrives all at once."""
SIGN_INTERVAL_SECONDS: Final = 0.8
SENIORITY_SECONDS: Final = 1.0
"""How much longer a process must be known than its rival to keep its connection. Covers network delay."""


class Process(msgspec.Struct, frozen=True):
    """A connected process, as this node or a peer sees it."""

    disk: str
    instance: str
    address: str
    since: float
    """When that node first admitted it, on this node's monotonic clock."""
    reads: int
    """Changes whenever the process sends data."""

    def encode(self, now: float) -> list[str | int]:
        """Return it as a row of a message, with its age in place of the local time."""
        age_ms = max(0, round((now - self.since) * 1000))
        return [self.disk, self.instance, self.address, age_ms, self.reads]

    def is_rival_of(self, disk: str, instance: str) -> bool:
        """Whether it is another process with that disk id."""
        return self.disk == disk and self.instance != instance


def decode_process(row: Sequence[str | int], now: float) -> Process:
    """Read a row that `messages.decode` has validated."""
    disk, instance, address, age_ms, reads = row
    return Process(str(disk), str(instance), str(address), now - int(age_ms) / 1000, int(reads))


@dataclass
class _Waiting:
    """The evidence that the rival of a declined process is alive."""

    rival: Process
    seen_at: float
    signs: int = 0


@dataclass
class DuplicateGuard:
    """The processes that this node and its peers are connected to."""

    _admitted: dict[str, tuple[str, float]] = field(default_factory=dict)
    """By disk: the last instance that was admitted, and since when."""
    _reports: dict[str, Sequence[Process]] = field(default_factory=dict)
    _waiting: dict[str, dict[str, _Waiting]] = field(default_factory=dict)
    """By disk and instance."""
    _refused: dict[str, tuple[str, float]] = field(default_factory=dict)

    def admit(self, hello: Hello, now: float) -> None:
        """Record that a process was admitted."""
        self._waiting.pop(hello.disk, None)
        if self._admitted.get(hello.disk, ("", now))[0] != hello.instance:
            self._admitted[hello.disk] = (hello.instance, now)

    def describe(self, hello: Hello, reads: int) -> Process:
        """Return an admitted process for a report."""
        since = self._admitted[hello.disk][1]
        return Process(hello.disk, hello.instance, hello.address, since, reads)

    def receive(self, peer: str, report: Sequence[Process]) -> None:
        """Store which processes a peer is connected to."""
        self._reports[peer] = report

    def forget(self, peer: str) -> None:
        self._reports.pop(peer, None)

    def rival_of(self, hello: Hello, connected: Sequence[Process]) -> Process | None:
        """Return the process that keeps this one from connecting, if there is one."""
        here = next((it for it in connected if it.disk == hello.disk), None)
        seen = self._reported() if here is None else [here]
        return next((it for it in seen if it.is_rival_of(hello.disk, hello.instance)), None)

    def must_disconnect(self, process: Process) -> bool:
        """Whether a peer has admitted a rival of a connected process, earlier or at about the same time.

        In the second case both are disconnected, and the first one to reconnect is admitted.
        """
        return any(
            it.is_rival_of(process.disk, process.instance)
            and it.since < process.since + SENIORITY_SECONDS
            for it in self._reported()
        )

    def is_copy(self, hello: Hello, rival: Process, now: float) -> bool:
        """Count a declined connection. Returns whether both processes are certainly running."""
        waiting = self._waiting.setdefault(hello.disk, {})
        known = waiting.get(hello.instance)
        if known is None or known.rival.instance != rival.instance:
            waiting[hello.instance] = _Waiting(rival, now)
            return False
        if rival.reads != known.rival.reads and now - known.seen_at >= SIGN_INTERVAL_SECONDS:
            known.rival = rival
            known.seen_at = now
            known.signs += 1
        return known.signs >= SIGNS_OF_LIFE

    def must_stop(self, rival: Process) -> bool:
        """Whether this process is the copy: no peer has admitted it before that rival.

        Two peers that cannot reach each other may each refuse one of the copies. Only one stops.
        """
        return not any(
            it.is_rival_of(rival.disk, rival.instance) and it.since < rival.since
            for it in self._reported()
        )

    def note_refusal(self, name: str, origin: str, now: float) -> None:
        self._refused[name] = (origin, now)

    def refused(self, now: float) -> dict[str, RefusedCopy]:
        """Return the last refused copy of each node. Any thread may call this."""
        refused = self._refused.copy()
        return {name: RefusedCopy(origin, now - at) for name, (origin, at) in refused.items()}

    def _reported(self) -> Iterator[Process]:
        for report in self._reports.values():
            yield from report
