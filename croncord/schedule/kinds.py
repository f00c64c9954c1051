"""Schedule classes, each of which maps an instant to the next scheduled time.

- CronSchedule: cron, an alias such as @daily, @oncalendar or @rrule
- EverySchedule: @every 90s, anchor + k * period in elapsed time, unaffected by DST
- AtSchedule: @at 2027-01-01T00:00:00Z, one instant
- ManualSchedule: @manual and @after-end, which have no times of their own
- UnionSchedule: several schedules, one run per instant

Arguments are aware datetimes. Results are whole seconds in UTC, from 1970 to the end of 2199.
"""

import heapq
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from functools import lru_cache
from itertools import pairwise
from typing import ClassVar

from croncord.errors import ScheduleError
from croncord.schedule.cron import END_YEAR
from croncord.schedule.rules import ClockRule, WallTimes, changeover, next_instant
from croncord.schedule.zones import Zone

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_SECOND = timedelta(seconds=1)
_END = (datetime(END_YEAR, 1, 1, tzinfo=UTC) - _EPOCH) // _SECOND


def to_seconds(instant: datetime) -> int:
    """Return Unix seconds, rounded down. Raises ScheduleError for a naive datetime."""
    if instant.tzinfo is None:
        raise ScheduleError("the time has no UTC offset", field="after", hint="Add Z or +01:00.")
    return (instant - _EPOCH) // _SECOND


def to_datetime(seconds: int) -> datetime:
    """Inverse of `to_seconds`."""
    return _EPOCH + timedelta(seconds=seconds)


class Schedule:
    """Base class of schedules. Equal schedules have the same times, so jobs can share one.

    Equality and hash use `key`: the kind, normalized text, time zone and DST policy.
    """

    __slots__ = ("_hash", "key")

    fires_by_itself: ClassVar[bool] = True

    def __init__(self, key: tuple[object, ...]) -> None:
        self.key = (type(self).__name__, *key)
        self._hash = hash(self.key)

    def next(self, after: datetime) -> datetime | None:
        """Return the first due instant strictly after `after`, or None if there is none.

        None also means "not within 40 years". Raises ScheduleError if `after` is naive.
        """
        found = self.next_second(max(to_seconds(after), -1))
        return None if found is None else to_datetime(found)

    def between(self, after: datetime, until: datetime, limit: int) -> list[datetime]:
        """Return due instants in (`after`, `until`], the earliest `limit` of them."""
        found: list[datetime] = []
        last = min(to_seconds(until), _END - 1)
        at: int | None = max(to_seconds(after), -1)
        while len(found) < limit and at is not None and at < last:
            at = self.next_second(at)
            if at is not None and at <= last:
                found.append(to_datetime(at))
        return found

    def iterate(self, after: datetime) -> Iterator[datetime]:
        """Lazily yield the scheduled times strictly after `after`."""
        at = self.next(after)
        while at is not None:
            yield at
            at = _following(self, at)

    def rules_as_of(self, tick: datetime) -> datetime:
        """Return when the time zone rules that a scheduled time follows were current."""
        return tick

    def next_second(self, after: int) -> int | None:
        """Like `next`, in Unix seconds."""
        found = self._search(after) if after < _END else None
        return found if found is not None and found < _END else None

    def _search(self, after: int) -> int | None:
        raise NotImplementedError

    def __eq__(self, other: object) -> bool:
        return self is other or (isinstance(other, Schedule) and self.key == other.key)

    def __hash__(self) -> int:
        return self._hash

    def __repr__(self) -> str:
        return f"<{' '.join(str(part) for part in self.key)}>"


@lru_cache(maxsize=2048)
def _following(schedule: Schedule, time: datetime) -> datetime | None:
    """Return the next time. After an outage, all jobs with one schedule ask for the same ones."""
    return schedule.next(time)


class CronSchedule(Schedule):
    """Wall times in a time zone, with a DST rule."""

    __slots__ = ("_changeovers", "rule", "table", "zone")

    def __init__(
        self,
        key: tuple[object, ...],
        table: WallTimes,
        zone: Zone,
        rule: ClockRule,
        past_updates: int = 0,
    ) -> None:
        """`past_updates` of the zone's rules came before the job, which had no runs to protect."""
        super().__init__((*key, past_updates) if past_updates else key)
        self.table = table
        self.zone = zone
        self.rule = rule
        self._changeovers: list[tuple[Zone, int, int]] = []
        """The rules before each update, its time, and how long this schedule has followed them."""
        last = 0
        for (old, updated_at), (new, _) in pairwise((*zone.earlier, (zone, 0))):
            last = max(last, updated_at)
            if len(self._changeovers) >= past_updates:
                last = changeover(table, old, new, last)
            self._changeovers.append((old, updated_at, last))

    def rules_as_of(self, tick: datetime) -> datetime:
        for _, updated_at, last in self._changeovers:
            if updated_at < to_seconds(tick) <= last:
                return to_datetime(updated_at)
        return tick

    def _search(self, after: int) -> int | None:
        for old, _, last in self._changeovers:
            if after < last:
                found = next_instant(self.table, old, self.rule, after)
                if found is not None and found <= last:
                    return found
                after = last
        return next_instant(self.table, self.zone, self.rule, after)


class EverySchedule(Schedule):
    """A fixed interval: due at `anchor` and every `period` seconds after it."""

    __slots__ = ("anchor", "period")

    def __init__(self, period: int, anchor: int) -> None:
        super().__init__((period, anchor))
        self.period = period
        self.anchor = anchor

    def _search(self, after: int) -> int | None:
        if after < self.anchor:
            return self.anchor
        return self.anchor + ((after - self.anchor) // self.period + 1) * self.period


class AtSchedule(Schedule):
    """A one-time schedule."""

    __slots__ = ("instant",)

    def __init__(self, instant: int) -> None:
        super().__init__((instant,))
        self.instant = instant

    def _search(self, after: int) -> int | None:
        return self.instant if after < self.instant else None


class ManualSchedule(Schedule):
    """A schedule that is never due."""

    __slots__ = ()

    fires_by_itself = False

    def __init__(self) -> None:
        super().__init__(())

    def _search(self, after: int) -> int | None:
        del after
        return None


class UnionSchedule(Schedule):
    """The union of several schedules. Coinciding times give one run."""

    __slots__ = ("members",)

    def __init__(self, members: frozenset[Schedule]) -> None:
        super().__init__((members,))
        self.members = members

    def rules_as_of(self, tick: datetime) -> datetime:
        earlier = ((it.rules_as_of(tick), it) for it in self.members)
        due = (at for at, it in earlier if at < tick and it.next(tick - _SECOND) == tick)
        return min(due, default=tick)

    def _search(self, after: int) -> int | None:
        found = (m.next_second(after) for m in self.members)
        return min((f for f in found if f is not None), default=None)

    def between(self, after: datetime, until: datetime, limit: int) -> list[datetime]:
        streams = [m.between(after, until, limit) for m in self.members]
        return list(dict.fromkeys(heapq.merge(*streams)))[:limit]
