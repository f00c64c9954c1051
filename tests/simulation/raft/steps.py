"""Setting a scene in the simulated world: elect this one, cut that one off, repeat a message."""

import copy

from croncord.raft.engine import Engine
from croncord.raft.engine.pysyncobj_base import LEADER
from tests.simulation.raft.world import CALM, World


def without(**rules):
    """The engine with some of its rules replaced."""
    return type("Ablated", (Engine,), rules)


def world_of(engine_class, seed=1, voters=3, batch=100_000, kept=1):
    world = World(seed, voters=voters, faults=CALM, engine_class=engine_class)
    world.batch = batch
    for node in world.nodes.values():
        node.engine.conf.appendEntriesBatchSizeBytes = batch
        node.engine.entries_kept = kept
    for _ in range(40):
        world.heal(1)
    return world


def elect(world, name):
    """Make one node the leader, as if its timeout had ended first."""
    engine = world.nodes[name].engine
    world.now += 1.3
    engine.election_deadline = world.now - 0.01
    engine._last_tick = world.now
    for node in world.nodes.values():
        if node.name != name:
            node.engine.election_deadline = world.now + 1
            node.engine._last_tick = world.now
            if node.engine.role == LEADER:
                node.engine.role = 0
                node.engine.leader = None
    reachable = [name, *(n.id for n in engine.connected)]
    for _ in range(6):
        settle(world, reachable, rounds=1)
        if engine.role == LEADER:
            break
    assert engine.role == LEADER
    settle(world, reachable)


def settle(world, names=None, rounds=8, seconds=0.05):
    for _ in range(rounds):
        world.now += seconds
        for name in names or list(world.nodes):
            if name in world.nodes:
                world.tick(name)
        for source, target in sorted(world.queues):
            if names is None or (source in names and target in names):
                world.deliver(source, target, 10**6)


def isolate(world, name):
    for other in list(world.nodes):
        if other != name:
            world.cut(name, other)


def inject(world, source, target, message):
    """Deliver one message out of order."""
    receiver = world.nodes[target]
    node = next(n for n in receiver.engine.connected if n.id == source)
    receiver.transport._onMessageReceived(
        node, {"cluster": receiver.engine.log.cluster_id, **message}
    )


def answer(term, next_index, **fields):
    return {
        "type": "next_node_idx",
        "term": term,
        "next_node_idx": next_index,
        "reset": False,
        "success": True,
        "probe": 0,
        "founded": True,
        **fields,
    }


def with_an_old_disk(world):
    """n2 comes back with the disk that it had before ten commands, which only it and n1 have."""
    elect(world, "n1")
    settle(world)
    old = copy.copy(world.disks["n2"])
    isolate(world, "n3")
    for _ in range(10):
        world.propose("n1")
    settle(world, ["n1", "n2"])
    assert world.acknowledged
    world.crash("n2")
    world.disks["n2"] = old
    world.start("n2")
