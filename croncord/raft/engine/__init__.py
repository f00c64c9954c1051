"""The Raft engine: pysyncobj 0.3.17 with one mixin per override.

`Engine` combines the mixins. If several handle the same step, the one listed first runs first.
"""

from croncord.raft.engine.digests import Digests
from croncord.raft.engine.durable import Durable
from croncord.raft.engine.histories import Histories
from croncord.raft.engine.idle import Idle
from croncord.raft.engine.membership import Membership, Roles
from croncord.raft.engine.proposals import NoPickledCommands
from croncord.raft.engine.reads import Reads
from croncord.raft.engine.removal import Removal
from croncord.raft.engine.rollback import Rollback
from croncord.raft.engine.snapshots import Snapshots


class Engine(
    Histories,
    Roles,
    NoPickledCommands,
    Digests,
    Durable,
    Rollback,
    Removal,
    Reads,
    Snapshots,
    Membership,
    Idle,
):
    """The complete Raft engine that a node runs."""


__all__ = ["Engine"]
