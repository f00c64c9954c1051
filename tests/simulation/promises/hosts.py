"""Hosts with a crontab and a data directory, on which the product's members and workers run."""

import asyncio
import hashlib
import random
import shutil
from contextlib import suppress
from functools import partial
from pathlib import Path

import msgspec
from aiohttp import web
from msgspec.structs import replace

from croncord import __version__
from croncord.clock.cluster import ClusterClock
from croncord.config.data_files import AUTONOMOUS_STORE
from croncord.config.settings import Settings
from croncord.daemon.cluster_entry import store_answer
from croncord.daemon.data_dir import DataDir
from croncord.domain.feature_level import LEVEL
from croncord.domain.node_model import Node
from croncord.errors import CronCordError, Unreachable
from croncord.features import feature_modules
from croncord.features.discovery.host import machine as discovery
from croncord.features.discovery.host.requests import move, scan
from croncord.features.discovery.hosts import Hosts
from croncord.features.discovery.messages import Move, Scan
from croncord.features.web import ENDPOINTS
from croncord.node.agent.agent import Agent
from croncord.node.host.instance import DuplicateMark
from croncord.node.peers.member_identity import MemberIdentity
from croncord.node.vault import SecretVault
from croncord.node.worker.connection import Attachment
from croncord.node.worker.credentials import WorkerCredentials
from croncord.node.worker.session_secrets import OrderSecrets
from croncord.protocol import worker as worker_protocol
from croncord.protocol.ports import RunFilter
from croncord.protocol.unix_users import UnixUsers
from croncord.raft.invitation import Invitations
from croncord.service import Services
from croncord.service.cluster.worker_sessions import WorkerSessions
from croncord.state.cluster.nodes import PutNode
from croncord.web.app import create_app
from croncord.web.peer_routes import join_route
from croncord.web.worker_routes import WorkerEndpoint
from tests.simulation.autonomous.world import HostNode
from tests.simulation.cluster.loop import Life
from tests.simulation.cluster.machine import SimulatedJournal
from tests.simulation.cluster.world import ANSWER_SECONDS, SimulatedPeers
from tests.simulation.promises.clocks import CalendarClock, SuspendedClock
from tests.simulation.workflow.cluster import NoLogs

ADMIN_TOKEN = "the admin token"
CRONTAB = "etc/cron.d/b"
_SECRET = b"the cluster secret"
_ROOT = UnixUsers(own="root", can_switch=True)
_UNUSED_FEATURES = ("sources", "calendars")


class Crontabs:
    """Stands in for `HostProcess`, whose subprocess runs the same functions."""

    def __init__(self, node):
        self._node = node
        self._last = None, b""

    async def answer(self, data, is_change):
        node, request = self._node, msgspec.msgpack.decode(data, type=Scan | Move)
        machine = discovery.Machine(node.name, "adopt", node.root, node.machine.now)
        if is_change:
            self._last = None, b""
            return msgspec.msgpack.encode(move(machine, request))
        if not request.is_brief or self._last[0] != (data, node.crontab()):
            self._last = (data, node.crontab()), msgspec.msgpack.encode(scan(machine, request))
        return self._last[1]


class HostWithFiles(HostNode):
    clock_type = SuspendedClock

    def __init__(self, world, name):
        super().__init__(world, name)
        self.root: Path = world.directory / name
        self.data_dir = self.root / "data"
        self.data_dir.mkdir(parents=True)
        (self.root / CRONTAB).parent.mkdir(parents=True)
        (self.root / CRONTAB).touch()
        self.machine.script_type = world.script_of

    def crontab(self):
        return (self.root / CRONTAB).read_text()

    def kill(self):
        if self.life is not None:
            life = self.life
            super().kill()
            self.world.tcp.close_all(life)

    def power_cut(self):
        super().kill()
        self.machine.power_cut()

    def wipe(self):
        self.machine.wipe()
        shutil.rmtree(self.data_dir)
        self.data_dir.mkdir()
        self.machine.is_refused = False

    def files(self):
        """Return the data directory, with a file in place of the journal of autonomous jobs."""
        journal = self.data_dir / AUTONOMOUS_STORE
        if self.machine.store.values:
            journal.touch()
        else:
            journal.unlink(missing_ok=True)
        return DataDir(self.data_dir)

    def replace_data(self):
        """Do what `--replace-data` does. The product decides whether the journal stays."""
        self.files().move_aside(self.world.instant())
        self.machine.prepare_join()
        self._follow_files()

    def _follow_files(self):
        if not (self.data_dir / AUTONOMOUS_STORE).exists():
            self.machine.replace_store({})
        self.machine.is_refused = DuplicateMark(self.data_dir).is_set

    def _set_refused(self, is_refused):
        if is_refused != self.machine.is_refused:
            DuplicateMark(self.data_dir).update(is_refused)
            self.machine.is_refused = is_refused

    def _node(self):
        return replace(super()._node(), version=__version__)

    def _measure(self, *counts):
        return replace(super()._measure(*counts), daemon_user="root", users=_ROOT)


class Peers(SimulatedPeers):
    async def status(self, node_http):
        return await self._ask(node_http, lambda it: it.services.cluster.peer_status(it.name))

    async def read_hosts(self, node_http, request):
        return await self._wait(node_http, lambda it: it.services.get(Hosts).read_nearby(request))

    async def hand_over(self, node_http):
        await self._wait(node_http, lambda it: it.member.transfer_leadership())

    async def _wait(self, node_http, work):
        task = await self._ask(node_http, lambda it: it.life.spawn(work(it)))
        await asyncio.wait([task], timeout=ANSWER_SECONDS)
        if not task.done():
            raise Unreachable(f"{node_http} does not answer in time")
        return task.result()


class MemberHost(HostWithFiles):
    """Has the services, the API and the background tasks of `Daemon`."""

    peers_type = Peers

    def node(self):
        """Return its record for a cluster that has yet to start."""
        now = self.world.instant()
        return Node(
            name=self.name,
            http=f"http://{self.name}",
            raft=f"{self.name}:1",
            disk=self.disk.id,
            version=__version__,
            level=LEVEL,
            joined_at=now,
            changed_at=now,
        )

    def records(self):
        return {it.id: it for it in self.run_history.page(RunFilter(), limit=100_000)}

    def boot(self):
        self.machine.switch_on()
        super().boot()
        vault = SecretVault(_SECRET)
        self.sessions = WorkerSessions(
            name=self.name,
            replica=self.member,
            logs=None,
            clock=self.clock,
            ended_run=self.run_history.get,
            leader_now=self.clock_watch.leader_now,
            vault=vault,
            cipher=OrderSecrets,
            cluster_secrets=(_SECRET,),
        )
        self.services = Services(
            name=self.name,
            replica=self.member,
            clock=CalendarClock(self.clock, self.world),
            run_history=self.run_history,
            logs=NoLogs(),
            peers=self.peers,
            node_reports=self.book.indexed,
            admin_token_sha256=hashlib.sha256(ADMIN_TOKEN.encode()).hexdigest(),
            invitations=Invitations(_SECRET),
            vault=vault,
            workers=self.sessions,
        )
        identity = MemberIdentity(
            name=self.name, instance=self.machine.boot, replica=self.member, clock=self.clock
        )
        accept = partial(self._set_refused, is_refused=False)
        self._spawn(self.life, "identity", identity.run(lambda _: self.kill(), accept))
        self._spawn(self.life, "tasks", self._start_tasks())

    async def _start_tasks(self):
        settings = Settings(name=self.name, data_dir=self.data_dir)
        for module in feature_modules("tasks"):
            if module.__name__.split(".")[2] not in _UNUSED_FEATURES:
                for name, task in module.tasks(self.services, settings):
                    self._spawn(self.life, name, task())
        self.services.get(Hosts).own = Crontabs(self)
        workers = web.post(f"/{worker_protocol.PATH}", WorkerEndpoint(self.sessions).serve_with_key)
        app = create_app(
            self.services, ENDPOINTS, allowed_hosts={self.name}, peer_routes=[workers, join_route()]
        )
        runner = web.AppRunner(app, access_log=None)
        await runner.setup()
        self.world.tcp.listen(self.life, runner.server)

    def _agent_options(self, rng):
        return self.machine.agent_options(rng) | {"vault": SecretVault(_SECRET)}

    def _measure(self, *counts):
        return self.sessions.added_to(super()._measure)(*counts)


class WorkerHost(HostWithFiles):
    """Has the parts of `Worker`."""

    def store_admission(self, answer):
        self.kill()
        if DataDir(self.data_dir).was_used:
            self.replace_data()
        settings = Settings(name=self.name, data_dir=self.data_dir)
        store_answer(settings, DataDir(self.data_dir), answer)
        self.disk.id += "'"

    @property
    def is_connected(self):
        return self.is_up and self.attachment.link is not None

    def boot(self):
        host, files = self.machine, DataDir(self.data_dir)
        host.switch_on()
        if files.worker_key() is None:  # it has left, and exits again
            return
        self._lives += 1
        self.life = Life(f"{self.name}/{self._lives}")
        rng = random.Random(f"{self.world.seed}/{self.life.name}")
        self.clock, record = ClusterClock(self.clock_type(host)), files.record()
        self.journal = SimulatedJournal(host, rng)
        credentials = WorkerCredentials(
            key=files.worker_key(),
            cluster_secret=None,
            store_key=files.store_worker_key,
            delete_secret=bool,
        )
        self.attachment = self.clock_watch = link = Attachment(
            greeting=worker_protocol.Attach(
                name=self.name, disk=self.disk.id, cluster_id=record.cluster_id, instance=host.boot
            ),
            credentials=credentials,
            clock=self.clock.machine,
            urls=record.urls,
            tls=lambda _: None,
            active_attempts=lambda: {*self.agent._launched, *self.journal.keys()},
            on_members=lambda _: None,
            on_dismissed=self._leave,
            stores=None,
            ask_host=Crontabs(self).answer,
        )
        link.on_duplicate = self._set_refused
        link.has_autonomous_jobs = lambda: bool(host.store.values)
        self.agent = Agent(
            name=self.name,
            replica=link,
            clock=self.clock.machine,
            journal=self.journal,
            offset=link.ahead_of_leader_ms,
            ended_run=link.ended_run,
            vault=SecretVault(credentials.session_key),
            **host.agent_options(rng),
        )
        link.has_unreported_times = self.agent.has_unreported_times
        self._spawn(self.life, "attachment", link.run(self._measure))
        self._spawn(self.life, "agent", self.agent.run())
        self._spawn(self.life, "introduction", self._introduce())

    def _leave(self, _notice):
        self.world.log(f"{self.name} leaves the cluster, and exits")
        files = self.files()
        if self.attachment.has_reported_all():
            files.delete_delegations()
        files.leave(name=self.name, at=self.machine.now())
        self._follow_files()
        self.kill()

    async def _introduce(self):
        link = self.attachment
        while True:
            await link._connected.wait()
            with suppress(CronCordError):
                await link.barrier()
                me = link.state.nodes.get(self.name)
                if me and me.boot == self.machine.boot and not me.joining:
                    return
                await link.propose(PutNode(at=self.machine.now(), node=self._node()))
            await asyncio.sleep(0.5)

    def _node(self):
        now = self.machine.now()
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
