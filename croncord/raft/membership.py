"""Offline inspection and repair of a stopped node's Raft membership.

If a majority of the disks is permanently lost, no election can succeed. CronCord must not continue
automatically, because entries stored only on the lost nodes may have been confirmed. `stand_alone`
lets an operator make that decision for one surviving node.
"""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from croncord.clock import SystemClock, to_milliseconds
from croncord.domain.feature_level import OLDEST_LEVEL
from croncord.domain.node_model import Node, NodeRole
from croncord.errors import ConfigError
from croncord.raft.applier import Applier
from croncord.raft.engine.membership import change_entry, founding_members_of, request_of
from croncord.raft.engine.pysyncobj_base import REGULAR
from croncord.raft.journal import LmdbJournal, RaftDamaged, stored_level
from croncord.raft.opening import Head, LogOpener
from croncord.raft.snapshotfile import SNAPSHOT_MISSING, check_snapshot, read_snapshot
from croncord.state.cluster.nodes import PutNode
from croncord.state.cluster.roster import disk_name
from croncord.state.commands import decode_command
from croncord.state.envelope import unwrap
from croncord.state.image import decode_nodes
from croncord.state.port import AppliedListener
from croncord.state.state import ClusterState
from croncord.storage.lock_table import has_data
from croncord.upgrades.old_log import OldLog, read_image


def voters_of(data_dir: Path, name: str | None = None) -> dict[str, str]:
    """Return the voters and their addresses from a stopped node's data directory.

    Raises StoreError if the node is running or its data is corrupted, and ConfigError if there is
    no journal or `name` is not a voter.
    """
    with _journal(data_dir) as journal:
        voters = _voters(data_dir, journal)
        if name is not None:
            _check_voter(name, voters)
        return voters


def last_entry(data_dir: Path) -> tuple[int, int]:
    """Return the index and term of a stopped node's last entry, to compare survivors.

    Raises the same errors as `voters_of`.
    """
    with _journal(data_dir) as journal:
        return journal.last_index, journal.entries[-1][2] if journal.entries else 0


def last_state(data_dir: Path, on_applied: AppliedListener = lambda *_: None) -> ClusterState:
    """Return a stopped node's state after all of its entries, even unconfirmed ones.

    Raises the same errors as `voters_of`.
    """
    applier = Applier(level=OLDEST_LEVEL)
    snapshot = data_dir / "raft" / "snapshot"
    applier.subscribe(on_applied)
    opener = LogOpener(applier)
    with _journal(data_dir) as journal:
        if snapshot.exists():
            meta, image = read_snapshot(snapshot, read_image)
            opener.restore(meta.index, image)
        for index, entry in _commands_after(journal, applier.applied_index):
            if not opener.apply(index, entry):
                opener.adopt(index, entry, opener.convert(entry))
    opener.open_now(to_milliseconds(SystemClock().now()))
    return applier.state


def old_log_of(data_dir: Path) -> OldLog | None:
    """Return a stopped node's data if it may be old, and no leader has begun to convert it.

    Raises the same errors as `voters_of`.
    """
    snapshot = data_dir / "raft" / "snapshot"
    if stored_level(data_dir / "raft" / "journal") >= OLDEST_LEVEL:
        return None
    old = OldLog()
    after = 0
    with _journal(data_dir) as journal:
        if snapshot.exists():
            meta, image = read_snapshot(snapshot, read_image)
            if not isinstance(image, OldLog):
                return None
            old = image
            after = meta.index
        old.entries += _commands_after(journal, after)
    if old.is_empty or any(Head.of(entry).enters_level for _index, entry in old.entries):
        return None
    return old


def _commands_after(journal: LmdbJournal, after: int) -> Iterator[tuple[int, bytes]]:
    for entry, index, _term in journal.entries:
        if index > after and entry.startswith(REGULAR):
            yield index, entry[len(REGULAR) :]


def check_files(data_dir: Path) -> None:
    """Raise RaftDamaged if a stopped node's journal or snapshot is unusable, or else StoreError."""
    snapshot = data_dir / "raft" / "snapshot"
    with _journal(data_dir) as journal:
        if snapshot.exists():
            check_snapshot(snapshot)
        elif journal.entries and journal.first_index > 1:
            raise RaftDamaged(SNAPSHOT_MISSING)


class StoredMembership(NamedTuple):
    """What a stopped node's Raft data says about the node and its cluster."""

    name: str
    """Empty if unknown."""
    role: NodeRole
    cluster_id: str
    other_voters: list[Node]


def membership_of(data_dir: Path) -> StoredMembership:
    """Read a stopped node's membership. Raises the same errors as `voters_of`."""
    snapshot = data_dir / "raft" / "snapshot"
    with _journal(data_dir) as journal:
        stored = read_snapshot(snapshot, decode_nodes)[1] if snapshot.exists() else ()
        nodes: dict[str, Node] = {it.name: it for it in stored}
        for _index, entry in _commands_after(journal, 0):
            command = decode_command(unwrap(entry)[1])
            if isinstance(command, PutNode):
                nodes[command.node.name] = command.node
        disk = disk_name(journal.identity)
        voters = _voters(data_dir, journal)
        sole_voter = next(iter(voters)) if len(voters) == 1 else ""
        name = next((it.name for it in nodes.values() if disk and it.disk == disk), sole_voter)
        return StoredMembership(
            name=name,
            role=nodes[name].role if name in nodes else "auto",
            cluster_id=journal.cluster_id,
            other_voters=[it for it in nodes.values() if it.name in voters and it.name != name],
        )


@contextmanager
def _journal(data_dir: Path) -> Iterator[LmdbJournal]:
    path = data_dir / "raft" / "journal"
    if not path.exists():
        raise ConfigError(
            f"{data_dir} contains no Raft journal, so no node has used it as its data directory",
            hint="Specify the same --data-dir that you start the node with.",
        )
    if not has_data(path):
        raise RaftDamaged(f"The Raft journal in {path} is missing or empty")
    journal = LmdbJournal(path)
    try:
        yield journal
    finally:
        journal.close()


def _check_voter(name: str, voters: Mapping[str, str]) -> None:
    if name not in voters:
        raise ConfigError(
            f"according to this data directory, {name} is not a voter (voting node) of the cluster",
            hint=f"The voters are {', '.join(sorted(voters)) or 'unknown'}. Run this command on the voter with "
            "the newest Raft entry.",
        )


def _voters(data_dir: Path, journal: LmdbJournal) -> dict[str, str]:
    snapshot = data_dir / "raft" / "snapshot"
    after = 1
    voters: dict[str, str] = {}
    if snapshot.exists():
        meta, _digest = check_snapshot(snapshot)
        after = meta.index
        voters = dict(meta.members)
    elif journal.entries:
        voters = founding_members_of(journal) or {}
    for command, index, _term in journal.entries:
        request = request_of(command) if index > after else None
        if request is not None and request[0] == "add":
            voters[request[1]] = request[2]
        elif request is not None:
            voters.pop(request[1], None)
    return voters


def stand_alone(data_dir: Path, name: str) -> tuple[str, ...]:
    """Make a stopped node the only voter, and return the names of the removed voters.

    Use this after a permanent loss of quorum. All entries in this node's journal become committed,
    even unconfirmed ones, and entries that only other nodes had are lost. The other nodes must
    never restart with their old data: move their raft directories away and let them rejoin.

    Raises ConfigError if the node is not a voter, and StoreError if it is running or its data is
    corrupted.
    """
    with _journal(data_dir) as journal:
        voters = _voters(data_dir, journal)
        _check_voter(name, voters)
        others = sorted(voters.keys() - {name})
        term = max(journal.term, journal.entries[-1][2]) + 1
        journal.setCurrentTerm(term, name)
        for other in others:
            entry = change_entry("rem", other, voters[other], 0)
            journal.add(entry, journal.last_index + 1, term)
        journal.found()
        journal.sync()
        return tuple(others)
