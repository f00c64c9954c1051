"""One member and a worker in one process, connected over loopback."""

import asyncio
import contextlib
from datetime import UTC, datetime, timedelta

import msgspec

from croncord.clock import SystemClock
from croncord.domain.feature_level import LEVEL
from croncord.domain.model import JobSpec
from croncord.domain.node_model import Node
from croncord.domain.runs.record import run_id
from croncord.logs.log_store import LogStore
from croncord.node.agent.agent import Agent
from croncord.node.vault import SecretVault
from croncord.node.worker.connection import Attachment
from croncord.node.worker.credentials import WorkerCredentials
from croncord.node.worker.member_link import Route, connect
from croncord.node.worker.remote_logs import RemoteLogs
from croncord.node.worker.session_secrets import OrderSecrets
from croncord.protocol.ports import LogKey
from croncord.protocol.vitals import Vitals
from croncord.protocol.worker import Attach, Decided, Propose
from croncord.service.cluster.worker_sessions import WorkerSessions
from croncord.state.cluster.nodes import PutNode
from croncord.state.commands import encode_command
from croncord.state.jobs import PutJob
from croncord.state.runs.manual import TriggerRun
from croncord.state.runs.scheduling import Assignment, AssignRuns
from croncord.web.worker_routes import WorkerEndpoint
from tests.support.backend.peer_server import SECRET, PeerServer
from tests.support.backend.scripted_runner import Play, ScriptedMachine, ScriptedRunner
from tests.support.backend.solo_replica import SoloReplica
from tests.support.backend.volatile_journal import VolatileJournal
from tests.support.waiting import eventually

ME, DISK = "w1", "d1"


def vitals(running, _index):
    now = datetime.now(UTC)
    zero = dict.fromkeys(
        (
            "cpu_percent",
            "load_1m",
            "memory_bytes",
            "memory_total_bytes",
            "disk_bytes",
            "disk_total_bytes",
            "applied_index",
            "uptime_seconds",
        ),
        0,
    )
    return Vitals(name=ME, at=now, running_runs=running, version="", **zero)


class Site:
    """A cluster of one member, and a worker."""

    def __init__(self, directory, level=LEVEL):
        self.level = level
        self.key, self.secret = None, SECRET
        """What the worker has on its disk."""
        self.ahead = timedelta(seconds=-3)
        """Of the leader's time."""
        self.clock = SystemClock()
        self.directory = directory
        self.replica = SoloReplica("n1")
        self.machine = ScriptedMachine(self.clock, lambda r: self.plays.get(r.key.run_id, Play()))
        self.plays = {}
        self.stores = None
        self.ask_host = None
        self.journal = VolatileJournal()
        self.tasks = []
        self.links = []
        self.dismissed = asyncio.Event()
        self.server = None

    async def open(self):
        await self.replica.start()
        self.logs = await LogStore.start(self.directory / "logs", node="n1")
        self.desk = self.new_desk("n1")
        self.server = await self.serve()
        self.replica.state.level = self.level
        await self.put_node("n1", "voter", self.server.url)
        await self.put_node(ME, "worker", "", disk=DISK)
        spec = JobSpec(name="job", script="true", overlap="allow")
        await self.propose(PutJob, job_id="j", spec=spec, next_due=None)

    async def serve(self, port=0, desk=None):
        api = WorkerEndpoint(desk or self.desk)
        return await PeerServer(self.logs, port=port, workers=api).start()

    def new_desk(self, name, logs=None):
        return WorkerSessions(
            name=name,
            replica=self.replica,
            logs=logs or self.logs,
            clock=self.clock,
            ended_run=lambda _: None,
            leader_now=lambda: self.clock.now() + self.ahead,
            vault=SecretVault(SECRET),
            cipher=OrderSecrets,
            cluster_secrets=[SECRET],
        )

    def node(self, name, role, http, **more):
        times = dict.fromkeys(("joined_at", "changed_at"), self.clock.now())
        return Node(name=name, role=role, http=http, raft="", level=self.level, **times, **more)

    async def put_node(self, name, role, http, **more):
        await self.propose(PutNode, node=self.node(name, role, http, **more))

    def vitals(self, **fields):
        return msgspec.structs.replace(vitals(0, 0), **fields)

    async def connect(self, credentials=None, *, url="", on_message=lambda _: None, **fields):
        """Open a connection as the worker would, without an agent behind it."""
        credentials, greeting = credentials or self.credentials(), self.greeting(**fields)
        link = await connect(
            Route(url or self.server.url),
            credentials.add_to(greeting),
            secret=credentials.secret,
            claim=credentials.claim(greeting),
            now_ms=0,
            on_message=on_message,
        )
        self.links.append(link)
        return link

    async def submit(self, link, kind, **fields):
        command = encode_command(kind(at=self.clock.now(), **fields))
        return await link.ask(Propose(command=command), Decided)

    def store_key(self, key):
        self.key = key

    async def propose(self, kind, **fields):
        return await self.replica.propose(kind(at=self.clock.now(), **fields))

    def _delete_secret(self):
        self.secret = None
        return True

    def credentials(self):
        """Return those of a new process of the worker."""
        return WorkerCredentials(
            key=self.key,
            cluster_secret=self.secret,
            store_key=self.store_key,
            delete_secret=self._delete_secret,
        )

    def greeting(self, **fields):
        usual = {"name": ME, "disk": DISK, "instance": "first", "level": LEVEL}
        return Attach(cluster_id=self.replica.state.cluster_id, **usual | fields)

    def begin(self, *urls, **greeting):
        """Start a process of the worker; `urls` are members besides the first."""
        credentials = self.credentials()
        self.attachment = Attachment(
            greeting=self.greeting(**greeting),
            credentials=credentials,
            clock=self.clock,
            urls=[self.server.url, *urls],
            tls=lambda _: None,
            active_attempts=lambda: list(self.machine.parts),
            on_members=lambda _: None,
            on_dismissed=lambda _: self.dismissed.set(),
            stores=self.stores,
            ask_host=self.ask_host,
        )
        outputs = RemoteLogs(self.attachment)
        agent = Agent(
            name=ME,
            replica=self.attachment,
            runner=ScriptedRunner(self.machine, outputs),
            clock=self.clock,
            journal=self.journal,
            offset=lambda: 0,
            instance=self.greeting(**greeting).instance,
        )
        self.tasks = [
            asyncio.create_task(agent.run()),
            asyncio.create_task(self.attachment.run(vitals)),
        ]

    async def give_key(self):
        """Let the worker exchange the secret for a key, so that its next process stays connected."""
        self.begin()
        await eventually(lambda: self.secret is None)
        await self.end()

    async def end(self):
        for task in self.tasks:
            task.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await task

    async def close(self):
        await self.end()
        for link in self.links:
            await link.close()
        await self.server.stop()
        await self.logs.stop()
        await self.replica.stop()

    async def run(self, play, node=ME, job="j", **fields):
        now = self.clock.now()
        id_ = run_id(job, now, str(len(self.plays)))
        self.plays[id_] = play
        await self.propose(TriggerRun, job_id=job, run_id=id_, **fields)
        given = Assignment(run_id=id_, attempt=1, node=node, replicas=("n1",))
        await self.propose(AssignRuns, term=1, assignments=(given,))
        return id_

    def exit_script(self, id_):
        """Let a running script exit now."""
        self.machine._finish(self.machine.parts[LogKey(id_, 1)], "exited")

    async def in_state(self, id_, state):
        await eventually(lambda: self.replica.state.run(id_).state is state)
        return self.replica.state.run(id_)
