"""A node's effective time: its system clock, unless the clocks of other nodes contradict it.

No lasting decision depends on a single clock reading. Each reading is stored as its *origin*: the
time that the clock would have shown when this host booted. The origin is constant until the clock
is stepped, even across a suspend. A step is therefore detected at the next reading, and an old
reading of another node's clock remains usable.

After a step of the system clock, the node keeps the previous time until more clocks support the new
time than the old one. A node whose clock matches no other clock uses the time of the other nodes.
Without other nodes, it accepts the new time after `UNCONFIRMED_STEP_SECONDS`.
"""

import logging
from collections import deque
from collections.abc import Collection, Sequence
from datetime import datetime, timedelta
from typing import Final, Protocol

import msgspec

from croncord.clock import Clock, to_milliseconds

log = logging.getLogger(__name__)

TOLERANCE: Final = timedelta(seconds=5)
"""Clocks within this distance match, and a step of at most this size is accepted at once."""
UNCONFIRMED_STEP_SECONDS: Final = 20.0
"""Delay before an unconfirmed time is accepted. Runs due meanwhile only start late."""
_KEPT_SECONDS: Final = 86_400.0
_SAMPLES: Final = 5


class MachineClock(Clock, Protocol):
    """The host's uncorrected system clock."""

    def boottime(self) -> float:
        """Return the seconds since boot, including time spent suspended."""


class ClockReading(msgspec.Struct, frozen=True, kw_only=True):
    """A node's response to a clock query."""

    machine: datetime
    """Its system clock."""
    now: datetime
    """Its effective time."""


class _Sample(msgspec.Struct, frozen=True):
    """A reading of another node's clock, with both times stored as origins."""

    machine: datetime
    now: datetime
    delay_seconds: float
    """Round-trip time."""
    at: float
    """Arrival time on the `boottime` clock."""


class Verdict(msgspec.Struct, frozen=True):
    """The chosen effective time, as an origin."""

    origin: datetime
    is_of_machine: bool
    """Whether it is the time of the local system clock."""
    is_settled: bool = True
    """False while it is unknown whether a clock step was correct."""


def judge(
    system_origin: datetime, kept: datetime, others: Sequence[datetime], *, is_new: bool = False
) -> Verdict:
    """Choose between the system clock, the previous time and the clocks of other nodes.

    All times are origins. Each clock has one vote. The previous time also has one while the step is
    recent (`is_new`), and it wins a tie.
    """
    system_votes = 1 + len(_near(system_origin, others))
    previous_votes = 0
    if abs(system_origin - kept) > TOLERANCE:
        previous_votes = is_new + len(_near(kept, others))
    elsewhere = max((_near(other, others) for other in others), key=len, default=[])
    if len(elsewhere) > max(system_votes, previous_votes):
        return Verdict(_median(elsewhere), is_of_machine=False)
    if system_votes > previous_votes:
        return Verdict(system_origin, is_of_machine=True)
    sides = _near(kept, others)
    if is_new or not sides:
        return Verdict(kept, is_of_machine=False, is_settled=bool(sides))
    return Verdict(_median(sides), is_of_machine=False)


def _median(times: Sequence[datetime]) -> datetime:
    """Return the lower median, without `statistics`, which a worker would have to load."""
    return sorted(times)[(len(times) - 1) // 2]


def _near(origin: datetime, others: Sequence[datetime]) -> list[datetime]:
    return [other for other in others if abs(other - origin) <= TOLERANCE]


class ClusterClock:
    """A `Clock` that returns the effective time."""

    def __init__(self, machine: MachineClock) -> None:
        self.machine = machine
        self._origin = self._system_origin()
        self._verdict = Verdict(self._origin, is_of_machine=True)
        self._set_at: float | None = None
        """The `boottime` at which a step of the system clock was detected."""
        self._samples: dict[str, deque[_Sample]] = {}
        self._was_compared = False
        self.times_set_back = 0
        """How often the effective time moved back by more than the tolerance."""
        self.passed_over: tuple[datetime, datetime] | None = None
        """The interval that the last forward step skipped."""

    def now(self) -> datetime:
        system_origin = self._system_origin()
        if not self._verdict.is_of_machine or abs(system_origin - self._origin) > TOLERANCE:
            self._judge(system_origin)
        else:
            self._origin = system_origin
        return self._as_now(self._origin)

    def monotonic(self) -> float:
        return self.machine.monotonic()

    async def sleep(self, seconds: float) -> None:
        await self.machine.sleep(seconds)

    @property
    def is_settled(self) -> bool:
        """Whether the time is reliable enough for decisions.

        False before the first comparison with other nodes, and while a clock step is unconfirmed.
        """
        self.now()
        return self._was_compared and self._verdict.is_settled

    @property
    def is_overruled(self) -> bool:
        """Whether the effective time overrides the system clock."""
        self.now()
        return not self._verdict.is_of_machine

    # Other nodes' clocks

    def read(self) -> ClockReading:
        """Return the response to another node's clock query."""
        return ClockReading(machine=self.machine.now(), now=self.now())

    def note(
        self, name: str, reading: ClockReading, *, asked_at: float, answered_at: float
    ) -> None:
        """Record another node's reading. Both timestamps are on the `boottime` clock.

        As in NTP, the reading is assumed to date from the middle of the round trip, so latency does
        not appear as an offset. The recent sample with the shortest round trip is the most
        accurate.
        """
        middle = timedelta(seconds=(asked_at + answered_at) / 2)
        delay_seconds = answered_at - asked_at
        sample = _Sample(reading.machine - middle, reading.now - middle, delay_seconds, answered_at)
        samples = self._samples.setdefault(name, deque(maxlen=_SAMPLES))
        if samples and not _are_consistent(samples[-1], sample):
            samples.clear()
        samples.append(sample)

    def compare(self, names: Collection[str]) -> None:
        """Re-evaluate the time after a round of queries. Drop samples of nodes not in `names`."""
        self._samples = {name: kept for name, kept in self._samples.items() if name in names}
        self._was_compared = True
        self._judge(self._system_origin())

    def time_of(self, name: str) -> datetime | None:
        """Return another node's effective time; None without a recent sample."""
        best = self._others().get(name)
        return None if best is None else self._as_now(best.now)

    def _others(self) -> dict[str, _Sample]:
        oldest = self.machine.boottime() - _KEPT_SECONDS
        return {
            name: min(samples, key=lambda sample: sample.delay_seconds)
            for name, samples in self._samples.items()
            if samples[-1].at > oldest
        }

    # Choosing the effective time

    def _system_origin(self) -> datetime:
        return self.machine.now() - timedelta(seconds=self.machine.boottime())

    def _as_now(self, origin: datetime) -> datetime:
        return to_milliseconds(origin + timedelta(seconds=self.machine.boottime()))

    def _judge(self, system_origin: datetime) -> None:
        before = self._origin
        boottime = self.machine.boottime()
        if abs(system_origin - before) <= TOLERANCE:
            self._set_at = None
        elif self._set_at is None:
            self._set_at = boottime
        is_new = self._set_at is not None and boottime - self._set_at < UNCONFIRMED_STEP_SECONDS
        others = [sample.machine for sample in self._others().values()]
        verdict = judge(system_origin, before, others, is_new=is_new)
        step = verdict.origin - before
        if step > TOLERANCE:
            self.passed_over = (self._as_now(before), self._as_now(verdict.origin))
        elif step < -TOLERANCE:
            self.times_set_back += 1
            self.passed_over = None
        self._log_change(system_origin, verdict, step)
        self._origin = verdict.origin
        self._verdict = verdict

    def _log_change(self, system_origin: datetime, verdict: Verdict, step: timedelta) -> None:
        was_right = self._verdict.is_of_machine
        if was_right and not verdict.is_of_machine:
            if verdict.is_settled:
                sides = "the other nodes report a different time"
            else:
                sides = "no other node confirms that this clock is correct"
            ahead = _by(system_origin - verdict.origin, "ahead", "behind")
            log.warning("ignoring this node's system clock: it is %s, and %s", ahead, sides)
        elif verdict.is_of_machine and not was_right:
            log.warning("using this node's system clock again")
        if abs(step) > TOLERANCE:
            log.warning("this node's time was adjusted %s", _by(step, "forward", "back"))


def _by(step: timedelta, ahead: str, behind: str) -> str:
    return f"{ahead if step > timedelta() else behind} by {timedelta(seconds=round(abs(step).total_seconds()))}"


def _are_consistent(one: _Sample, other: _Sample) -> bool:
    """Whether two readings are consistent with a clock that was not stepped in between."""
    uncertainty = timedelta(seconds=(one.delay_seconds + other.delay_seconds) / 2, milliseconds=2)
    return (
        abs(one.machine - other.machine) <= uncertainty and abs(one.now - other.now) <= uncertainty
    )
