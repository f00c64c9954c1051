"""Hundreds of workers in one thread, for `discovery.py`.

Each one joins with a token and keeps a real connection with its own key. It reports every second,
and answers requests about a directory of sample crontabs. It runs no jobs.
"""

import asyncio
import secrets
import threading
from collections.abc import Coroutine, Sequence
from concurrent.futures import Executor
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Self, TypeVar

import msgspec
from harness import FleetNode
from msgspec.structs import replace

from croncord import __version__
from croncord.clock import SystemClock, to_milliseconds
from croncord.config.settings import Settings
from croncord.daemon.joining import Joiner
from croncord.domain.feature_level import LEVEL
from croncord.domain.node_model import Node
from croncord.features.discovery.host.machine import Machine
from croncord.features.discovery.host.requests import move, scan
from croncord.features.discovery.messages import Inventory, Move, Scan
from croncord.node.secret_stores.stores import ExternalStores
from croncord.node.worker.connection import Attachment
from croncord.node.worker.credentials import WorkerCredentials
from croncord.protocol.join import JoinRequest
from croncord.protocol.vitals import Vitals
from croncord.protocol.worker import Attach
from croncord.state.cluster.nodes import PutNode

T = TypeVar("T")
JOINS_AT_ONCE = 10
ENTRIES_PER_FILE = 10
COMMANDS = (
    "/usr/local/bin/backup --quiet --target s3://backups/{tag} /srv/{tag} >>/var/log/backup.log 2>&1",
    "cd /srv/{tag}/current && flock -n /run/lock/{tag} bin/rake reports:send RAILS_ENV=production",
    "find /var/tmp/{tag} -type f -mtime +14 -delete",
    "curl -fsS -m 30 -u cron:hunter22 https://app.example.com/tasks/{tag} >/dev/null",
    "pg_dump -Fc {tag} | gzip >/var/backups/{tag}-$(date +\\%F).gz",
)


class SampleHost:
    """Replies from a real scan that was made beforehand. Changes are real."""

    def __init__(self, name: str, root: Path) -> None:
        self.name, self.root = name, root
        self._machine = Machine(name, root=root, now=_middle_of_minute)
        self.inventory = Inventory()

    def write(self, count: int, application: str) -> None:
        """Write daily entries, none of which is due in the next hours."""
        hour = datetime.now(UTC).astimezone().hour
        for first in range(0, count, ENTRIES_PER_FILE):
            user = "root " if first else ""
            name = f"etc/cron.d/app-{first}" if first else "var/spool/cron/crontabs/root"
            lines = ["MAILTO=ops@example.com", "PATH=/usr/local/bin:/usr/bin:/bin"]
            for number in range(first, min(count, first + ENTRIES_PER_FILE)):
                command = COMMANDS[number % len(COMMANDS)].format(tag=f"{application}-{number}")
                lines.append(f"{number % 60} {(hour + 6 + number % 12) % 24} * * * {user}{command}")
            (self.root / name).parent.mkdir(parents=True, exist_ok=True)
            (self.root / name).write_text("\n".join(lines) + "\n")

    def scan(self) -> Inventory:
        return scan(self._machine, Scan(drafts="all"))

    def reply(self, request: Scan) -> bytes:
        wanted = request.drafts
        drafts = tuple(it for it in self.inventory.drafts if wanted == "all" or it.id in wanted)
        return msgspec.msgpack.encode(replace(self.inventory, drafts=drafts))

    def change(self, request: Move) -> tuple[bytes, Inventory]:
        return msgspec.msgpack.encode(move(self._machine, request)), self.scan()


def _middle_of_minute() -> datetime:
    """Return a time at which crontabs may change, so that no measurement includes that wait."""
    return datetime.now(UTC).replace(second=30)


class SimulatedWorkers:
    """A context manager, whose thread serves all connections. `processes` change the files."""

    def __init__(
        self, members: Sequence[FleetNode], hosts: Sequence[SampleHost], processes: Executor
    ) -> None:
        self._members, self._hosts, self._processes = members, hosts, processes
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, daemon=True)
        self._tasks: list[asyncio.Task[None]] = []

    def __enter__(self) -> Self:
        self._thread.start()
        for first in range(0, len(self._hosts), JOINS_AT_ONCE):
            wanted = {"role": "worker", "uses": JOINS_AT_ONCE}
            token = self._members[0].post("/api/v1/cluster/join-token", wanted)["token"]
            self._call(self._start_all(self._hosts[first : first + JOINS_AT_ONCE], token))
        return self

    def __exit__(self, *_error: object) -> None:
        self._call(self._stop())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

    def _call(self, work: Coroutine[Any, Any, T]) -> T:
        return asyncio.run_coroutine_threadsafe(work, self._loop).result()

    async def _stop(self) -> None:
        for task in self._tasks:
            task.cancel()
        await asyncio.wait(self._tasks)

    async def _start_all(self, hosts: Sequence[SampleHost], token: str) -> None:
        await asyncio.gather(*(self._start(it, token) for it in hosts))

    async def _start(self, host: SampleHost, token: str) -> None:
        clock, urls = SystemClock(), [it.url for it in self._members]
        request = JoinRequest(
            name=host.name, http="", raft="", role="worker", version=__version__, level=LEVEL
        )
        joined = await Joiner(urls, request, clock=clock, token=token, secret=b"").run()

        async def answer(data: bytes, _is_change: bool) -> bytes:  # noqa: FBT001 - a message field
            asked = msgspec.msgpack.decode(data, type=Scan | Move)
            if isinstance(asked, Scan):
                return host.reply(asked)
            change = self._loop.run_in_executor(self._processes, host.change, asked)
            results, host.inventory = await change
            return results

        disk = secrets.token_hex(8)
        attachment = Attachment(
            greeting=Attach(
                name=host.name,
                disk=disk,
                cluster_id=joined.cluster_id,
                instance=secrets.token_hex(8),
            ),
            credentials=WorkerCredentials(
                key=joined.worker_key,
                cluster_secret=None,
                store_key=lambda _: None,
                delete_secret=lambda: False,
            ),
            clock=clock,
            urls=urls,
            tls=lambda _: None,
            active_attempts=list,
            on_members=lambda _: None,
            on_dismissed=lambda _: None,
            stores=ExternalStores(Settings(name=host.name, data_dir=host.root)),
            ask_host=answer,
        )
        self._tasks.append(asyncio.create_task(attachment.run(lambda *_: _vitals(host.name))))
        now = to_milliseconds(clock.now())
        node = Node(
            name=host.name,
            http="",
            raft="",
            role="worker",
            disk=disk,
            version=__version__,
            level=LEVEL,
            joined_at=now,
            changed_at=now,
        )
        await attachment.propose(PutNode(at=now, by=f"node:{host.name}", node=node))


def _vitals(name: str) -> Vitals:
    return Vitals(
        name=name,
        at=datetime.now(UTC),
        cpu_percent=1,
        load_1m=0,
        memory_bytes=2**30,
        memory_total_bytes=2**33,
        disk_bytes=2**30,
        disk_total_bytes=2**36,
        running_runs=0,
        applied_index=0,
        uptime_seconds=1,
        version=__version__,
        daemon_user="root",
        is_caught_up=True,
    )
