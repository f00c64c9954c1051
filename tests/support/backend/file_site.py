"""The planner backend with real files, watchers and launch checks. Scripts are functions."""

import asyncio
import json
from contextlib import asynccontextmanager
from pathlib import Path
from typing import NamedTuple

import msgspec

from croncord.domain.runs.lifecycle import RunState
from croncord.node.agent.inputs import Inputs, attempt_environment
from croncord.node.files import scan
from croncord.node.files.launch_check import LaunchCheck
from croncord.node.files.watcher import FileWatcher
from croncord.protocol.file_checks import Listing
from croncord.protocol.ports import LogKey
from croncord.scheduler.file_watches import watches_of
from croncord.state.runs.claims import Claim, ClaimRuns
from tests.support.backend.planner import planner_backend


class Start(NamedTuple):
    """What a script got. `text` is None if its file did not exist."""

    text: str | None
    item: str
    node: str
    date: str


class FileSite:
    """The nodes share the directory `/in`, unless a test gives one its own disk."""

    def __init__(self, backend, root):
        self.backend, self._root = backend, root
        self.disks = dict.fromkeys(backend.state.nodes, "shared")
        self.hanging, self.starts, self.tasks = set(), [], []
        self.script = lambda _run, _path: "succeeded"
        """Returns the state of an attempt of the job `load`, or None to leave it running."""
        self._newest_ctime = 0
        self._nodes = {name: self._boot(name) for name in self.disks}

    def _boot(self, name):
        async def check(watch):
            if name in self.hanging:
                await asyncio.Event().wait()
            own = f'"{self._root}/{self.disks[name]}/in/'
            request = json.loads(msgspec.json.encode(watch).decode().replace('"/in/', own))
            answer = json.dumps(scan.listings(request, scan.Directories())).replace(own, '"/in/')
            return msgspec.json.decode(answer, type=list[Listing])

        clock = self.backend.clock
        shared = {"name": name, "replica": self.backend.replica, "clock": clock, "check": check}
        watcher = FileWatcher(offset=int, **shared)
        self._spawn(watcher.run())
        return watcher, LaunchCheck(
            leader_now=clock.now, spawn=self._spawn, on_checked=int, **shared
        )

    def _spawn(self, work):
        self.tasks.append(asyncio.create_task(work))

    def path(self, name, disk="shared"):
        return Path(self._root, disk, "in", name)

    def send(self, name, text, disk="shared"):
        """Write a file, with a later ctime than all before it."""
        path = self.path(name, disk)
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        while path.stat().st_ctime_ns <= self._newest_ctime:
            path.touch()
        self._newest_ctime = path.stat().st_ctime_ns

    @property
    def texts(self):
        return [it.text for it in self.starts]

    def statuses(self, node):
        found = self._nodes[node][0].statuses()
        return {found.usual, *found.exceptions.values()}

    async def pass_time(self, seconds):
        for _ in range(seconds):
            await self.backend.clock.advance(1)
            await self.backend.decide()
            for name, (watcher, launch_check) in self._nodes.items():
                if name in self.backend.down:
                    watcher.update([])
                    continue
                watcher.update(tuple(watches_of(self.backend.state, name)))
                launch_check.passed(self._due(name))
                for _ in range(20):
                    await asyncio.sleep(0)
                for run in launch_check.passed(self._due(name)):
                    await self._start(run)
        self.backend.state.check()

    def _due(self, name):
        runs, now = self.backend.state.runs_of_node(name), self.backend.clock.now()
        return [it for it in runs if it.state is RunState.PENDING and it.due_at <= now]

    async def _start(self, run):
        backend, claims = self.backend, (Claim(run_id=run.id, attempt=run.attempt),)
        await backend.do(ClaimRuns(at=backend.clock.now(), node=run.node, claims=claims))
        await backend.logs.open(LogKey(run.id, run.attempt), started_at=backend.clock.now())
        if run.job != "load":
            return
        variables = attempt_environment(run, backend.state.jobs[run.job_id], run.node, Inputs())
        name = variables.get("CRONCORD_FILE", "none").removeprefix("/in/")
        path = self.path(name, self.disks[run.node])
        text = path.read_text() if path.exists() else None
        self.starts.append(Start(text, run.item, run.node, variables["CRONCORD_BUSINESS_DATE"]))
        if state := self.script(run, path):
            await self.finish(run, state)

    async def finish(self, run, state="succeeded"):
        await self.backend.finish(run.id, state, attempt=run.attempt, node=run.node)

    async def end(self, job):
        for run in self.backend.running(job):
            await self.finish(run)


@asynccontextmanager
async def file_site(root):
    async with planner_backend() as backend:
        site = FileSite(backend, root)
        try:
            yield site
        finally:
            for task in site.tasks:
                task.cancel()
            await asyncio.wait(site.tasks)
