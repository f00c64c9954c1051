"""Hosts with sample crontabs, and workers in one thread that answer requests about them."""

import asyncio
import threading
from collections.abc import Coroutine, Sequence
from concurrent.futures import Executor
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any, Self, TypeVar

import msgspec
from harness import Fleet
from msgspec.structs import replace
from scriptless import Workers

from croncord.features.discovery.host.machine import Machine
from croncord.features.discovery.host.requests import move, scan
from croncord.features.discovery.messages import Inventory, Move, Scan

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

    def __init__(self, fleet: Fleet, hosts: Sequence[SampleHost], processes: Executor) -> None:
        self._fleet, self._hosts, self._processes = fleet, hosts, processes
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, daemon=True)

    def __enter__(self) -> Self:
        self._thread.start()
        self._call(self._start())
        return self

    def __exit__(self, *_error: object) -> None:
        self._call(self._stop())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

    def _call(self, work: Coroutine[Any, Any, T]) -> T:
        return asyncio.run_coroutine_threadsafe(work, self._loop).result()

    async def _stop(self) -> None:
        for task in self._workers.tasks:
            task.cancel()
        await asyncio.wait(self._workers.tasks)

    async def _start(self) -> None:
        members = self._fleet.nodes
        self._workers = Workers(self._fleet.directory, [it.url for it in members])
        for first in range(0, len(self._hosts), JOINS_AT_ONCE):
            wanted = {"role": "worker", "uses": JOINS_AT_ONCE}
            made = await asyncio.to_thread(members[0].post, "/api/v1/cluster/join-token", wanted)
            hosts = self._hosts[first : first + JOINS_AT_ONCE]
            await asyncio.gather(
                *(
                    self._workers.add(it.name, made["token"], partial(self._answer, it))
                    for it in hosts
                )
            )

    async def _answer(self, host: SampleHost, data: bytes, _is_change: bool) -> bytes:  # noqa: FBT001
        asked = msgspec.msgpack.decode(data, type=Scan | Move)
        if isinstance(asked, Scan):
            return host.reply(asked)
        change = self._loop.run_in_executor(self._processes, host.change, asked)
        results, host.inventory = await change
        return results
