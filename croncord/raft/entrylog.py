"""The in-memory Raft log that pysyncobj reads, and the interface for making it durable.

Changes are buffered. Until `sync` returns, the node must not vote, acknowledge or count its own
copy based on them. Term and vote are written synchronously, because they change rarely and a
message always follows.
"""

import time
from abc import abstractmethod
from collections.abc import Sequence
from typing import Any, overload

from pysyncobj.journal import Journal

from croncord.metrics import DISK_SECONDS, Histogram

Entry = tuple[bytes, int, int]
"""(command, index, term), in pysyncobj's order."""
UNMARKED = 1
"""The feature level of a log that records none."""


class EntryLog(Journal):  # type: ignore[misc]  # pysyncobj ships no types
    """In-memory log entries with term, vote and commit index. Subclasses persist them."""

    def __init__(self) -> None:
        self.entries: list[Entry] = []
        self.term = 0
        self.vote: str | None = None
        self.commit = 1
        self.founded = False
        """Whether this node has participated in the cluster. False for a new or lost log."""
        self.rolled_back = False
        """Whether this log has lost entries and the node has not been readmitted since."""
        self.identity = 0
        """Random ID, generated once per disk. A wiped node gets a new one."""
        self.level = UNMARKED
        """Cluster feature level. A release that does not support it must not open the log."""
        self.cluster_id = ""
        """The cluster whose entries this log holds; empty until that is known."""
        self.dirty = False
        self.syncs = 0
        self.sync_seconds = Histogram(DISK_SECONDS)
        self._failure: Exception | None = None

    @overload
    def __getitem__(self, item: int) -> Entry: ...
    @overload
    def __getitem__(self, item: slice) -> list[Entry]: ...
    def __getitem__(self, item: int | slice) -> Entry | list[Entry]:
        return self.entries[item]

    def __len__(self) -> int:
        return len(self.entries)

    @property
    def first_index(self) -> int:
        return self.entries[0][1]

    @property
    def last_index(self) -> int:
        return self.entries[-1][1]

    def at(self, index: int) -> Entry | None:
        """Return the entry at a log index, or None if it is out of range."""
        if not self.entries:
            return None
        offset = index - self.entries[0][1]
        return self.entries[offset] if 0 <= offset < len(self.entries) else None

    def add(self, command: bytes, idx: int, term: int) -> None:
        """Append one entry; its index must follow the last one."""
        if self.entries and idx != self.entries[-1][1] + 1:
            raise ValueError(f"entry {idx} does not follow {self.entries[-1][1]}")
        entry = (command, idx, term)
        self.entries.append(entry)
        self.store_entry(entry)
        self.dirty = True

    def deleteEntriesFrom(self, entryFrom: int) -> None:  # noqa: N802, N803 - pysyncobj's Journal
        """Delete the entries from a list offset (not a log index) to the end."""
        gone = self.entries[entryFrom:]
        if gone:
            del self.entries[entryFrom:]
            self.store_removal(gone[0][1], gone[-1][1])
            self.dirty = True

    def deleteEntriesTo(self, entryTo: int) -> None:  # noqa: N802, N803 - pysyncobj's Journal
        """Delete the entries before a list offset (not a log index)."""
        gone = self.entries[: max(entryTo, 0)]
        if gone:
            del self.entries[: len(gone)]
            self.store_removal(gone[0][1], gone[-1][1])
            self.dirty = True

    def clear(self) -> None:
        self.deleteEntriesFrom(0)

    def replace(self, entries: Sequence[Entry]) -> None:
        """Replace all entries. The next sync writes the change atomically."""
        self.clear()
        for entry in entries:
            self.add(*entry)

    def setRaftCommitIndex(self, raftCommitIndex: int) -> None:  # noqa: N802, N803 - pysyncobj's
        """Set the commit index. It is written with the next sync, since losing it is harmless."""
        if raftCommitIndex != self.commit:
            self.commit = raftCommitIndex
            self.store_meta()

    def getRaftCommitIndex(self) -> int:  # noqa: N802 - pysyncobj's Journal
        return self.commit

    def setCurrentTerm(self, term: int, votedForNodeId: str | None) -> None:  # noqa: N802, N803
        """Set the term and vote, and sync immediately."""
        self.term = term
        self.vote = votedForNodeId
        self.store_meta()
        self.dirty = True
        self.sync()

    def getCurrentTerm(self) -> int:  # noqa: N802 - pysyncobj's Journal
        return self.term

    def getVotedForNodeId(self) -> str | None:  # noqa: N802 - pysyncobj's Journal
        return self.vote

    def found(self) -> None:
        """Durably record that this node participates from now on."""
        if not self.founded:
            self.founded = True
            self.rolled_back = False
            self.store_meta()
            self.dirty = True
            self.sync()

    def roll_back(self) -> None:
        """Durably mark the disk as rolled back. The node cannot participate until readmitted."""
        self.founded = False
        self.rolled_back = True
        self.store_marks()

    def identify(self, identity: int) -> None:
        """Durably set the disk's identity, unless it has one."""
        if not self.identity:
            self.identity = identity
            self.store_meta()
            self.dirty = True
            self.sync()

    def reach_level(self, level: int) -> None:
        """Durably raise the stored cluster feature level."""
        if level > self.level:
            self.level = level
            self.store_marks()

    def bind_to_cluster(self, cluster_id: str) -> None:
        """Durably record the cluster ID, unless it is empty."""
        if cluster_id not in ("", self.cluster_id):
            self.cluster_id = cluster_id
            self.store_marks()

    def sync(self) -> None:
        """Make all buffered changes durable.

        A failed sync is permanent, because the kernel may have dropped the pages that it could not
        write. Every later call raises the same error.
        """
        if self._failure is not None:
            raise self._failure
        if self.dirty:
            began = time.monotonic()
            try:
                self.write()
            except Exception as error:
                self._failure = error
                raise
            self.sync_seconds.observe(time.monotonic() - began)
            self.dirty = False
            self.syncs += 1

    def _destroy(self) -> None:
        self.close()

    @abstractmethod
    def store_entry(self, entry: Entry) -> None:
        """Buffer an appended entry."""

    @abstractmethod
    def store_removal(self, first: int, last: int) -> None:
        """Buffer the removal of entries from index `first` to `last`, both included."""

    @abstractmethod
    def store_meta(self) -> None:
        """Buffer the term, vote, commit index, `founded` and `identity`."""

    @abstractmethod
    def store_marks(self) -> None:
        """Write the feature level, the cluster ID and `rolled_back` durably and immediately."""

    @abstractmethod
    def write(self) -> None:
        """Write the buffered changes atomically and durably."""

    @abstractmethod
    def close(self) -> None:
        """Release the files. Unsynced changes may be lost."""


def plain(value: Any) -> Entry:
    """Convert an entry from its wire form (a list) to its stored form."""
    command, index, term = value
    return bytes(command), index, term
