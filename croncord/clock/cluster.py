"""The time a node works by: its machine's clock, unless the clocks of other nodes contradict it.

No single reading of a clock decides anything that lasts. What a clock said is kept as its *origin*:
the time it would have told when this machine booted. That stays the same until somebody sets the
clock, also while the machine sleeps. So a clock that was set is known at the next look, and a clock of
another node that was read a while ago still counts.

When this machine's clock was set, time goes on as it went until more clocks side with the new time than
with the old one. A node whose clock agrees with nobody's works by what the others say. Where there
is nobody to ask, the new time counts after it has lasted for a while.
"""

import logging
from collections import deque
from collections.abc import Collection, Sequence
from datetime import datetime, timedelta
from statistics import median_low
from typing import Final, Protocol

import msgspec

from croncord.clock import Clock, to_milliseconds

log = logging.getLogger(__name__)

TOLERANCE: Final = timedelta(seconds=5)
"""Clocks that are no further apart agree; a smaller correction of a clock is simply followed."""
LASTS_SECONDS: Final = 20.0
"""A time that nobody confirms counts after so long. What was due meanwhile is then only a late start."""
_KEPT_SECONDS: Final = 86_400.0
_SAMPLES: Final = 5


class MachineClock(Clock, Protocol):
    """The clock of the machine itself, as it is."""

    def boottime(self) -> float:
        """Seconds since the machine booted, those included that it slept."""


class ClockReading(msgspec.Struct, frozen=True, kw_only=True):
    """What a node answers who asks for the time."""

    machine: datetime
    """What its machine's clock says."""
    now: datetime
    """The time it works by."""


class _Sample(msgspec.Struct, frozen=True):
    """A reading of another node's clock, with both its times as origins."""

    machine: datetime
    now: datetime
    delay_seconds: float
    """From the question to the answer."""
    at: float
    """By `boottime`."""


class Verdict(msgspec.Struct, frozen=True):
    """Which time counts, as an origin."""

    origin: datetime
    is_of_machine: bool
    """Whether it is what this machine's clock says."""
    is_settled: bool = True
    """False while it is not known whether the clock was set right or wrong."""


def judge(
    told: datetime, kept: datetime, others: Sequence[datetime], *, is_new: bool = False
) -> Verdict:
    """Decide between what the machine's clock says, the time as it went so far, and other clocks.

    All are origins. Each clock has a vote, and so has the time as it went while the clock was set only
    just now (`is_new`). When it is even, time goes on as it went.
    """
    for_told, for_kept = 1 + len(_near(told, others)), 0
    if abs(told - kept) > TOLERANCE:
        for_kept = is_new + len(_near(kept, others))
    elsewhere = max((_near(other, others) for other in others), key=len, default=[])
    if len(elsewhere) > max(for_told, for_kept):
        return Verdict(median_low(elsewhere), is_of_machine=False)
    if for_told > for_kept:
        return Verdict(told, is_of_machine=True)
    sides = _near(kept, others)
    if is_new or not sides:
        return Verdict(kept, is_of_machine=False, is_settled=bool(sides))
    return Verdict(median_low(sides), is_of_machine=False)


def _near(origin: datetime, others: Sequence[datetime]) -> list[datetime]:
    return [other for other in others if abs(other - origin) <= TOLERANCE]


class ClusterClock:
    """Implements `croncord.clock.Clock`."""

    def __init__(self, machine: MachineClock) -> None:
        self.machine = machine
        self._origin = self._told_by_machine()
        self._verdict = Verdict(self._origin, is_of_machine=True)
        self._set_at: float | None = None
        """When this machine's clock was seen to differ from the time as it went; by `boottime`."""
        self._samples: dict[str, deque[_Sample]] = {}
        self._was_compared = False
        self.times_set_back = 0
        """How often the time that counts went back by more than the tolerance."""
        self.passed_over: tuple[datetime, datetime] | None = None
        """The last stretch of time that never was, because the clock was set forward."""

    def now(self) -> datetime:
        """Return the time that counts."""
        told = self._told_by_machine()
        if not self._verdict.is_of_machine or abs(told - self._origin) > TOLERANCE:
            self._judge(told)
        else:
            self._origin = told
        return self._as_now(self._origin)

    def monotonic(self) -> float:
        """Return seconds since some fixed point in the past."""
        return self.machine.monotonic()

    async def sleep(self, seconds: float) -> None:
        """Wait for that long."""
        await self.machine.sleep(seconds)

    @property
    def is_settled(self) -> bool:
        """Whether the time is good enough to decide by.

        Not before others were asked, nor while it is not known whether the clock was set right.
        """
        self.now()
        return self._was_compared and self._verdict.is_settled

    @property
    def is_overruled(self) -> bool:
        """Whether another time counts than this machine's clock says."""
        self.now()
        return not self._verdict.is_of_machine

    # Other nodes' clocks

    def read(self) -> ClockReading:
        """Return what another node is told that asks for the time."""
        return ClockReading(machine=self.machine.now(), now=self.now())

    def note(
        self, name: str, reading: ClockReading, *, asked_at: float, answered_at: float
    ) -> None:
        """Take the answer of another node; both times by `boottime`.

        It was read half-way between question and answer, as NTP has it, so distance is no offset. Of
        the last answers the quickest is the most exact one.
        """
        middle = timedelta(seconds=(asked_at + answered_at) / 2)
        delay_seconds = answered_at - asked_at
        sample = _Sample(reading.machine - middle, reading.now - middle, delay_seconds, answered_at)
        samples = self._samples.setdefault(name, deque(maxlen=_SAMPLES))
        if samples and not _agree(samples[-1], sample):
            samples.clear()
        samples.append(sample)

    def compare(self, names: Collection[str]) -> None:
        """Judge anew after the others were asked; what was heard of any but these is forgotten."""
        self._samples = {name: kept for name, kept in self._samples.items() if name in names}
        self._was_compared = True
        self._judge(self._told_by_machine())

    def time_of(self, name: str) -> datetime | None:
        """Return the time that counts on another node; None when it was not heard of."""
        best = self._others().get(name)
        return None if best is None else self._as_now(best.now)

    def _others(self) -> dict[str, _Sample]:
        oldest = self.machine.boottime() - _KEPT_SECONDS
        return {
            name: min(samples, key=lambda sample: sample.delay_seconds)
            for name, samples in self._samples.items()
            if samples[-1].at > oldest
        }

    # Which time counts

    def _told_by_machine(self) -> datetime:
        return self.machine.now() - timedelta(seconds=self.machine.boottime())

    def _as_now(self, origin: datetime) -> datetime:
        return to_milliseconds(origin + timedelta(seconds=self.machine.boottime()))

    def _judge(self, told: datetime) -> None:
        before, boottime = self._origin, self.machine.boottime()
        if abs(told - before) <= TOLERANCE:
            self._set_at = None
        elif self._set_at is None:
            self._set_at = boottime
        is_new = self._set_at is not None and boottime - self._set_at < LASTS_SECONDS
        others = [sample.machine for sample in self._others().values()]
        verdict = judge(told, before, others, is_new=is_new)
        step = verdict.origin - before
        if step > TOLERANCE:
            self.passed_over = (self._as_now(before), self._as_now(verdict.origin))
        elif step < -TOLERANCE:
            self.times_set_back += 1
            self.passed_over = None
        self._say(told, verdict, step)
        self._origin, self._verdict = verdict.origin, verdict

    def _say(self, told: datetime, verdict: Verdict, step: timedelta) -> None:
        """Log what changed."""
        was_right = self._verdict.is_of_machine
        if was_right and not verdict.is_of_machine:
            sides = (
                "the other nodes report a different time"
                if verdict.is_settled
                else "no other node confirms that this clock is correct"
            )
            ahead = _by(told - verdict.origin, "ahead", "behind")
            log.warning("ignoring this node's system clock: it is %s, and %s", ahead, sides)
        elif verdict.is_of_machine and not was_right:
            log.warning("using this node's system clock again")
        if abs(step) > TOLERANCE:
            log.warning("this node's time was adjusted %s", _by(step, "forward", "back"))


def _by(step: timedelta, ahead: str, behind: str) -> str:
    return f"{ahead if step > timedelta() else behind} by {timedelta(seconds=round(abs(step).total_seconds()))}"


def _agree(one: _Sample, other: _Sample) -> bool:
    """Whether two readings may be of a clock that nobody has set in between."""
    doubt = timedelta(seconds=(one.delay_seconds + other.delay_seconds) / 2, milliseconds=2)
    return abs(one.machine - other.machine) <= doubt and abs(one.now - other.now) <= doubt
