"""A real and a simulated host, each with a runner, an agent journal and an autonomous store.

A power cut keeps what the daemon has synced, and what was there at the last `flush`.
"""

import asyncio
import itertools
import os
import random
import shutil
import signal
import stat
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path

from croncord.config.data_files import AUTONOMOUS_STORE
from croncord.daemon.data_dir import DataDir
from croncord.errors import NodeRemoved
from croncord.node.agent.journal import FileJournal
from croncord.node.autonomous.store import FileStore
from croncord.node.host.instance import DuplicateMark
from croncord.node.process import artifacts, orphaned_attempt, supervision
from croncord.node.shim.kill import boot_id
from croncord.protocol.join import OwnKey
from croncord.protocol.ports import LaunchRequest, LogKey
from tests.simulation.autonomous.host import Host, LocalRunner
from tests.simulation.cluster.machine import UNFLUSHED_SECONDS, SimulatedJournal
from tests.simulation.cluster.world import World
from tests.simulation.contracts.contract import Rig
from tests.support.waiting import eventually
from tests.unit.node.conftest import Bench

KEY = OwnKey(id="key", key=b"k" * 32)
_GATE_SECONDS = 1000


class HostRig(Rig):
    """Has a `runner`, a `journal` and a `store`. `adopted` and `stored` are from their last start."""

    async def launch(self, *, is_local=False, early_seconds=0, timeout_seconds=None, **script):
        """Launch a script that exits on `let_end`, and wait for its start unless it is early."""
        key = LogKey(f"run{os.getpid()}x{next(self._numbers)}", 1)
        variables = ("JOB_ID", "NOMINAL_TIME", "TRIGGER", "FENCE", "SHARD_INDEX", "SHARD_COUNT")
        request = LaunchRequest(
            key=key,
            job_id="job",
            script=self._script(key, **script).encode(),
            environment={f"CRONCORD_{it}": "1" for it in (*variables, "NODE")},
            working_directory="/",
            user="",
            timeout_seconds=timeout_seconds,
            kill_grace_seconds=0,
            log_bytes=10**6,
            not_before=asyncio.get_running_loop().time() + early_seconds,
        )
        self.requests[key] = request
        launch = self.runner.launch_local if is_local else self.runner.launch
        self._launches.append(asyncio.create_task(launch(request)))
        if early_seconds:
            await eventually(lambda: self._is_waiting(key), "the shim")
        else:
            await self._launches[-1]
            await eventually(lambda: timeout_seconds or self.start_count(key), "the script")
        return key

    async def open(self):
        self._numbers, self._launches, self.requests = itertools.count(), [], {}
        await self.start()

    async def stop(self):
        for task in self._launches:
            task.cancel()
        await self.runner.stop()

    async def restart(self):
        await self.stop()
        await self.start()

    async def reboot(self):
        await self.stop()
        await self.power_cut()
        await self.start()


class RealHost(HostRig):
    async def open(self):
        self._data = self.directory / "data"
        self._bench, self._node_dir = Bench(self._data), DataDir(self._data)
        self._boot, self._synced, self._flushed = boot_id(), [], self.directory / "flushed"
        self._flushed.mkdir()
        fsync = os.fsync

        def note_fsync(file):
            descriptor = file if isinstance(file, int) else file.fileno()
            if stat.S_ISREG(os.fstat(descriptor).st_mode):
                self._synced.append(os.dup(descriptor))  # so that its inode is not reused
            fsync(file)

        self.monkeypatch.setattr(os, "fsync", note_fsync)
        await super().open()

    async def close(self):
        await self.stop()
        await self._kill_all()
        for descriptor in self._synced:
            os.close(descriptor)

    async def start(self):
        self.runner = self._bench.fresh_runner()
        self.adopted = await self.runner.start()
        self.journal = FileJournal(self._data / "agent.journal", boot=self._boot)
        self.journal.open()
        self.store = FileStore(self._data / AUTONOMOUS_STORE)
        self.stored = self.store.load()

    async def stop(self):
        await super().stop()
        self.journal.close()
        self.store.close()

    def now(self):
        now = datetime.now(UTC)
        return now.replace(microsecond=now.microsecond // 1000 * 1000)

    def _script(self, key, *, exit_code=0, ignores_term=False):
        mark, trap = self.directory / key.run_id, "trap '' TERM" if ignores_term else ""
        wait = f"until [ -e '{mark}.end' ]; do sleep 0.01; done"
        return f"{trap}\necho >> '{mark}'\n{wait}\necho ::output n=1\nexit {exit_code}"

    def _is_waiting(self, key):
        return any(self._bench.runs.glob(f"{key.run_id}.*/control"))

    def start_count(self, key):
        mark = self.directory / key.run_id
        return len(mark.read_text()) if mark.exists() else 0

    def is_running(self, key):
        return bool(self._bench.processes_of(key))

    async def let_end(self, key):
        (self.directory / f"{key.run_id}.end").touch()
        await eventually(lambda: not self._has_shim(key) and not self.is_running(key), "the end")

    def _has_shim(self, key):
        return any(it.name.startswith(f"{key.run_id}.") for it in self._shims().values())

    def _shims(self):
        """Return their run directories by PID."""
        found = {}
        for process in Path("/proc").glob("[0-9]*"):
            try:
                directory = (process / "cwd").readlink()
            except OSError:  # it has ended, or is another user's
                continue
            if directory.is_relative_to(self._data) and directory != self._bench.runs:
                found[int(process.name)] = directory
        return found

    async def flush(self):
        shutil.rmtree(self._flushed)
        shutil.copytree(self._bench.runs, self._flushed, ignore=shutil.ignore_patterns("control"))

    async def _kill_all(self):
        for pid in self._shims():  # first, or they would write results
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        await eventually(lambda: not self._shims(), "the shims to die")

        def are_dead():
            self._bench.end_everything()
            return not any(map(self.is_running, self.requests))

        await eventually(are_dead, "the scripts to die")

    async def power_cut(self):
        await self._kill_all()
        runs, synced = self._bench.runs, {os.fstat(it).st_ino for it in self._synced}
        for path in runs.rglob("*"):
            if path.is_file() and path.stat().st_ino in synced:
                copy = self._flushed / path.relative_to(runs)
                copy.parent.mkdir(parents=True, exist_ok=True)
                shutil.copy(path, copy)
        shutil.rmtree(runs)
        shutil.copytree(self._flushed, runs)
        self._boot += "'"
        for module in (supervision, orphaned_attempt, artifacts):
            self.monkeypatch.setattr(module, "boot_id", lambda: self._boot)

    @property
    def refusal(self):
        mark = DuplicateMark(self._data)
        return mark.is_set, mark.is_for_join

    def note_refusal(self, is_refused):
        DuplicateMark(self._data).update(is_refused)

    @property
    def key(self):
        return self._node_dir.worker_key()

    def store_key(self):
        self._node_dir.store_worker_key(KEY)

    @property
    def is_removed(self):
        try:
            self._node_dir.check_not_removed()
        except NodeRemoved:
            return True
        return False

    def leave(self):
        self._node_dir.leave(name="w1", at=self.now())

    def prepare_join(self):
        self._node_dir.move_aside(datetime.now(UTC))


class SimulatedHost(HostRig):
    is_simulated = True

    async def open(self):
        self._world = World(0, node_names=())
        self._host, self._rng = Host("w1", self._world), random.Random(0)
        await super().open()

    async def start(self):
        self._host.switch_on()
        self.runner = LocalRunner(self._host, self._rng)
        self.adopted = await self.runner.start()
        self.journal = SimulatedJournal(self._host, self._rng)
        self.store = self._host.store
        self.stored = self.store.load()

    def now(self):
        return self._host.now()

    def _script(self, _key, *, exit_code=0, ignores_term=False):
        term_seconds = 10**6 if ignores_term else 0.01
        return f"play {_GATE_SECONDS} {100 if exit_code else 0} {term_seconds} n"

    def _is_waiting(self, key):
        return key in self._host.parts and self._host.parts[key].is_taken

    def start_count(self, key):
        return sum(it.key == key for it in self._world.witnesses)

    def is_running(self, key):
        return any(it.key == key and it.ended is None for it in self._world.witnesses)

    async def let_end(self, key):
        [script] = (it for it in self._world.witnesses if it.key == key)
        await asyncio.sleep(script.began + _GATE_SECONDS + 0.01 - self._world.time)

    async def flush(self):
        await asyncio.sleep(UNFLUSHED_SECONDS + 1)

    async def power_cut(self):
        self._host.power_cut()

    @property
    def refusal(self):
        return self._host.is_refused, self._host.is_for_join

    def note_refusal(self, is_refused):
        self._host.note_refusal(is_refused)

    @property
    def key(self):
        return self._host.key

    def store_key(self):
        self._host.key = KEY

    @property
    def is_removed(self):
        return self._host.is_removed

    def leave(self):
        self._host.leave(has_reported_all=False)

    def prepare_join(self):
        self._host.prepare_join()


HOSTS = (RealHost, SimulatedHost)
