"""A simulated cluster whose nodes also check the conditions of waiting runs."""

import asyncio
import random
from collections.abc import Iterator
from dataclasses import dataclass, field
from fnmatch import fnmatchcase

from croncord.features.waiting.history import ResultSearch
from croncord.node.files.watcher import FileWatcher
from croncord.protocol.file_checks import FileInfo, FileQuery, JobWatch, Listing
from croncord.protocol.ports import LaunchRequest
from croncord.scheduler.file_watches import WatchFeed
from tests.simulation.batch.history import SAMPLE_SECONDS, BatchHistory, File
from tests.simulation.cluster.descriptions import seconds
from tests.simulation.workflow.cluster import ServiceNode, ServiceWorld

_RECOVERY_SECONDS = 6.0
_NOTICE_SECONDS = 8.0
"""The leader takes a node for down after five seconds without a report."""


class BatchScript:
    """A script whose text lists its possible exit codes."""

    term_seconds = 0.2

    def __init__(self, request: LaunchRequest) -> None:
        rng = random.Random(str(request.key))
        self.seconds = rng.choice([0.3, 1.0, 2.0, 4.0]) * int(request.environment["SLOWNESS"])
        self.exit_code = int(rng.choice(request.script.split()))
        most_items = int(request.environment["MOST_ITEMS"])
        self.items = tuple(rng.sample("uvwxyz", rng.randint(0, most_items)))
        self.outputs = {"run": request.key.run_id}


class BatchNode(ServiceNode):
    async def _serve(self, *parts) -> None:
        self.world.snapshot_restarts += bool(self.disk.base)
        await super()._serve(*parts)

    async def _introduce(self) -> None:
        await super()._introduce()
        files = FileWatcher(
            name=self.name,
            replica=self.member,
            clock=self.clock.machine,
            offset=self.clock_watch.ahead_of_leader_ms,
            check=self._check,
        )
        self._spawn(self.life, "files", files.run())
        watches = WatchFeed(self.member, self.clock).follow(self.name, files.receive)
        self._spawn(self.life, "watches", watches)
        self._spawn(
            self.life, "results", ResultSearch(self.member, self.clock, self.run_history).run()
        )

    async def _check(self, watch: JobWatch) -> list[Listing]:
        await asyncio.sleep(0.01)
        found = (self._files(watch, query) for run in watch.runs for query in run.queries)
        return [Listing(tuple(sorted(files, key=lambda it: it.ctime_ns))) for files in found]

    def _files(self, watch: JobWatch, query: FileQuery) -> Iterator[FileInfo]:
        now = self.world.time
        for file in self.world.files:
            if (
                file.node == self.name
                and file.created <= now < file.removed
                and fnmatchcase(file.path, query.path)
            ):
                size = int(min(now, file.complete) - file.grows) + 1 if now >= file.grows else 0
                changed_ns = int((file.grows + size - 1 if size else file.created) * 1e9)
                is_used = query.is_new and (changed_ns, file.path) in watch.used
                if size >= query.min_bytes and not is_used:
                    yield FileInfo(changed_ns, file.path, size, changed_ns)


@dataclass
class BatchWorld(ServiceWorld):
    files: list[File] = field(default_factory=list)
    snapshot_restarts: int = 0

    def add_node(self, name: str) -> BatchNode:
        node = self.nodes[name] = BatchNode(self, name, {}, self.max_runs)
        node.machine.script_type = BatchScript
        return node

    def send_again(self, node: str, path: str, delay: float) -> None:
        """Remove a file, and upload it again after a delay."""
        for file in list(self.files):
            if (file.node, file.path) == (node, path) and file.complete <= self.time < file.removed:
                file.removed, created = self.time, self.time + delay
                self.files.append(File(node, path, created, created, created + 6))

    async def sample(self, history: BatchHistory) -> None:
        """Record the waiting runs, and when the cluster has no excuse for a delay."""
        known, since = None, self.time
        while True:
            nodes = self.nodes.values()
            current = [(node.life, node.is_up, node.disk.term) for node in nodes]
            down = [node.name for node in nodes if not node.is_up]
            if current != known or not self.leader() or self.network.cuts:
                known, since = current, self.time
            elif not down and self.time >= since + _RECOVERY_SECONDS:
                history.healthy.append(self.time)
            elif len(down) == 1 and self.time >= since + _NOTICE_SECONDS:
                history.outages.append((self.time, *down))
            for run in self.account.state.open_runs.values():
                if run.is_waiting and run.wait.since:
                    history.waits.setdefault(run.id, {})[seconds(run.wait.since)] = self.time
            await asyncio.sleep(SAMPLE_SECONDS)
