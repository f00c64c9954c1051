"""Operator mistakes in the simulated world: a member's address is taken by another history.

The cluster grows from one node, as `--join` builds it. The network has no handshake, so the engine
alone must keep the histories apart.
"""

import copy

from croncord.raft.engine import Engine
from tests.simulation.raft.disk import SimDisk
from tests.simulation.raft.world import CALM, SimNode, Violation, World

MISTAKES = ("found again", "restore the first disk", "swap addresses", "wipe")
FAULTS = frozenset({"cut", "oneway", "chaos", "crash", "pause", "snapshot"})


class Stray(SimNode):
    """A node whose commands are not part of the world's history."""

    def committed(self, _index, _term, entry):
        if (self.engine.leader or self.engine.me) != self.engine.me:
            raise Violation(f"the stray {self.name} applied {entry!r} from the cluster")


class GrownWorld(World):
    """A cluster that n1 founded alone, in which one node at a time may be a stray."""

    def __init__(self, seed, *, voters=3, engine_class=Engine):
        self.cluster_id, self.stray, self.first_disk = f"cluster {seed}", None, None
        super().__init__(seed, voters=1, faults=CALM, engine_class=engine_class)
        self.nodes["n1"].engine.confirm_cluster(self.cluster_id)
        self.commit(3)
        self.first_disk = copy.copy(self.disks["n1"])
        self.founders = [f"n{number}" for number in range(1, voters + 1)]
        for name in self.founders[1:]:
            self.start(name)
        self.heal(150)
        assert list(self.leader().engine.members()) == self.founders

    def start(self, name):
        if name == self.stray:
            self.nodes[name] = node = Stray(self, name, [name])
            node.engine.confirm_cluster(node.disk.cluster_id or "founded again")
        else:
            self.nodes[name] = SimNode(self, name, self.founders, joiner=bool(self.first_disk))

    def commit(self, count):
        self.heal(100)
        commands = {self.propose(self.leader().name) for _ in range(count)}
        self.heal(10)
        if not commands <= self.acknowledged:
            raise Violation("liveness: the majority does not commit")

    def members(self):
        return [node for node in self.nodes.values() if node.name != self.stray]

    def propose(self, name):
        if name == self.stray:
            return self.nodes[name].propose("stray")
        return super().propose(name)

    def note_committed(self, node, index, term, entry):
        if entry.endswith(b"stray"):
            raise Violation(f"{node.name} applied a command of the stray node")
        super().note_committed(node, index, term, entry)

    def replace_disk(self, name, disk, *, is_stray):
        if name in self.nodes:
            self.crash(name)
        self.disks[name], self.stray = disk, name if is_stray else None
        self.start(name)

    def run_alone(self, name, *, terms, entries):
        """Let a stray run before the others reach it. Each restart raises its term."""
        for _ in range(terms):
            self.crash(name)
            self.start(name)
            for _ in range(entries):
                self.propose(name)
            for _ in range(3):
                self.tick(name)


def disk_of_another_cluster(seed, terms, entries):
    with GrownWorld(seed) as other:
        for _ in range(terms - 1):
            name = other.leader().name
            other.crash(name)
            other.start(name)
            other.commit(1)
        other.commit(entries)
        return other.disks["n1"]


def run(seed, mistake, *, terms, entries, steps=300, engine_class=Engine):
    """Make the mistake on n1, run under faults, and then repair n1. Raises Violation."""
    disk = SimDisk()
    if mistake == "swap addresses":
        disk = disk_of_another_cluster(-1 - seed, terms, entries)
    with GrownWorld(seed, voters=5 if seed % 4 == 3 else 3, engine_class=engine_class) as world:
        world.commit(10)
        world.crash("n1")
        world.commit(10)
        leader, term = world.leader(), world.leader().engine.term
        if mistake == "restore the first disk":
            disk = world.first_disk
        world.replace_disk("n1", disk, is_stray=mistake != "wipe")
        if world.stray:
            world.run_alone("n1", terms=terms, entries=entries)
        world.commit(1)
        if (world.leader(), leader.engine.term) != (leader, term):
            raise Violation("n1 disturbed a healthy majority")
        if world.stray and world.nodes["n1"].engine.leader is not None:
            raise Violation("the stray n1 still has a leader")
        world.faults = FAULTS
        for _ in range(steps):
            world.step()
        if world.stray:
            world.replace_disk("n1", SimDisk(), is_stray=False)
        world.finish()
        if {disk.cluster_id for disk in world.disks.values()} != {world.cluster_id}:
            raise Violation("a disk does not record the cluster's ID")
