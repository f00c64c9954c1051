"""Plays a story: takes its steps, lets time pass, and has the checker judge each quiet moment."""

import asyncio
import heapq
import itertools
import json
import math
from collections import Counter

from croncord.domain.runs.lifecycle import RunState
from croncord.state.notifications.node_alerts import unreported_nodes
from tests.simulation.promises import jobs, observer
from tests.simulation.promises.checker import Checker
from tests.simulation.promises.events import Events
from tests.simulation.promises.facts import DAY, HOUR, SCHEDULES, History, Start, times_of
from tests.simulation.promises.hosts import CRONTAB
from tests.simulation.promises.story import describe
from tests.simulation.promises.users import Users

_HOP_SECONDS = 1.1
"""After a skip, each of the product's loops has its turn within a second."""
_QUIET_SECONDS = 0.6
_AROUND_SCHEDULED_SECONDS = (3.0, 1.5)
_FAULT_SECONDS = 12
"""Until the nodes have noticed it."""
_REPAIR_SECONDS = 8
_RESTLESS_SECONDS = 600
_SHORTEST_SKIP_SECONDS = 70
_LONGEST_SKIP_SECONDS = 11 * HOUR


class Broken(Exception):  # noqa: N818 - a promise is
    pass


class Player:
    def __init__(self, world, story):
        self.world, self._story = world, story
        self.history = History()
        self._checker = Checker(self.history)
        self._events, self._users = Events(world, self.history), Users(world, self.history)
        self.counts = Counter()
        """The steps that had an effect, by action."""
        self._agenda, self._numbers = [], itertools.count()
        self._busy_until = 0.0
        self._schedules = [it for it in SCHEDULES if it in str(story.steps) or it == jobs.NIGHTLY]
        self._cron_starts = []
        world.on_applied = self._on_applied
        world.tcp.on_data = self._on_data

    async def play(self):
        """Raise Broken at the first violation."""
        world = self.world
        (world.hosts[jobs.CRON_HOST].root / CRONTAB).write_text(jobs.CRON_LINE)
        world.create(self._story.level)
        cron = asyncio.create_task(self._run_cron())
        for it in self._story.steps:
            self._plan(it.at, self._take, it)
        while self._agenda:
            at, _, deed, arguments = heapq.heappop(self._agenda)
            await self._pass_until(at)
            await deed(*arguments)
        await self._end()
        cron.cancel()

    async def _end(self):
        """The admin brings the workers back, and one more night passes."""
        world = self.world
        await self._pass_until(world.time + HOUR)
        for name in jobs.WORKERS:
            if name not in world.account.state.nodes or not world.hosts[name].is_up:
                await self._events.join(name)
                self._stay_awake(_REPAIR_SECONDS)
        await self._pass_until(world.time // DAY * DAY + DAY + 5 * HOUR)
        while (deadline := self._checker.deadline()) < math.inf:
            await self._pass_until(deadline + 3 * _HOP_SECONDS)
        self._judge(self._checker.at_end(world.time, await observer.all_records(world)))

    def _plan(self, at, deed, *arguments):
        heapq.heappush(self._agenda, (at, next(self._numbers), deed, arguments))

    async def _take(self, step):
        self.world.log(describe(step))
        if " /" in step.action:
            exchange = await self._users.request(step)
            self.counts[step.action] += 200 <= exchange.status < 300
            self._judge(self._checker.after_request(exchange))
            self._stay_awake(_QUIET_SECONDS)
            return
        self.counts[step.action] += 1
        given = dict(step.given)
        seconds = (
            given.pop("seconds")
            if step.action not in ("set_seconds",) and "seconds" in given
            else 0
        )
        if repair := await getattr(self._events, step.action)(**given):
            self._plan(self.world.time + seconds, self._repair, step, repair)
        if step.action in ("join", "restore"):
            self._on_applied(None, None)
            self._stay_awake(_REPAIR_SECONDS)
        elif step.action != "break_channel":
            self._stay_awake(min(seconds, _FAULT_SECONDS))

    async def _repair(self, step, repair):
        self.world.log(f"end of {describe(step)}")
        repair()
        self._stay_awake(0 if step.action == "break_channel" else _REPAIR_SECONDS)

    async def _run_cron(self):
        world, host = self.world, self.world.hosts[jobs.CRON_HOST]
        for time in itertools.count(3 * HOUR, DAY):
            await world.calendar.sleep(time + 1 - world.time)
            if host.machine.booted_at is not None and jobs.CRON_LINE in host.crontab().splitlines(
                True
            ):
                now = world.time
                start = Start(jobs.CRON_JOB, "", "", 1, host.name, "", time, now, now, "succeeded")
                self.history.elsewhere.append(start)

    def _on_applied(self, command, outcome):
        world, history = self.world, self.history
        self._stay_awake(_QUIET_SECONDS)
        if (setup := observer.setup_of(world)) != history.setup:
            history.setups.append((world.time, setup))
            world.job_ids |= {it.name: job_id for job_id, it in setup.jobs.items()}
        if command is None or outcome.refusal:
            return
        history.commands.append(
            (
                command.by,
                type(command).__name__,
                repr(command) if command.by.startswith("token:") else "",
            )
        )
        for row in outcome.rows:
            history.records[row.id] = observer.record_of(world, row)
            world.log(
                f"record: {row.job} {row.nominal_time:%d %H:%M} {row.node} {row.state} {row.reason or ''} {row.id[-4:]}"
            )

    def _on_data(self, host, data):
        if host in jobs.WORKERS:
            self._judge_later += self._checker.after_delivery(host, data)

    # Time

    def _stay_awake(self, seconds):
        self._busy_until = max(self._busy_until, self.world.time + seconds)

    async def _pass_until(self, time):
        world, looked_at = self.world, self.world.time
        while world.time < time:
            if (seconds := self._busy_seconds()) > 0:
                assert world.time < looked_at + _RESTLESS_SECONDS, "the cluster does not come to rest"
                await asyncio.sleep(max(0.001, min(seconds, time - world.time)))
                continue
            await self._look()
            if self._busy_seconds() <= 0:
                await world.calendar.skip_to(min(time, self._next_stop()))
                self._stay_awake(_HOP_SECONDS)
                looked_at = world.time

    def _busy_seconds(self):
        world, (before, after) = self.world, _AROUND_SCHEDULED_SECONDS
        if any(it.ended is None for it in world.witnesses[-30:]) or self._waits_for_node():
            self._stay_awake(_QUIET_SECONDS)
        for time in times_of(self._schedules, world.time - after, world.time + before + 0.01):
            self._stay_awake(time + after - world.time)
        return self._busy_until - world.time

    def _waits_for_node(self):
        """The cluster gives an absent node a minute, in which skipped time does not count."""
        state = self.world.account.state
        if not self.world.has_quorum():
            return False
        running = (it for it in state.open_runs.values() if it.state is RunState.RUNNING)
        return bool(unreported_nodes(state)) or any(it.node in state.nodes for it in running)

    def _next_stop(self):
        """Return the next time at which the product or the checker has something to do."""
        world, now = self.world, self.world.time
        stops = [now + _LONGEST_SKIP_SECONDS]
        stops.append(
            times_of(self._schedules, now, now + 2 * DAY)[0] - _AROUND_SCHEDULED_SECONDS[0]
        )
        if (deadline := self._checker.deadline()) < math.inf:
            stops.append(min(deadline, now + max(_SHORTEST_SKIP_SECONDS, (deadline - now) / 3)))
        if not world.has_quorum():
            return min(stops)
        setup = self.history.setup
        for run in world.account.state.open_runs.values():
            due = world.seconds(run.due_at)
            stops.append(due if due > now else now + max(_SHORTEST_SKIP_SECONDS, now - due))
        ends = [setup.paused_until, *(it.paused_until for it in setup.jobs.values())]
        stops += [it for it in ends if it > now]
        if any(it.is_moving for it in setup.jobs.values()):  # a crontab changes in mid-minute
            stops.append(now + 20 + 60 * ((now - self.history.setups[-1][0]) // 120))
        return min(stops)

    async def _look(self):
        world, history = self.world, self.history
        world.check_broken()
        look = await observer.look(world, history)
        history.scripts = [observer.start_of(world, it) for it in world.witnesses]
        listed = look and sorted(it.key + "*" * it.is_acknowledged for it in look.problems)
        if listed != self._listed:
            world.log(f"listed: {listed}")
            self._listed = listed
        self._judge([*self._judge_later, *self._checker.after_look(world.time, look)])

    _listed = None
    _judge_later = ()

    def _judge(self, violations):
        if violations := list(violations):
            raise Broken(*violations)
