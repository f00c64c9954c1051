"""Members, workers, receivers and the calendar, with the commands that an admin runs on hosts."""

import asyncio
import json
import math
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace

from msgspec.structs import replace

from croncord import __version__
from croncord.domain.feature_level import LEVEL
from croncord.domain.runs.record import milliseconds
from croncord.protocol.join import JoinRequest
from croncord.raft.applier import Applier
from croncord.raft.invitation import JoinCall
from croncord.scheduler.dispatcher import Dispatcher
from croncord.state.apply import apply
from croncord.state.cluster.feature_level import hold_level
from croncord.state.cluster.nodes import PutNode
from croncord.state.cluster.settings import InitCluster
from croncord.state.image import decode_image, encode_image
from croncord.state.restoring import RestoreParameters, Restoring
from croncord.state.state import ClusterState
from croncord.web import peer_routes
from tests.simulation.cluster.disk import Disk
from tests.simulation.cluster.machine import later_than
from tests.simulation.cluster.tcp import Tcp
from tests.simulation.cluster.world import World
from tests.simulation.promises.clocks import Calendar
from tests.simulation.promises.facts import RESPONSE_SECONDS, when
from tests.simulation.promises.hosts import ADMIN_TOKEN, MemberHost, WorkerHost
from tests.simulation.promises.receivers import Internet

MONDAY = datetime(2026, 11, 2, tzinfo=UTC)
NO_RESPONSE = 0


class Account:
    """Applies each entry as soon as any member knows that it is agreed."""

    def __init__(self, listeners, index, image):
        self._applier, self._listeners = Applier(), listeners
        self._applier.restore(index, decode_image(image))
        self._applier.subscribe(self._on_applied)

    def _on_applied(self, _index, command, outcome):
        for listener in self._listeners:
            listener(command, outcome)

    @property
    def state(self):
        return self._applier.state

    @property
    def index(self):
        return self._applier.applied_index

    def agreed(self, index, entry):
        if index <= self.index:
            return
        if entry.kind == "command":
            self._applier.apply(index, entry.data)
        else:
            self._applier.advance(index)

    def compare(self, name, index, state):
        is_comparable = index == self.index and index % 16 == 0
        assert not is_comparable or state.digest() == self.state.digest(), f"{name} has diverged"


@dataclass
class MixedWorld(World):
    directory: Path = None
    epoch: datetime = MONDAY
    dispatcher_type: type = Dispatcher

    def __post_init__(self):
        self.calendar = Calendar()
        self.hosts = {}
        """Members and workers; `nodes` has only the members."""
        super().__post_init__()
        self.hosts |= {name: WorkerHost(self, name) for name in ("w1", "w2")}
        self.tcp, self.internet = Tcp(self.network), Internet(self)
        self.exit_codes = {}
        """Of the broken scripts, by job and then by the value or node, or empty for all."""
        self.script_seconds = {}
        self.job_ids = {}
        """By name, that of the newest such job."""
        self.listeners = []
        """Each is called with every committed command and its outcome."""
        self.trace = []

    @property
    def time(self):
        return self.calendar.time()

    def log(self, text):
        self.trace.append(f"{when(self.time)}  {text}")

    def add_node(self, name):
        self.nodes[name] = self.hosts[name] = MemberHost(self, name)

    def clock_of(self, name):
        node = self.hosts.get(name)
        return later_than(self.epoch, self.time + (node.offset_ms if node else 0) / 1000)

    def seconds(self, instant):
        return math.inf if instant is None else (instant - self.epoch).total_seconds()

    def has_quorum(self):
        leader = self.leader()
        return leader is not None and 2 * len(leader.member.answering()) > len(self.nodes)

    def began(self, witness):
        self.witnesses.append(witness)

    def script_of(self, request):
        environment = request.environment
        job = environment["CRONCORD_JOB"]
        codes = self.exit_codes.get(job, {})
        cases = ("", environment.get("SCOPE"), environment["CRONCORD_NODE"])
        return SimpleNamespace(
            exit_code=next((codes[it] for it in cases if it in codes), 0),
            seconds=self.script_seconds.get(job, 0.2),
            term_seconds=0.1,
            outputs={},
            items=(),
        )

    async def http(self, method, path, body=b"", *, token=ADMIN_TOKEN, member=None):
        """Return the status and the body of a response from the leader, or else any member."""
        name = member or (self.leader() or self.nodes["n1"]).name
        data = body if isinstance(body, bytes) else json.dumps(body).encode()
        headers = {"Host": name, "Connection": "close", "Content-Length": len(data)}
        headers |= {} if isinstance(body, bytes) else {"Content-Type": "application/json"}
        headers |= {"Authorization": f"Bearer {token}"} if token else {}
        lines = [f"{method} {path} HTTP/1.0", *(f"{key}: {it}" for key, it in headers.items())]
        response = b""
        with suppress(OSError):
            reader, writer = await asyncio.open_connection(name, 80)
            try:
                writer.write("\r\n".join([*lines, "", ""]).encode() + data)
                async with asyncio.timeout(RESPONSE_SECONDS):
                    response = await reader.read()
            finally:
                writer.close()
        head, _, content = response.partition(b"\r\n\r\n")
        return (int(head.split()[1]), content) if head else (NO_RESPONSE, b"")

    async def get(self, path):
        """Return what an admin reads; None without a current answer."""
        status, content = await self.http("GET", f"/api/v1{path}")
        assert status != 500, (path, content)
        return json.loads(content) if status == 200 else None

    # Commands on the hosts

    def create(self, level):
        """Start the members. A feature level below the newest is held."""
        state, at = ClusterState(level=level), self.instant()
        commands = [InitCluster(at=at, cluster_id="first", session_key=b"k" * 32)]
        commands += [PutNode(at=at, node=it.node()) for it in self.nodes.values()]
        if level < LEVEL:
            commands.append(hold_level(at, "user:ada"))
        for command in commands:
            assert apply(state, command).refusal is None, command
        self._start_members(state, index=1, rows={})

    async def join(self, name, only_for):
        """Run `cluster join-token` and `join --replace-data`. Return whether it was admitted."""
        terms = {"role": "worker", "name": name, "only_for": only_for}
        status, content = await self.http("POST", "/api/v1/cluster/join-token", terms)
        if status != 201:
            return False
        request = JoinRequest(
            name=name, http="", raft="", role="worker", version=__version__, level=LEVEL
        )
        now_ms = milliseconds(self.instant())
        call = JoinCall(request, now_ms=now_ms, token=json.loads(content)["token"])
        status, content = await self.http("POST", peer_routes.PATH, call.body, token="")
        if status != 200:
            self.log(f"{name} cannot join: {status}")
            return False
        worker = self.hosts[name]
        worker.store_admission(call.read(content))
        worker.reconnect()
        worker.boot()
        return True

    def backup(self):
        member = self.leader()
        image = tuple(encode_image(member.member.state, []))
        return self.instant(), image, member.records()

    def restore(self, backup, *, on_same_hosts, catch_up):
        """Replace all members. On the same hosts, n1 keeps its run history. Return the records."""
        backup_at, image, rows = backup
        state = decode_image(image)[0]
        rows = rows | (self.nodes["n1"].records() if on_same_hosts else {})
        term = max(it.disk.term for it in self.nodes.values())
        for node in self.nodes.values():
            node.kill()
            if not on_same_hosts:
                node.wipe()
            node.replace_data()
            node.reconnect()
            node.disk = Disk(id=f"{node.disk.id}'", term=term, base_term=term)
        members = (it.node() for it in self.nodes.values())
        parameters = RestoreParameters(
            at=self.instant(),
            backup_at=backup_at,
            cluster_id=f"restored-{self.time:.0f}",
            session_key=b"r" * 32,
            nodes=tuple(replace(it, disk="", boot="", up=False, joining=True) for it in members),
            rows_per_job=1000,
            catch_up=catch_up,
        )
        for step in Restoring(state, parameters, _History(rows)).steps():
            rows |= {it.id: it for it in step}
        self._start_members(state, index=self.account.index + 1, rows=rows)
        return rows.values()

    def _start_members(self, state, *, index, rows):
        image = tuple(encode_image(state, []))
        self.account = Account(self.listeners, index, image)
        for node in self.nodes.values():
            node.rows = dict(rows)
            node.disk.base = node.disk.synced = index
            node.disk.base_members, node.disk.image = self.node_names, image
            node.boot()


class _History:
    """The port `History` of a restore."""

    def __init__(self, rows):
        self._rows = rows
        self.row = rows.get

    def newest(self, job_id, since, _limit):
        rows = (it for it in self._rows.values() if it.job_id == job_id)
        return [it for it in rows if since is None or it.nominal_time >= since]

    def holds(self, _run_id, _attempt):
        return False
