"""Replicas in one process, each with its own engine thread, journal and sockets."""

import asyncio
from datetime import UTC, datetime

from raft_group import free_port

from croncord.domain.model import JobSpec
from croncord.raft.engine_settings import EngineSettings
from croncord.raft.replica import RaftReplica
from croncord.state.commands import PutJob

SECRET = b"a shared secret"
QUICK = EngineSettings(
    election_min_seconds=0.3, election_max_seconds=0.6, heartbeat_seconds=0.05, entries_kept=5
)


def put(job_id):
    return PutJob(
        at=datetime(2026, 1, 1, tzinfo=UTC),
        job_id=job_id,
        spec=JobSpec(name=job_id, script="true"),
        next_due=None,
    )


class Group:
    """Replicas that found a group, and those that join it."""

    def __init__(self, directory, names=("ada", "bob", "cyd")):
        self.directory = directory
        self.addresses = {name: f"127.0.0.1:{free_port()}" for name in names}
        self.replicas = {}

    async def start(self, name, **options):
        members = options.pop("members", self.addresses)
        replica = RaftReplica(
            name=name,
            listen=self.addresses.setdefault(name, f"127.0.0.1:{free_port()}"),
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
        await self.replicas.pop(name).stop()

    async def leader(self):
        async with asyncio.timeout(20):
            while True:
                for replica in self.replicas.values():
                    if replica.status().role == "leader":
                        return replica
                await asyncio.sleep(0.02)

    async def until(self, condition):
        async with asyncio.timeout(20):
            while not condition():
                await asyncio.sleep(0.02)

    async def digests(self):
        for replica in self.replicas.values():
            await replica.barrier(timeout_seconds=20)
        return {replica.state.digest() for replica in self.replicas.values()}
