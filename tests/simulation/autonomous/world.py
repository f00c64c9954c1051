"""The simulated cluster with workers, identities and hosts that run autonomous jobs."""

import asyncio
import random
from contextlib import suppress
from dataclasses import dataclass
from datetime import timedelta
from functools import partial
from types import SimpleNamespace

from msgspec.structs import replace

from croncord import __version__
from croncord.clock.cluster import ClusterClock
from croncord.domain.feature_level import LEVEL
from croncord.domain.node_model import JoinToken, Node
from croncord.errors import CronCordError
from croncord.node.agent.agent import Agent
from croncord.node.peers.member_identity import MemberIdentity
from croncord.node.vault import SecretVault
from croncord.node.worker.credentials import WorkerCredentials
from croncord.node.worker.session_secrets import OrderSecrets
from croncord.protocol.worker import Attach
from croncord.service.cluster.worker_sessions import WorkerSessions
from croncord.state.cluster.join_tokens import AdmitNode, PutJoinToken
from croncord.state.cluster.nodes import PutNode, RemoveNode
from croncord.state.image import decode_image, encode_image
from croncord.state.restoring import RestoreParameters, Restoring
from tests.simulation.autonomous.host import Host
from tests.simulation.cluster.disk import Disk
from tests.simulation.cluster.invariants import Orders
from tests.simulation.cluster.loop import Life
from tests.simulation.cluster.machine import SimulatedJournal, SkewedClock, later_than
from tests.simulation.cluster.worker_link import SECRET, SimulatedAttachment
from tests.simulation.cluster.workload import SimulatedUsers
from tests.simulation.cluster.world import SimulatedNode, World


class HostNode(SimulatedNode):
    def __init__(self, world, name, address=""):
        """Only a clone has an `address` other than its name."""
        super().__init__(world, name, {}, 0)
        self.machine = Host(address or name, world)
        self.clock = ClusterClock(SkewedClock(self.machine))
        self.disk.id = f"disk of {name}"

    def _node(self):
        return replace(super()._node(), disk=self.disk.id)

    def _measure(self, *counts):
        return replace(super()._measure(*counts), off_periods=self.machine.off_periods)

    def cut_off(self):
        address = self.machine.name
        for other in self.world.hosts.keys() - {address}:
            self.world.network.cuts |= {(address, other), (other, address)}

    def reconnect(self):
        network = self.world.network
        network.cuts = {it for it in network.cuts if self.machine.name not in it}

    def restart(self):
        self.kill()
        self.boot()

    def reboot(self):
        self.power_cut()
        self.boot()


class MemberNode(HostNode):
    def boot(self):
        self.machine.switch_on()
        super().boot()
        self.sessions = WorkerSessions(
            name=self.name,
            replica=self.member,
            logs=None,
            clock=self.clock,
            ended_run=self.run_history.get,
            leader_now=self.clock_watch.leader_now,
            vault=SecretVault(SECRET),
            cipher=OrderSecrets,
            cluster_secrets=(SECRET,),
        )
        accept = partial(self.machine.note_refusal, False)
        identity = MemberIdentity(
            name=self.name, instance=self.machine.boot, replica=self.member, clock=self.clock
        )
        self._spawn(self.life, "identity", identity.run(lambda _: self.kill(), accept))

    def _agent_options(self, rng):
        return self.machine.agent_options(rng)

    def _measure(self, *counts):
        return self.sessions.added_to(super()._measure)(*counts)


class WorkerNode(HostNode):
    async def join(self):
        """Join with an empty disk, in place of any node of that name."""
        world = self.world
        self.kill()
        self.machine.wipe()
        self.disk.id += "'"
        self.cluster_id = world.account.state.cluster_id
        if self.name in world.account.state.nodes:
            await world.do(RemoveNode, name=self.name, force=True)
        await world.do(PutNode, node=self._node())
        self.boot()

    async def join_again(self, seconds=0):
        """Do what `croncord join --replace-data` does: only the autonomous jobs stay."""
        self.kill()
        await asyncio.sleep(seconds)
        assert await self.is_admitted()
        self.replace_data()
        self.reconnect()
        self.boot()

    async def is_admitted(self):
        world, now = self.world, self.world.instant()
        token = JoinToken(
            id=f"{self.name} {world.time}",
            key="",
            role="worker",
            name=self.name,
            expires_at=now + timedelta(hours=1),
            created_at=now,
        )
        await world.attempt(PutJoinToken, token=token)
        admission = {"http": "", "raft": "", "role": "worker", "request_sha256": token.id}
        call = await world.attempt(AdmitNode, name=self.name, token_id=token.id, **admission)
        return call.result == "ok"

    def replace_data(self):
        self.machine.prepare_join()
        self.disk.id += "'"
        self.cluster_id = self.world.account.state.cluster_id

    def _node(self):
        now = self.world.instant()
        return Node(
            name=self.name,
            role="worker",
            http="",
            raft="",
            disk=self.disk.id,
            version=__version__,
            level=LEVEL,
            boot=self.machine.boot,
            joined_at=now,
            changed_at=now,
        )

    def boot(self):
        host, world = self.machine, self.world
        host.switch_on()
        if host.is_removed:  # the daemon exits at once
            return
        self._lives += 1
        self.life = Life(f"{host.name}/{self._lives}")
        rng = random.Random(f"{world.seed}/{self.life.name}")
        self.journal = SimulatedJournal(host, rng)
        self.attachment = link = SimulatedAttachment(
            world,
            host.name,
            greeting=Attach(
                name=self.name,
                disk=self.disk.id,
                cluster_id=self.cluster_id,
                instance=host.boot,
                level=LEVEL,
            ),
            credentials=WorkerCredentials(
                key=host.key,
                cluster_secret=SECRET,
                store_key=partial(setattr, host, "key"),
                delete_secret=bool,
            ),
            clock=self.clock.machine,
            urls=[f"http://{name}" for name in world.nodes],
            tls=None,
            active_attempts=lambda: {*self.agent._launched, *self.journal.keys()},
            on_members=lambda _: None,
            on_dismissed=self._leave,
            stores=None,
        )
        link.on_duplicate = host.note_refusal
        link.has_autonomous_jobs = lambda: bool(host.store.values)
        options = host.agent_options(rng)
        self.agent = Agent(
            name=self.name,
            replica=link,
            clock=self.clock.machine,
            journal=self.journal,
            offset=link.ahead_of_leader_ms,
            ended_run=link.ended_run,
            **options,
        )
        self.clock_watch = link
        link.has_unreported_times = self.agent.has_unreported_times
        self._spawn(self.life, "attachment", link.run(self._measure))
        self._spawn(self.life, "agent", self.agent.run())
        self._spawn(self.life, "introduction", self._introduce())

    def _leave(self, _notice):
        self.machine.leave(has_reported_all=self.attachment.has_reported_all())
        self.kill()

    async def _introduce(self):
        link = self.attachment
        while True:
            await link._connected.wait()
            with suppress(CronCordError):
                await link.barrier()
                me = link.state.nodes[self.name]
                if me.boot == self.machine.boot:
                    return
                await link.propose(PutNode(at=self.machine.now(), node=self._node()))
            await asyncio.sleep(0.5)

    def clone(self):
        """Return a host with a copy of this disk, switched off."""
        twin = self.world.hosts["clone"] = WorkerNode(self.world, self.name, "clone")
        twin.disk.id, twin.cluster_id = self.disk.id, self.cluster_id
        twin.machine.store.values = self.machine.store.load()
        twin.machine.key = self.machine.key
        return twin


@dataclass
class AutonomousWorld(World):
    worker_names: tuple[str, ...] = ("w1", "w2")

    def __post_init__(self):
        self.hosts: dict[str, HostNode] = {}
        """Members and workers; `nodes` has only the members."""
        super().__post_init__()
        self.hosts |= {name: WorkerNode(self, name) for name in self.worker_names}
        self.account.watches = [Orders(self.account)]
        self.users = SimulatedUsers(self, random.Random(f"users {self.seed}"))

    def add_node(self, name):
        node = self.nodes[name] = self.hosts[name] = MemberNode(self, name)
        return node

    def clock_of(self, name):
        node = self.hosts.get(name)
        return later_than(self.epoch, self.time + (node.offset_ms if node else 0) / 1000)

    async def begin(self):
        await super().begin()
        for name in self.worker_names:
            await self.hosts[name].join()

    def began(self, witness):
        if witness.fence:
            super().began(witness)
        elif not self.is_over:
            self.witnesses.append(witness)

    async def attempt(self, build, **fields):
        """Propose a command as a user, and return the `Call`."""
        return await self.users.change(lambda at: build(at=at, **fields), self.leader())

    async def do(self, build, **fields):
        call = await self.attempt(build, **fields)
        assert call.result == "ok", call
        return call.value

    def backup(self):
        return self.instant(), tuple(encode_image(self.account.state, []))

    def restore(self, backup, *, catch_up, on_same_hosts=False):
        """Replace all members by new ones from a backup. The workers are not part of that cluster."""
        account, (backup_at, image) = self.account, backup
        account.state = state = decode_image(image)[0]
        account.index += 1
        term = max(it.disk.term for it in self.nodes.values())
        for node in self.nodes.values():
            node.kill()
            (node.machine.prepare_join if on_same_hosts else node.machine.wipe)()
            node.disk = Disk(id=f"{node.disk.id}'", term=term, base_term=term)
        parameters = RestoreParameters(
            at=self.instant(),
            backup_at=backup_at,
            cluster_id="restored",
            session_key=b"r" * 32,
            nodes=tuple(replace(it._node(), disk="", joining=True) for it in self.nodes.values()),
            rows_per_job=1000,
            catch_up=catch_up,
        )
        history = SimpleNamespace(row=lambda _: None, newest=lambda *_: [], holds=lambda *_: False)
        rows = [it[-1] for it in account.rows.values() if it[-1].finished_at <= backup_at]
        rows += (row for step in Restoring(state, parameters, history).steps() for row in step)
        account.rows = {it.id: [it] for it in rows}
        account.seen = {it.id: it for it in rows}
        account.watches[0] = Orders(account)
        for node in self.nodes.values():
            node.rows = dict(account.seen)
            node.disk.base = node.disk.synced = account.index
            node.disk.base_members, node.disk.image = self.node_names, self.backup()[1]
            node.boot()
