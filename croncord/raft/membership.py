"""Offline inspection and repair of a stopped node's Raft membership.

If a majority of the disks is permanently lost, no election can succeed. CronCord must not continue
automatically, because entries stored only on the lost nodes may have been confirmed. `stand_alone`
lets an operator make that decision for one surviving node.
"""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from croncord.errors import ConfigError
from croncord.raft.applier import Applier
from croncord.raft.engine.membership import change_entry, founding_members_of, request_of
from croncord.raft.engine.pysyncobj_base import REGULAR
from croncord.raft.journal import LmdbJournal
from croncord.raft.snapshotfile import check_snapshot, read_snapshot
from croncord.state.cluster.nodes import PutNode
from croncord.state.cluster.roster import disk_name
from croncord.state.commands import decode_command
from croncord.state.envelope import unseal
from croncord.state.image import decode_image, decode_nodes
from croncord.state.state import ClusterState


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


def last_state(data_dir: Path) -> ClusterState:
    """Return a stopped node's state after all of its entries, even unconfirmed ones.

    Raises the same errors as `voters_of`.
    """
    applier, snapshot = Applier(), data_dir / "raft" / "snapshot"
    with _journal(data_dir) as journal:
        if snapshot.exists():
            meta, restored = read_snapshot(snapshot, decode_image)
            applier.restore(meta.index, restored)
        for entry, index, _term in journal.entries:
            if index > applier.applied_index and entry.startswith(REGULAR):
                applier.apply(index, entry[len(REGULAR) :])
    return applier.state


def owner_of(data_dir: Path) -> str:
    """Return the committed name of the node that owns this data directory, or "" if unknown.

    Raises StoreError if the node is running or its data is corrupted.
    """
    with _journal(data_dir) as journal:
        disk = disk_name(journal.identity)
        for entry, _index, _term in reversed(journal.entries):
            if entry.startswith(REGULAR):
                command = decode_command(unseal(entry[len(REGULAR) :])[1])
                if isinstance(command, PutNode) and disk and command.node.disk == disk:
                    return command.node.name
        snapshot = data_dir / "raft" / "snapshot"
        if snapshot.exists():
            _meta, nodes = read_snapshot(snapshot, decode_nodes)
            names: list[str] = [it.name for it in nodes if disk and it.disk == disk]
            if names:
                return names[0]
        voters = _voters(data_dir, journal)
        return next(iter(voters)) if len(voters) == 1 else ""


@contextmanager
def _journal(data_dir: Path) -> Iterator[LmdbJournal]:
    path = data_dir / "raft" / "journal"
    if not path.exists():
        raise ConfigError(
            f"{data_dir} contains no Raft journal, so no node has used it as its data directory",
            hint="Specify the same --data-dir that you start the node with.",
        )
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
        after, voters = meta.index, dict(meta.members)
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
