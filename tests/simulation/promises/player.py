"""Plays a story: takes its steps, lets time pass, and has the checker judge each quiet moment."""

import asyncio
import heapq
import itertools
import math
from collections import Counter

from croncord.domain.runs.lifecycle import RunState
from croncord.state.notifications.node_alerts import unreported_nodes
from tests.simulation.promises import jobs
from tests.simulation.promises.checker import Checker
from tests.simulation.promises.events import Events
from tests.simulation.promises.facts import DAY, HOUR, MINUTE, SCHEDULES, History, times_of
from tests.simulation.promises.observer import Observer
from tests.simulation.promises.story import describe
from tests.simulation.promises.users import Users

# How many seconds are simulated before time is skipped again:
_AFTER_SKIP = 1.1
"""Each of the product's loops has its turn within a second."""
_AFTER_ACTIVITY = 0.6
_AFTER_FAULT = 12
_BEFORE_REPAIR, _AFTER_REPAIR = 2, 8
_BEFORE_SCHEDULED, _AFTER_SCHEDULED = 3.0, 1.5
_AT_MOST = 10 * MINUTE

_SHORT_SKIP, _LONGEST_SKIP = 70, 11 * HOUR


class BrokenPromiseError(Exception):
    """Its arguments are the violations."""


class Player:
    def __init__(self, world, story):
        self._world, self._story = world, story
        self.history = History()
        self._checker = Checker(self.history)
        self._observer = Observer(world, self.history)
        self._events = Events(world, self.history, self._observer)
        self._users = Users(world, self.history)
        self.counts = Counter()
        """By action, the steps that were not refused."""
        self._agenda, self._numbers = [], itertools.count()
        self._awake_until = 0.0
        self._schedules = [it for it in SCHEDULES if it in str(story.steps) or it == jobs.NIGHTLY]
        world.listeners.append(lambda *_: self._stay_awake(_AFTER_ACTIVITY))

    async def play(self):
        """Raise BrokenPromiseError at the first violation."""
        self._world.create(self._story.level)
        cron = asyncio.create_task(self._events.run_cron())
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
        world = self._world
        await self._pass_until(world.time + HOUR)
        for name in jobs.WORKERS:
            if name not in world.account.state.nodes or not world.hosts[name].is_up:
                await self._events.join(name)
                self._stay_awake(_AFTER_REPAIR)
        await self._pass_until(world.time // DAY * DAY + DAY + 5 * HOUR)
        while (deadline := self._checker.deadline()) < math.inf:
            await self._pass_until(max(deadline, world.time) + MINUTE)
        _judge(self._checker.at_end(world.time, await self._observer.all_records()))

    # Steps

    def _plan(self, at, deed, *arguments):
        heapq.heappush(self._agenda, (at, next(self._numbers), deed, arguments))

    async def _take(self, step):
        self._world.log(describe(step))
        if step.is_request:
            exchange = await self._users.request(step)
            self.counts[step.action] += 200 <= exchange.status < 300
            _judge(self._checker.after_request(exchange))
            self._stay_awake(_AFTER_ACTIVITY)
            return
        self.counts[step.action] += 1
        if repair := await getattr(self._events, step.action)(**step.given):
            end = self._world.time + step.lasts
            # After a long skip, every retry would be due, and so come just after the repair.
            self._plan(end - _BEFORE_REPAIR, asyncio.sleep, 0)
            self._plan(end, self._repair, step, repair)
        if step.action not in Events.UNNOTICED:
            self._stay_awake(min(step.lasts, _AFTER_FAULT) or _AFTER_REPAIR)
        if step.action in Events.WITHOUT_SKIPS:
            self._stay_awake(step.lasts)

    async def _repair(self, step, repair):
        self._world.log(f"end of {describe(step)}")
        repair()
        if step.action not in Events.UNNOTICED:
            self._stay_awake(_AFTER_REPAIR)

    # Time

    def _stay_awake(self, seconds):
        self._awake_until = max(self._awake_until, self._world.time + seconds)

    async def _pass_until(self, time):
        world, skipped_at = self._world, self._world.time
        while world.time < time:
            if (seconds := self._busy_seconds()) > 0:
                assert world.time < skipped_at + _AT_MOST, "the cluster does not come to rest"
                await asyncio.sleep(max(0.001, min(seconds, time - world.time)))
                continue
            world.check_broken()
            _judge(self._checker.after_look(world.time, await self._observer.look()))
            if self._busy_seconds() <= 0:
                await world.calendar.skip_to(min(time, *self._stops()))
                self._stay_awake(_AFTER_SKIP)
                skipped_at = world.time

    def _busy_seconds(self):
        now = self._world.time
        if any(it.ended is None for it in self._world.witnesses) or self._waits_for_node():
            self._stay_awake(_AFTER_ACTIVITY)
        for time in times_of(
            self._schedules, now - _AFTER_SCHEDULED, now + _BEFORE_SCHEDULED + 0.01
        ):
            self._stay_awake(time + _AFTER_SCHEDULED - now)
        return self._awake_until - now

    def _waits_for_node(self):
        """The cluster gives an absent node a minute, in which skipped time does not count."""
        state = self._world.account.state
        is_running = (it.state is RunState.RUNNING for it in state.open_runs.values())
        return self._world.has_quorum() and (bool(unreported_nodes(state)) or any(is_running))

    def _stops(self):
        """Yield the next times at which the product or the checker has something to do."""
        world, now, setup = self._world, self._world.time, self.history.setup
        yield now + _LONGEST_SKIP
        yield times_of(self._schedules, now, now + 2 * DAY)[0] - _BEFORE_SCHEDULED
        if (deadline := self._checker.deadline()) < math.inf:
            yield min(deadline, now + max(_SHORT_SKIP, (deadline - now) / 3))
        if not world.has_quorum():
            return
        for run in world.account.state.open_runs.values():
            due = world.seconds(run.due_at)
            yield due if due > now else now + max(_SHORT_SKIP, now - due)
        pauses = (setup.paused_until, *(it.paused_until for it in setup.jobs.values()))
        yield from (it for it in pauses if it > now)
        if any(it.is_moving for it in setup.jobs.values()):  # a crontab changes only in mid-minute
            waited = now - self.history.setups[-1][0]
            yield (now + waited + 30) // MINUTE * MINUTE + 30.5


def _judge(violations):
    if violations := list(violations):
        raise BrokenPromiseError(*violations)
