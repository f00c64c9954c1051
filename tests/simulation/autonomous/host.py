"""A simulated machine with the store and the runner of autonomous jobs."""

import asyncio

from croncord.node.autonomous.ports import LocalHost
from tests.simulation.cluster.machine import Machine, SimulatedRunner
from tests.support.backend.volatile_store import VolatileStore


class SlowStore(VolatileStore):
    """A daemon can die before a write, or between the write and its confirmation."""

    sync_seconds = 0.005
    is_lost = False
    """A fault has emptied it, and nothing was written since."""

    async def write(self, changes):
        changes = dict(changes)
        await asyncio.sleep(self.sync_seconds)
        await super().write(changes)
        self.is_lost = False
        await asyncio.sleep(self.sync_seconds)


class Host(Machine):
    def __init__(self, name, world):
        super().__init__(name, world)
        self.store = SlowStore()
        self.local = set()
        self.is_refused = False
        self.unrecorded = []
        self.released_at = None
        """The time in a receipt of `release --local`."""
        self.booted_at = None
        self._off_since = 0
        self.off_periods = ()

    def switch_on(self):
        if self.booted_at is None:
            self.booted_at = self._world.time
            self.off_periods += ((self._off_since, int(self.now().timestamp())),)

    def power_cut(self):
        synced = {k: it for k, it in self.parts.items() if k in self.local and it.over.is_set()}
        for key in synced:
            del self.parts[key]
        super().power_cut()
        self.parts |= synced
        if self.booted_at is not None:
            self.booted_at, self._off_since = None, int(self.now().timestamp())

    def wipe(self):
        super().wipe()
        self.replace_store({})

    def prepare_join(self):
        """Do what `DataDir.keep_autonomous_runs` does, and lose the agent's journal."""
        self.take_orders()
        for key in sorted(self.parts.keys() - self.local):  # no daemon follows these any more
            part = self.parts.pop(key)
            self._finish(part, "lost", "power")
            part.witness.is_forgotten = True
        self.notes.clear()
        self.has_whole_notes = False
        self.is_refused = bool(self.store.values)

    def replace_store(self, values):
        """Lose or roll back the journal, so that the runs in it may never be reported."""
        self.store.values, self.store.is_lost = dict(values), not values
        self.disown_runs()

    def disown_runs(self):
        for part in self.parts.values():
            if part.witness is not None:
                part.witness.is_forgotten = True

    def agent_options(self, rng):
        runner = LocalRunner(self, rng)
        local = LocalHost(
            store=self.store,
            runner=runner,
            instance_seconds=lambda: self._world.time - self.booted_at,
            off_periods=lambda: self.off_periods,
            obstacle=lambda: "it is a duplicate" if self.is_refused else "",
            is_refused=lambda: self.is_refused,
            note_unrecorded=lambda: self.unrecorded.append(self._world.time),
            release_cause=self._release_cause,
        )
        return {"runner": runner, "instance": self.boot, "local": local}

    def _release_cause(self, run):
        is_released = self.released_at is not None and run.nominal_time > self.released_at
        return "cron runs this line again" if is_released else ""


class LocalRunner(SimulatedRunner):
    """The ports `Runner` and `LocalRunner`."""

    async def start(self):
        known = await super().start()
        self._machine.local &= set(known)
        return [key for key in known if key not in self._machine.local]

    async def launch_local(self, request):
        self._machine.local.add(request.key)
        await self.launch(request)

    def local_attempts(self):
        return sorted(self._machine.local)

    def scripts_of(self, job_id):
        parts = self._machine.parts.items()
        return [key for key, it in parts if not it.over.is_set() and it.request.job_id == job_id]

    def local_scripts(self):
        return sorted(filter(self.is_alive, self._machine.local))

    async def rename(self, key, new):
        host = self._machine
        if key in host.parts:
            assert not self.is_alive(key), "only an attempt that has ended is renamed"
            host.parts[new] = host.parts.pop(key)
            host.parts[new].witness.key = new
            host.local = host.local - {key} | {new}

    async def forget(self, *keys):
        self._machine.local -= {key for key in keys if not self.is_alive(key)}
        await super().forget(*keys)
