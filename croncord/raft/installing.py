"""First step of a restore: installs a state in an empty data directory.

The state becomes the snapshot of a Raft group whose only voter is this node. Other nodes then join
as usual.
"""

from collections.abc import Mapping
from pathlib import Path

from croncord.errors import Conflict
from croncord.raft.engine.pysyncobj_base import NO_OP
from croncord.raft.journal import LmdbJournal
from croncord.raft.snapshotfile import SnapshotMeta, write_snapshot
from croncord.state.image import encode_image
from croncord.state.snapshot import copy_state
from croncord.state.state import ClusterState


def install(
    data_dir: Path,
    state: ClusterState,
    *,
    name: str,
    address: str,
    index: int,
    term: int,
    voters: Mapping[str, str] | None = None,
) -> None:
    """Write the snapshot and journal of a single-node group with `state` committed at `index`.

    The snapshot is written before the journal marks the node as founded. `index` must be at least
    2. Raises Conflict if the directory already has node data, and StoreError if a write fails.

    `voters` has the Raft addresses of a larger group, all of whose nodes get the same state.
    """
    directory = data_dir / "raft"
    if (directory / "journal").exists() or (directory / "snapshot").exists():
        raise Conflict(
            f"{data_dir} already contains the data of a node",
            hint="To replace this node's data, add --replace-data.",
        )
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    members = dict(voters or {name: address})
    meta = SnapshotMeta(index=index, term=term, previous_term=term, members=members)
    write_snapshot(directory / "snapshot", meta, encode_image(copy_state(state), []))
    journal = LmdbJournal(directory / "journal")
    try:
        journal.replace([(NO_OP, index - 1, term), (NO_OP, index, term)])
        journal.setRaftCommitIndex(index)
        journal.setCurrentTerm(term, None)
        journal.found()
        journal.reach_level(state.level)
    finally:
        journal.close()
