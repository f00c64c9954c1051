"""Many workers in one process, with the code of the CronCord version on PYTHONPATH.

    python scriptless.py FLEET_DIRECTORY MEMBER_URL...

Joining, TLS, the connection, the agent and the log upload are real. A run starts no process: it prints
one line and takes 20 to 300 ms. The journals are in memory, and the host's gauges are made up.

Each input line is a JSON array with a method of `Workers` and its arguments, and gets one line in reply.
"""

import asyncio
import gc
import json
import logging
import random
import sys
import time
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from contextlib import suppress
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import Any, TypeVar, cast

import msgspec
import outage_controls
from msgspec.structs import replace
from shifted_clock import ShiftedClock

from croncord import __version__
from croncord.clock import SystemClock
from croncord.config.settings import Settings
from croncord.daemon.joining import Joiner
from croncord.domain.feature_level import LEVEL
from croncord.domain.node_model import Node
from croncord.domain.runs.record import Execution, LogInfo
from croncord.errors import CronCordError, Forbidden
from croncord.features.discovery.host.machine import Machine
from croncord.features.discovery.host.requests import scan
from croncord.features.discovery.messages import Scan
from croncord.node.agent.agent import Agent
from croncord.node.agent.journal import AgentJournal, Note
from croncord.node.autonomous.ports import LocalHost, LocalRunner
from croncord.node.host.vitals import VitalsProbe
from croncord.node.process.burst import Burst
from croncord.node.process.cgroup_root import NO_GROUPS
from croncord.node.process.job_users import JobUsers
from croncord.node.process.orphaned_attempt import plain_result
from croncord.node.process.runner import BEGINNING_SECONDS
from croncord.node.process.supervision import STORE_SECONDS, process_end
from croncord.node.secret_stores.stores import ExternalStores
from croncord.node.worker.connection import Attachment
from croncord.node.worker.credentials import WorkerCredentials
from croncord.node.worker.remote_logs import RemoteLogs
from croncord.protocol.join import JoinAnswer, JoinRequest
from croncord.protocol.log_frames import END, STDOUT, encode_frame
from croncord.protocol.ports import LaunchRequest, LogKey, OutputBehind, ProcessEnd, Runner
from croncord.protocol.vitals import Vitals
from croncord.protocol.worker import Attach
from croncord.state.cluster.nodes import PutNode
from croncord.tls import caller

CLOCK = SystemClock()
_OWN_LEVEL: dict[str, Any] = {"level": LEVEL} if "level" in Attach.__struct_fields__ else {}
"""A worker of release 0.7.0 does not state it."""
EXECUTION = Execution(user="root", directory="/root", interpreter="/bin/sh", path="/usr/bin:/bin")
CONNECTING_AT_ONCE = 12
UPTIME_SECONDS = 30 * 86400
SKIP_MS_MIN = 10_000
LAG_CHECK_SECONDS = 0.05

log = logging.getLogger(__name__)

T = TypeVar("T")


class Observed(msgspec.Struct):
    """What the workers saw themselves. Times are in seconds since 1970."""

    starts: list[tuple[str, str, float, float]] = []
    """Run ID, job name, scheduled time and start time."""
    results: dict[str, float] = {}
    """When the cluster had confirmed each run's result."""
    reconnections: int = 0
    lag_seconds: float = 0.0
    """The longest delay of the workers' event loop."""


class MemoryJournal(dict[LogKey, Note]):
    is_whole = True

    def note(self, key: LogKey) -> Note | None:
        return self.get(key)

    def is_of_this_boot(self, _key: LogKey) -> bool:
        return True

    async def write(self, note: Note, keys: Iterable[LogKey]) -> None:
        self.update(dict.fromkeys(keys, note))

    async def forget(self, keys: Iterable[LogKey]) -> None:
        for key in list(keys):
            self.pop(key, None)


class NoStore:
    """A simulated worker never restarts during a measurement."""

    def load(self) -> dict[str, bytes]:
        return {}

    async def write(self, changes: Mapping[str, bytes | None]) -> None:
        pass


class Script:
    """One attempt. It makes the same calls to the log store as `Supervision`."""

    def __init__(self, key: LogKey, logs: RemoteLogs, burst: Burst) -> None:
        self._burst = burst
        self._key, self._logs, self._started_at = key, logs, CLOCK.now()
        started_ms, duration_ms = time.time_ns() // 10**6, random.randint(20, 300)
        self.began = time.monotonic()
        self._ends = self.began + duration_ms / 1000
        self._result = plain_result("exited", "", started_ms + duration_ms) | {
            "started_ms": started_ms,
            "exit_code": 0,
            "cpu_seconds": random.randint(2000, 9000) / 1e6,
            "max_rss_bytes": 4096 * random.randint(400, 900),
        }
        self._line = f"done {key.run_id}"
        self._output = encode_frame(STDOUT, f"{self._line}\n".encode(), 1)
        self._whole = self._output + encode_frame(
            END, json.dumps(self._result).encode(), duration_ms
        )

    @property
    def is_alive(self) -> bool:
        return time.monotonic() < self._ends

    async def supervise(self) -> ProcessEnd:
        await asyncio.sleep(BEGINNING_SECONDS)
        await self._burst.all_started()
        stored = None
        try:
            while stored is None:
                with suppress(OutputBehind):
                    stored = await self._store_log()
        except CronCordError:
            log.exception("could not store the logs of run %s", self._key.run_id)
        end = process_end(self._key, self._result)
        return replace(end, log=stored or LogInfo(), excerpt=self._line, execution=EXECUTION)

    async def _store_log(self) -> LogInfo:
        key, logs = self._key, self._logs
        at = await self._with_retries(partial(logs.open, key, started_at=self._started_at))
        while at < len(self._whole):
            if frames := (self._output if self.is_alive else self._whole)[at:]:
                at = await self._with_retries(partial(logs.append, key, at, frames))
            else:
                await asyncio.sleep(self._ends - time.monotonic())
        return await self._with_retries(partial(logs.close, key))

    async def _with_retries(self, call: Callable[[], Awaitable[T]]) -> T:
        give_up_at = None
        while True:
            try:
                return await call()
            except CronCordError as error:
                give_up_at = give_up_at or time.monotonic() + STORE_SECONDS
                is_final = isinstance(error, Forbidden) or time.monotonic() >= give_up_at
                if is_final and not self.is_alive:
                    raise
                log.warning("cannot write the logs of run %s: %s", self._key.run_id, error)
                await asyncio.sleep(1)


class SharedClockAttachment(Attachment):
    def ahead_of_leader_ms(self) -> int:
        """Ignore a measurement during which the fleet's clock skipped."""
        offset_ms = super().ahead_of_leader_ms()
        return offset_ms if abs(offset_ms) < SKIP_MS_MIN else 0


class Worker:
    """A worker, which is also its agent's runner."""

    def __init__(
        self,
        name: str,
        joined: JoinAnswer,
        group: "Workers",
        ask_host: Callable[[bytes, bool], Awaitable[bytes]] | None,
    ) -> None:
        self._name, self._group = name, group
        self._scripts: dict[LogKey, Script] = {}
        self._ends: dict[LogKey, asyncio.Task[ProcessEnd]] = {}
        self._local: dict[LogKey, str] = {}
        """The job IDs of the attempts of autonomous jobs."""
        self._burst = Burst(0.0)
        self._last_link: object = None
        self._disk = random.Random(name).randbytes(8).hex()
        self.attachment = SharedClockAttachment(
            greeting=Attach(
                name=name,
                disk=self._disk,
                cluster_id=joined.cluster_id,
                instance=self._disk,
                **_OWN_LEVEL,
            ),
            credentials=WorkerCredentials(
                key=joined.worker_key,
                cluster_secret=None,
                store_key=lambda _: None,
                delete_secret=lambda: False,
            ),
            clock=CLOCK,
            urls=group.urls,
            tls=lambda _: group.tls,
            active_attempts=self._ends.keys,
            on_members=lambda _: None,
            on_dismissed=lambda _: None,
            stores=group.stores,
            ask_host=ask_host,
        )
        self._logs = RemoteLogs(self.attachment)
        local = LocalHost(
            NoStore(),
            cast("LocalRunner", self),
            instance_seconds=lambda: UPTIME_SECONDS,
            off_periods=lambda: group.vitals.off_periods,
        )
        agent = Agent(
            name=name,
            replica=self.attachment,
            runner=cast("Runner", self),
            clock=CLOCK,
            journal=cast("AgentJournal", MemoryJournal()),
            offset=self.attachment.ahead_of_leader_ms,
            instance=self._disk,
            local=local,
        )
        group.tasks += map(asyncio.create_task, (self.attachment.run(self._measure), agent.run()))

    async def register(self) -> None:
        while True:
            try:
                await self.attachment.barrier()
                known = self.attachment.state.nodes.get(self._name)
                if known is not None and known.boot:
                    return
                now = CLOCK.now()
                node = Node(
                    name=self._name,
                    http="",
                    raft="",
                    role="worker",
                    disk=self._disk,
                    boot=self._disk,
                    version=__version__,
                    level=LEVEL,
                    joined_at=now,
                    changed_at=now,
                )
                await self.attachment.propose(PutNode(at=now, by=f"node:{self._name}", node=node))
            except CronCordError as error:
                log.warning("%s is not registered yet: %s", self._name, error)
                await asyncio.sleep(1)

    def _measure(self, running_runs: int, _applied_index: int) -> Vitals:
        self._group.observed.reconnections += self._last_link not in (None, self.attachment.link)
        self._last_link, now = self.attachment.link, time.monotonic()
        return replace(
            self._group.vitals,
            name=self._name,
            at=CLOCK.now(),
            cpu_percent=random.randrange(200) / 10,
            load_1m=random.random(),
            memory_bytes=2**30 + random.randrange(2**24),
            disk_bytes=2**30 + random.randrange(2**20),
            running_runs=running_runs,
            uptime_seconds=now,
            clock_offset_ms=self.attachment.ahead_of_leader_ms(),
            script_seconds={
                key.run_id: now - it.began for key, it in self._scripts.items() if it.is_alive
            },
        )

    async def launch(self, request: LaunchRequest) -> None:
        key = request.key
        due = datetime.fromisoformat(request.environment["CRONCORD_NOMINAL_TIME"]).timestamp()
        burst = self._burst = self._burst.joined_by(request.not_before)
        await asyncio.sleep(request.not_before - time.monotonic())
        job = request.environment["CRONCORD_JOB"]
        self._group.observed.starts.append((key.run_id, job, due, time.time()))
        burst.note_start()
        self._scripts[key] = Script(key, self._logs, burst)

    async def launch_local(self, request: LaunchRequest) -> None:
        self._local[request.key] = request.job_id
        await self.launch(request)

    def local_attempts(self) -> Collection[LogKey]:
        return self._local.keys()

    def local_scripts(self) -> list[LogKey]:
        return [it for it in self._local if it not in self._scripts or self.is_alive(it)]

    def scripts_of(self, job_id: str) -> list[LogKey]:
        return [it for it in self.local_scripts() if self._local[it] == job_id]

    async def wait(self, key: LogKey) -> ProcessEnd:
        if key not in self._ends:
            self._ends[key] = asyncio.create_task(self._scripts[key].supervise())
        return await asyncio.shield(self._ends[key])

    def is_alive(self, key: LogKey) -> bool:
        return key in self._scripts and self._scripts[key].is_alive

    async def forget(self, *keys: LogKey) -> None:
        for key in self._scripts.keys() & keys:
            del self._scripts[key]
            self._ends.pop(key, None)
            self._local.pop(key, None)
            self._group.observed.results[key.run_id] = time.time()

    async def start(self) -> list[LogKey]:
        return []

    async def kill(self, key: LogKey, *, grace_seconds: int) -> None:
        """Do nothing, because every script ends within its grace period."""

    async def stop(self) -> None:
        await self._logs.stop()


class Workers:
    """The workers of one event loop. They use TLS if the directory has `tls/ca.pem`."""

    def __init__(self, directory: Path, urls: list[str]) -> None:
        self._directory, self.urls = directory, urls
        self._workers: list[Worker] = []
        self._connecting = asyncio.Semaphore(CONNECTING_AT_ONCE)
        self.observed = Observed()
        self.tasks = [asyncio.create_task(self._watch_lag())]
        self.stores = ExternalStores(Settings(name="worker", data_dir=directory))
        authority = directory / "tls" / "ca.pem"
        self.tls = caller.verifying_context(authority) if authority.exists() else None
        probe = VitalsProbe(
            users=JobUsers(),
            name="",
            version=__version__,
            directory=directory,
            clock=CLOCK,
            groups=NO_GROUPS,
        )
        self.vitals = replace(
            probe.measure(0, 0),
            pressure="",
            holds_cpu=True,
            groups_lack="",
            has_cluster_secret=False,
            expiries=caller.ca_expiries(self.tls) if self.tls else (),
            off_periods=((0, int(time.time()) - UPTIME_SECONDS),),
        )

    async def add(
        self,
        name: str,
        token: str,
        ask_host: Callable[[bytes, bool], Awaitable[bytes]] | None = None,
    ) -> None:
        """Start a worker. It joins with the token, unless it has joined before."""
        stored = self._directory / "joined" / name
        async with self._connecting:
            if not stored.exists():
                request = JoinRequest(
                    name=name, http="", raft="", role="worker", version=__version__, level=LEVEL
                )
                joined = await Joiner(
                    self.urls, request, clock=CLOCK, token=token, secret=b""
                ).run()
                stored.parent.mkdir(exist_ok=True)
                stored.write_bytes(msgspec.json.encode(joined))
            worker = Worker(
                name, msgspec.json.decode(stored.read_bytes(), type=JoinAnswer), self, ask_host
            )
            self._workers.append(worker)
            await worker.register()

    async def connect(self, names: list[str], token: str) -> None:
        await asyncio.gather(*(self.add(name, token) for name in names))
        gc.freeze()  # a real worker does not pause to scan the objects of a thousand others

    async def adopted(self, host: str, crontab: str) -> list[Any]:
        """Return the jobs that this version makes of a host's crontab."""
        root = self._directory / "host"
        path = root / "var/spool/cron/crontabs/root"
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(crontab)
        return [it.spec for it in scan(Machine(host, root=root), Scan(drafts="all")).drafts]

    async def counts(self) -> dict[str, int]:
        for task in self.tasks:
            if task.done():
                task.result()  # raises, because these tasks end only on failure
        return {
            "connected": sum(it.attachment.link is not None for it in self._workers),
            "started": len(self.observed.starts),
            "finished": len(self.observed.results),
        }

    async def take_observed(self) -> Observed:
        observed, self.observed = self.observed, Observed()
        return observed

    async def _watch_lag(self) -> None:
        while True:
            due = time.monotonic() + LAG_CHECK_SECONDS
            await asyncio.sleep(LAG_CHECK_SECONDS)
            self.observed.lag_seconds = max(self.observed.lag_seconds, time.monotonic() - due)


async def _serve(directory: Path, urls: list[str]) -> None:
    workers = Workers(directory, urls)
    while line := await asyncio.to_thread(sys.stdin.readline):
        method, *arguments = json.loads(line)
        print(msgspec.json.encode(await getattr(workers, method)(*arguments)).decode(), flush=True)


if __name__ == "__main__":
    ShiftedClock(Path(sys.argv[1], "clock")).install()
    outage_controls.install(Path(sys.argv[1]))
    logging.basicConfig(format="%(asctime)s %(levelname)s %(message)s")
    gc.set_threshold(100_000)
    asyncio.run(_serve(Path(sys.argv[1]), sys.argv[2:]))
