"""A simulated machine with the store and the runner of autonomous jobs."""

import asyncio

from msgspec.structs import replace

from croncord.node.autonomous.ports import LocalHost
from tests.simulation.cluster.machine import Machine, SimulatedRunner
from tests.support.backend.volatile_store import VolatileStore


class SlowStore(VolatileStore):
    """A daemon can die before a write, or between the write and its confirmation."""

    sync_seconds = 0.005
    is_lost = False
    """A fault has emptied it, and nothing was written since."""
    _idle_at = 0.0

    async def write(self, changes):
        changes, now = dict(changes), asyncio.get_running_loop().time()
        begins = max(now, self._idle_at)  # one write at a time, in order
        self._idle_at = begins + 2 * self.sync_seconds
        await asyncio.sleep(begins - now + self.sync_seconds)
        await super().write(changes)
        self.is_lost = False
        await asyncio.sleep(self.sync_seconds)


class Host(Machine):
    def __init__(self, name, world):
        super().__init__(name, world)
        self.store = SlowStore()
        self.key = None
        self.is_refused = False
        self.is_for_join = False
        """Whether `is_refused` only means that the cluster has not seen it since a join."""
        self.is_removed = False
        """A worker that was dismissed does not start before it joins again."""
        self.unrecorded = []
        self.released_at = None
        """The time in a receipt of `release --local`."""
        self.booted_at = None
        self._off_since = 0
        self.off_periods = ()

    @property
    def local(self):
        return {key for key, part in self.parts.items() if part.request.is_local}

    def note_refusal(self, is_refused):
        self.is_refused, self.is_for_join = is_refused, False

    def switch_on(self):
        if self.booted_at is None:
            self.booted_at = self._world.time
            self.off_periods += ((self._off_since, int(self.now().timestamp())),)

    def power_cut(self):
        super().power_cut()
        if self.booted_at is not None:
            self.booted_at, self._off_since = None, int(self.now().timestamp())

    def wipe(self):
        super().wipe()
        self.replace_store({})
        self.is_refused = self.is_for_join = self.is_removed = False
        self.key = None

    def leave(self, *, has_reported_all):
        """Do what a dismissed worker does to its data directory."""
        if has_reported_all:
            self._delete_delegations()
        self.is_removed, self.key = True, None

    def _delete_delegations(self):
        self.store.values = {}
        self.is_refused = self.is_for_join = False

    def prepare_join(self):
        """Do what `DataDir.move_aside` does. Scripts keep running."""
        if self.is_refused and not self.is_for_join:  # the original node has the real journal
            self._delete_delegations()
            self.disown_runs()
        self.is_refused = self.is_for_join = bool(self.store.values)
        self.move_aside(sorted(self.parts.keys() - self.local))
        self.notes.clear()
        self.has_whole_notes = self.is_removed = False
        self.key = None

    def replace_store(self, values):
        """Lose or roll back the journal, so that the runs in it may never be reported."""
        self.store.values, self.store.is_lost = dict(values), not values
        self.disown_runs()

    def disown_runs(self):
        for part in self.parts.values():
            self._disown(part)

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

    def __init__(self, machine, rng):
        super().__init__(machine, rng)
        self._local = {}
        """For each local attempt, the task that syncs its result."""
        self._awaited = set()

    async def start(self):
        known = await super().start()
        for key in sorted(self._machine.local):
            self._adopt(key)
        return [key for key in known if key not in self._local]

    async def launch_local(self, request):
        self._adopt(request.key)
        await self.launch(replace(request, is_local=True))

    def _adopt(self, key):
        if key not in self._local:
            self._local[key] = asyncio.create_task(self._sync_result(key))

    async def _sync_result(self, key):
        """Only a running daemon syncs a result, and only if the cluster does not know the run."""
        if part := self._machine.parts.get(key):
            await part.over.wait()
            part.is_synced |= key not in self._awaited

    async def wait(self, key):
        if key in self._local:
            self._awaited.add(key)
        return await super().wait(key)

    def local_attempts(self):
        return sorted(self._local)

    def scripts_of(self, job_id):
        parts = self._machine.parts.items()
        return [key for key, it in parts if not it.over.is_set() and it.request.job_id == job_id]

    def local_scripts(self):
        return sorted(filter(self.is_alive, self._local))

    async def rename(self, key, new):
        parts = self._machine.parts
        if key in parts:
            assert not self.is_alive(key), "only an attempt that has ended is renamed"
            part = parts[new] = parts.pop(key)
            self._local[new] = self._local.pop(key)
            if part.witness is not None:
                part.witness.key = new

    async def forget(self, *keys):
        for key in keys:
            if not self.is_alive(key):
                self._local.pop(key, None)
                self._awaited.discard(key)
        await super().forget(*keys)

    async def stop(self):
        for task in self._local.values():
            task.cancel()
