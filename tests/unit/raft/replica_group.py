"""Replicas in one process, each with its own engine thread, journal and sockets."""

import asyncio

from croncord.raft.engine_settings import EngineSettings
from croncord.raft.replica import RaftReplica
from tests.support.nodes.fleet import free_ports
from tests.support.waiting import HANG_SECONDS, eventually

SECRET = b"a shared secret"
QUICK = EngineSettings(
    election_min_seconds=0.3, election_max_seconds=0.6, heartbeat_seconds=0.05, entries_kept=5
)
STEADY = EngineSettings(election_min_seconds=600, election_max_seconds=700)
"""Election timeouts that no stall of a busy machine reaches."""


async def in_engine(replica, call):
    """Return `call(engine)`, run on the replica's consensus thread between two of its ticks."""
    results = []
    replica._engine._post(lambda engine: results.append(call(engine)))
    return (await eventually(lambda: results, "the consensus thread"))[0]


async def set_election_timeouts(replica, settings):
    """Change the timeouts of a running replica; returns the leader and term that it knows."""

    def change(engine):
        conf = settings.conf()
        for name in ("raftMinTimeout", "raftMaxTimeout", "leaderFallbackTimeout"):
            setattr(engine.conf, name, getattr(conf, name))
        engine.election_deadline = engine.now() + engine.election_timeout()
        engine._prevotes = None
        return engine.leader and engine.leader.id, engine.term

    return await in_engine(replica, change)


class Group:
    """Replicas that found a group, and those that join it."""

    def __init__(self, directory, names=("ada", "bob", "cyd")):
        self.directory = directory
        ports = zip(names, free_ports(len(names)), strict=True)
        self.addresses = {name: f"127.0.0.1:{port}" for name, port in ports}
        self.replicas = {}

    async def start(self, name, **options):
        members = options.pop("members", self.addresses)
        replica = RaftReplica(
            name=name,
            listen=self.addresses.setdefault(name, f"127.0.0.1:{free_ports(1)[0]}"),
            members=dict(members),
            data_dir=self.directory / name,
            secret=SECRET,
            settings=QUICK,
            **options,
        )
        await replica.start()
        self.replicas[name] = replica
        return replica

    async def stop(self, name):
        """Stop a replica. Elections are allowed again if it led, or if the quorum is lost."""
        stopping = self.replicas.pop(name)
        if stopping.status().role == "leader" or len(self.replicas) < 2:
            await self.allow_elections()
        await stopping.stop()

    async def leader(self):
        """Return the leader, which stays the leader until `stop` or `allow_elections`.

        With the short timeouts alone, a stall of the machine would start an election.
        """
        return await eventually(self._keep_leader, "a leader that all replicas know")

    async def _keep_leader(self):
        replicas = self._running()
        leader = next((replica for replica in replicas if replica.own_term()), None)
        if leader is None or not all(it._engine._engine.is_founded() for it in replicas):
            return None
        status = leader.status()
        known = await asyncio.gather(*(set_election_timeouts(it, STEADY) for it in replicas))
        if set(known) == {(status.name, status.term)}:
            return leader
        await self.allow_elections()
        return None

    async def allow_elections(self):
        await asyncio.gather(*(set_election_timeouts(it, QUICK) for it in self._running()))

    def _running(self):
        return [it for it in self.replicas.values() if it._failure is None]

    async def digests(self):
        for replica in self.replicas.values():
            await replica.barrier(timeout_seconds=HANG_SECONDS)
        return {replica.state.digest() for replica in self.replicas.values()}
