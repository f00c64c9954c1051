"""What happens on hosts and to channels. A fault returns the function that repairs it."""

import asyncio
import itertools
import math
from contextlib import suppress

from croncord.domain.runs.lifecycle import RunState
from croncord.errors import CronCordError
from croncord.state.cluster.settings import PauseCluster
from croncord.state.jobs import PauseJob
from croncord.state.runs.results import FinishRuns, RunResult
from tests.simulation.promises import jobs
from tests.simulation.promises.facts import DAY, HOUR, Restore, Start
from tests.simulation.promises.hosts import CRONTAB

_JOIN_TRIES = 3
_NOTICE_SECONDS = 7


class Events:
    UNNOTICED = ("set_exit_code", "set_seconds", "break_channel", "back_up")
    """These change nothing between the nodes."""
    WITHOUT_SKIPS = ("freeze", "slow_network", "set_clock", "fill_disk")

    def __init__(self, world, history, observer):
        self._world, self._history, self._observer = world, history, observer
        self._backup = None

    async def run_cron(self):
        """Start the line at the first second of its minute, unless it is disabled."""
        world, host = self._world, self._world.hosts[jobs.CRON_HOST]
        (host.root / CRONTAB).write_text(f"{jobs.CRON_LINE}\n")
        for time in itertools.count(3 * HOUR, DAY):
            await world.calendar.sleep(time + 1 - world.time)
            if host.machine.booted_at is not None and jobs.CRON_LINE in host.crontab().splitlines():
                now = world.time
                start = Start(jobs.CRON_JOB, "", "", 1, host.name, "", time, now, now, "succeeded")
                self._history.elsewhere.append(start)

    async def set_exit_code(self, job, case, code):
        codes = self._world.exit_codes.setdefault(job, {})
        codes.pop(case, None)
        if code:
            codes[case] = code

    async def set_seconds(self, job, seconds):
        self._world.script_seconds[job] = seconds

    # Faults

    async def cut(self, host):
        self._world.hosts[host].cut_off()
        return self._world.hosts[host].reconnect

    async def cut_one_way(self, host):
        self._world.network.cuts |= {(it, host) for it in self._world.hosts if it != host}
        return self._world.hosts[host].reconnect

    async def crash(self, host):
        node = self._world.hosts[host]
        node.kill()
        return self._disturb(host, lambda: node.life or node.boot())

    async def power_cut(self, host):
        self._world.hosts[host].power_cut()
        self._history.losses.append((host, self._world.time))
        return await self.crash(host)

    async def lose_history(self, host):
        """Its damaged run history is set aside, if another member has all of it."""
        node = self._world.hosts[host]
        others = (it for it in self._world.nodes.values() if it is not node)
        is_copied = any(node.records().items() <= it.rows.items() for it in others)
        repair = await self.crash(host)
        if is_copied:
            node.rows.clear()
        return repair

    async def freeze(self, host):
        node = self._world.hosts[host]
        if not node.is_up:
            return None
        life = node.life
        life.freeze()
        return self._disturb(host, lambda: life is node.life and life.thaw())

    async def fill_disk(self, host):
        node = self._world.hosts[host]

        def set_full(is_full):
            node.machine.store.is_broken = is_full
            if node.life:
                node.journal.broken = is_full

        set_full(True)
        return self._disturb(host, lambda: set_full(False))

    async def set_clock(self, host, offset):
        node = self._world.hosts[host]
        node.set_clock(offset * 1000)
        return self._disturb(host, lambda: node.set_clock(0))

    async def slow_network(self):
        habits = self._world.habits
        habits.loss, habits.repeat, habits.delay_seconds = 0.1, 0.2, (0.001, 0.3)

        def repair():
            habits.loss, habits.repeat, habits.delay_seconds = 0, 0, (0.001, 0.02)

        return repair

    async def lose_members(self):
        repairs = [await self.crash(it) for it in self._world.nodes]
        return lambda: [repair() for repair in repairs]

    async def break_channel(self, channel, fault):
        receiver = self._world.internet.at(self._history.setup.receivers.get(channel, channel))
        receiver.fault = fault
        return lambda: setattr(receiver, "fault", "")

    def _disturb(self, host, repair=lambda: None):
        period = [self._world.time, math.inf]
        self._history.disturbances[host].append(period)

        def end():
            repair()
            period[1] = self._world.time

        return end

    # An admin on the hosts

    async def join(self, host, *, is_new_disk=False):
        """A node that the cluster lists as up cannot be replaced, so the admin stops it first."""
        world, worker = self._world, self._world.hosts[host]
        end = self._disturb(host, lambda: worker.life or worker.boot())
        worker.kill()
        if is_new_disk:
            worker.wipe()
            self._history.wipes.append((host, world.time))
        for _ in range(_JOIN_TRIES):
            if await world.join(host, jobs.WORKERS[host]):
                self._history.losses.append((host, world.time))
                break
            await asyncio.sleep(_NOTICE_SECONDS)
        end()

    async def back_up(self):
        if self._world.leader():
            self._backup = self._world.backup()

    async def restore(self, *, on_same_hosts, catch_up):
        world, history = self._world, self._history
        if self._backup is None:
            return
        backup_at = world.seconds(self._backup[0])
        for name in world.nodes:
            self._disturb(name)()
            (history.losses if on_same_hosts else history.wipes).append((name, world.time))
        rows = world.restore(self._backup, on_same_hosts=on_same_hosts, catch_up=catch_up)
        history.restores.append(Restore(backup_at, world.time, catch_up))
        self._observer.after_restore(rows)

    # A worker in the wrong hands

    async def forge(self, host, job):
        """Have a worker claim results of other nodes' runs, and act as an admin."""
        world, worker = self._world, self._world.hosts[host]
        if not worker.is_connected:
            return
        state, at = world.account.state, world.instant()
        commands = [PauseJob(at=at, job_id=world.job_ids.get(job, job), paused=True)]
        commands.append(PauseCluster(at=at, paused=True))
        for run in (*state.open_runs.values(), *state.lost.values()):
            if run.state is not RunState.PENDING and run.node != host:
                result = RunResult(
                    run_id=run.id, attempt=run.attempt, state=RunState.SUCCEEDED, finished_at=at
                )
                commands += [
                    FinishRuns(at=at, node=it, results=(result,)) for it in (host, run.node)
                ]

        async def propose_all():
            for command in commands:
                with suppress(CronCordError):
                    await worker.attachment.propose(command)

        await asyncio.wait([worker.life.spawn(propose_all())], timeout=10)
