"""What is left of each service's rate and daily quota, in the leader's memory."""

import math
from collections import deque
from collections.abc import Iterable
from typing import Final
from urllib.parse import urlsplit

from croncord.clock import Clock
from croncord.domain.notifications.model import Channel
from croncord.features.notifications.channels.kinds import HOSTED, KINDS, Limits, Rate
from croncord.state.notifications.deliveries import RECENT_KEPT, recent_attempts
from croncord.state.state import ClusterState

_DAY_SECONDS: Final = 86_400
_FOR_ALERTS: Final = 1 / 3
"""The part of a limit that other notifications leave unused."""
_AT_ONCE: Final = 1 / 6
_STEADY: Final = 1 - _FOR_ALERTS - _AT_ONCE
"""Routine notifications get a small burst and then an even pace, so that they never stop for long.

The burst is a sixth of each rate or daily quota, and the pace is half of it. Discord, for example,
gets 5 at once and then one every 4 seconds.
"""
_SPARE: Final = 1
"""For a request that the previous leader has made but not recorded."""


class _Window:
    """At most `count` requests in any period of that length."""

    def __init__(self, count: int, seconds: float) -> None:
        self.count = count
        self._seconds = seconds
        self._times: deque[float] = deque(maxlen=count)

    def free_at(self, requests: int) -> float:
        """Return from when there is room for so many requests."""
        if requests > self.count:
            return math.inf
        blocking = self.count - requests + 1
        return self._times[-blocking] + self._seconds if blocking <= len(self._times) else -math.inf

    def take(self, at: float) -> None:
        self._times.append(at)


class _Bucket:
    """A token bucket: `count` requests at once, and one more after each interval."""

    def __init__(self, count: int, interval: float) -> None:
        self.count = count
        self._interval = interval
        self._full_at = -math.inf

    def free_at(self, requests: int) -> float:
        return self._full_at - (self.count - requests) * self._interval

    def take(self, at: float, requests: int = 1) -> None:
        full_at = max(self._full_at, at) + requests * self._interval
        self._full_at = max(self._full_at, min(full_at, at + self.count * self._interval))


def _meter(rate: Rate) -> _Window | _Bucket:
    if rate.refills_evenly:
        return _Bucket(rate.requests, rate.seconds / rate.requests)
    return _Window(rate.requests, rate.seconds)


class Budget:
    """The limits that some channels share. Times are monotonic."""

    def __init__(self, limits: Limits) -> None:
        daily = [Rate(limits.daily, _DAY_SECONDS)] if limits.daily else []
        self._rates = [*map(_meter, limits.rates)]
        self._meters = [*self._rates, *map(_meter, daily)]
        self._paces = [
            _Bucket(int(it.requests * _AT_ONCE), it.seconds / (it.requests * _STEADY))
            for it in (*limits.rates, *daily)
        ]
        self._under_way = 0

    def alert_at(self) -> float:
        """Return when an alert may be sent. No daily quota holds it, as a paid plan has a larger one."""
        needed = 1 + _SPARE + self._under_way
        return max((it.free_at(needed) for it in self._rates), default=-math.inf)

    def retry_at(self, requests: int = 1) -> float:
        """Return when so many requests leave the alerts their part."""
        needed = requests + _SPARE + self._under_way
        times = (it.free_at(needed + int(it.count * _FOR_ALERTS)) for it in self._meters)
        return max(times, default=-math.inf)

    def routine_at(self, requests: int = 1) -> float:
        return max([self.retry_at(requests), *(it.free_at(requests) for it in self._paces)])

    def begin(self, at: float, *, is_routine: bool) -> None:
        self._under_way += 1
        if is_routine:
            for it in self._paces:
                it.take(at)

    def end(self, at: float) -> None:
        """Count a request only now, because the service may have received it at the last moment."""
        self._under_way -= 1
        for it in self._meters:
            it.take(at)

    def replay(self, times: Iterable[float], *, unknown_until: float | None) -> None:
        """Count the requests of earlier leaders. In doubt, they were routine and used their share."""
        if unknown_until is not None:
            for it in self._paces:
                it.take(unknown_until, it.count)
        for at in sorted(times):
            self.begin(at, is_routine=True)
            self.end(at)


class Budgets:
    """Creates each budget on its first use, from the attempts that the state has recorded."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._budgets: dict[tuple[str, str], Budget] = {}

    def of(self, state: ClusterState, channel: Channel) -> Budget:
        key = _budget_key(state, channel)
        if key not in self._budgets:
            limits = HOSTED.get(_host(state, channel)) if KINDS[channel.kind].shares_host else None
            self._budgets[key] = Budget(limits or KINDS[channel.kind].limits)
            self._replay(state, key)
        return self._budgets[key]

    def _replay(self, state: ClusterState, key: tuple[str, str]) -> None:
        now = self._clock.now()
        ticks = self._clock.monotonic()
        times = []
        cut_off = []
        for channel in state.channels.values():
            if _budget_key(state, channel) == key:
                ages = ((now - it).total_seconds() for it in recent_attempts(state, channel.name))
                own = [ticks - max(0.0, it) for it in ages]
                times += own
                cut_off += [min(own)] if len(own) >= RECENT_KEPT else []
        self._budgets[key].replay(times, unknown_until=max(cut_off, default=None))


def _budget_key(state: ClusterState, channel: Channel) -> tuple[str, str]:
    return channel.kind, _host(state, channel) if KINDS[channel.kind].shares_host else channel.name


def _host(state: ClusterState, channel: Channel) -> str:
    if channel.kind == "email":
        return state.notify_rule.smtp.host.lower()
    return urlsplit(channel.shown).hostname or ""
