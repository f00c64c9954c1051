"""The timetable of a job: its scheduled times (ticks), and which of them its calendars allow.

It needs time zone data, so a command must carry its results and never call it while it is applied.
"""

from collections.abc import Hashable, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import date, datetime, timedelta
from functools import cached_property
from itertools import chain, dropwhile, islice, starmap, takewhile
from typing import Self

from msgspec.structs import replace

from croncord.domain.calendar_model import Calendar
from croncord.domain.calendars import business_calendar, closed_by, first_allowed
from croncord.domain.jobs.after_end import after_end_delay
from croncord.domain.model import Job, JobSpec, MovedTimes, timing
from croncord.domain.runs.business_date import business_date, day_start
from croncord.errors import ScheduleError
from croncord.schedule import BusinessCalendar, Origin, Schedule, compile_all, processed_origins
from croncord.schedule.origins import overdue_times

_MILLISECOND = timedelta(milliseconds=1)
_ZONE_SHIFT_MAX = timedelta(hours=3)
_LOOK_BACK_SECONDS = (60, 3600, 86400, 32 * 86400, 400 * 86400)
_LOOK_BACK_TICKS = 100_000
_OVERDUE_MAX = 1440
"""Maximum scheduled times of a job that one change of business days can turn into misfires."""


class Timetable:
    """A job with the calendars that it has at this moment. Computing times can raise ScheduleError.

    Business calendars determine the scheduled times. The job's other calendars only block some of
    them, which are still yielded because each gets a run record.
    """

    def __init__(self, job: Job, calendars: Mapping[str, Calendar]) -> None:
        self.job = job
        self._available = calendars
        self.calendars = _named(calendars, job.spec.calendars)
        self.business_calendars = _named(calendars, job.spec.business_days.calendars)

    @classmethod
    def if_saved(
        cls,
        spec: JobSpec,
        old: Job | None,
        calendars: Mapping[str, Calendar],
        at: datetime,
        new_id: str = "",
    ) -> Self:
        """Return the timetable after saving `spec` over `old`, or as a new job, at that time."""
        if old is not None and (old.spec == spec or timing(old.spec) == timing(spec)):
            return cls(replace(old, spec=spec), calendars)
        return cls.rescheduled(spec, old, calendars, at, new_id)

    @classmethod
    def rescheduled(
        cls,
        spec: JobSpec,
        old: Job | None,
        calendars: Mapping[str, Calendar],
        at: datetime,
        new_id: str = "",
    ) -> Self:
        """Return the timetable of a job whose timing is set at that time, with its `next_due`."""
        job = Job(
            id=old.id if old else new_id,
            version=0,
            spec=spec,
            created_at=old.created_at if old else at,
            updated_at=at,
            updated_by="",
            anchor=at,
            next_due=None,
        )
        if old is None:
            return cls(job, calendars).starting_after(at, None)
        moved = old.moved and replace(old.moved, overdue=())
        if old.spec.business_days != spec.business_days:
            recounted = replace(old, spec=replace(old.spec, business_days=spec.business_days))
            moved = cls(old, calendars).moved_to(cls(recounted, calendars), at).job.moved
        return cls(job, calendars).continuing(old, at, moved)

    @classmethod
    def restored(
        cls, spec: JobSpec, earlier: Job, calendars: Mapping[str, Calendar], at: datetime
    ) -> Self:
        """Return the timetable of a deleted job that is restored then. It catches up nothing."""
        anchor = earlier.anchor if timing(earlier.spec) == timing(spec) else at
        job = replace(earlier, spec=spec, anchor=anchor)
        return cls(job, calendars).continuing(earlier, at, None)

    def continuing(self, old: Job, at: datetime, moved: MovedTimes | None) -> Self:
        """Return this timetable as the successor of `old`, whose processed times are not due again."""
        after = max(at, old.decided_until or at)  # times are processed slightly in advance
        new = self.starting_after(after, moved)
        before = type(self)(old, self._available)
        due = new.job.next_due
        stored = old.next_due
        if after_end_delay(old.spec):
            return new
        if old.spec.timezone != self.job.spec.timezone:
            with suppress(ScheduleError):  # the edit may repair an unusable time zone
                return new.in_new_zone(before, after)
            return new
        # The remaining cases are stored times that were computed with unknown time zone rules.
        with suppress(ScheduleError):  # the edit may repair an unusable schedule
            if due is not None and due > after and before.ran_early(due):
                return self.starting_after(due, moved)
            if stored is not None and after < stored and (due is None or stored < due):
                meant = before.meant_by(stored)
                if meant <= after and self.first_after(meant - _MILLISECOND) == meant:
                    return self._with(moved=new.job.moved, next_due=stored)
        return new

    def in_new_zone(self, before: Self, after: datetime) -> Self:
        """Return the timetable in which a job with one run a day neither repeats nor loses one."""
        old = before.job
        spec = self.job.spec
        is_interval = any("@every" in it.lower() for it in spec.schedule)
        if is_interval or timing(replace(old.spec, timezone=spec.timezone)) != timing(spec):
            return self
        due = self.job.next_due
        due_date = business_date(spec, due) if due else date.max
        pending_date = business_date(old.spec, old.next_due) if old.next_due else date.max
        done_date = business_date(old.spec, old.decided_until) if old.decided_until else date.min
        # Today's 09:00 has run in Berlin, and is still to come in New York.
        if due and due_date < pending_date and due_date <= done_date and self._runs_once(due_date):
            return self.starting_after(due, self.job.moved)
        # Today's 09:00 has passed in Berlin, so that run keeps its time in New York.
        if old.next_due and pending_date < due_date and before._runs_once(pending_date):
            passed = self.last_until(after)
            is_lost = passed is not None and passed >= old.created_at
            if is_lost and after < old.next_due and (due is None or old.next_due < due):
                return self._with(moved=self.job.moved, next_due=old.next_due)
        return self

    def _runs_once(self, day: date) -> bool:
        spec = self.job.spec
        start = day_start(spec, day) - _MILLISECOND
        end = day_start(spec, day + timedelta(days=1)) - _MILLISECOND
        return len(self.schedule.between(start, end, 2)) == 1

    def is_left_out(self, tick: datetime) -> bool:
        """Whether the job's next time was set past this one, as after a change of time zone."""
        job = self.job
        processed = max(job.anchor, job.decided_until or job.anchor)
        return job.next_due is not None and processed < tick < job.next_due

    def upcoming(self, now: datetime) -> Iterator[datetime]:
        """Like `after`, but begin with `next_due`, which a change of time zone can set apart."""
        job = self.job
        is_ahead = job.decided_until is not None and job.decided_until > now
        if job.next_due is None or job.next_due <= now or is_ahead or after_end_delay(job.spec):
            return self.after(now)
        return self.from_next_due()

    def ran_early(self, tick: datetime) -> bool:
        """Whether the last processed time, from unknown time zone rules, stands for this later one."""
        last = self.job.decided_until
        due = self.job.next_due
        if last is None or not last < tick <= last + _ZONE_SHIFT_MAX or (due and due <= tick):
            return False
        return not self.has(last) and self.first_after(last) == tick

    def moved_to(self, new: Self, at: datetime) -> Self:
        """Return `new`, the same job with other business days, continuing where this one is.

        No processed time becomes due again, and an unprocessed one that moves into the past stays
        due. If the job had a run at that past time, both count as one.
        """
        job = self.job
        until = max(at, self.job.decided_until or at)
        if job.next_due is not None:
            until = min(until, job.next_due - _MILLISECOND)
        pending = self._overdue(job.next_due)
        if job.moved and job.moved.overdue:
            until = max(until, job.moved.until)
        target = new.without_moves().schedule
        found = islice(overdue_times(self.schedule, target, until), _OVERDUE_MAX)
        overdue = {it for it in found if not self.has(it)}
        moved = MovedTimes(
            until=until,
            processed=tuple(
                it[:] for it in sorted(processed_origins(self.schedule, target, until))
            ),
            overdue=tuple(sorted(overdue)),
        )
        return new.starting_after(until, moved, pending)

    def starting_after(
        self, after: datetime, moved: MovedTimes | None, pending: Sequence[datetime] = ()
    ) -> Self:
        """Return the timetable with these moves and its first unprocessed time as `next_due`."""
        if moved is not None:
            plain = self.without_moves()
            kept = (it for it in moved.overdue if plain.first_after(it - _MILLISECOND) == it)
            moved = replace(moved, overdue=tuple(sorted({*kept, *pending})))
        start = moved.overdue[0] if moved and moved.overdue else after + _MILLISECOND
        timetable = self._with(moved=moved, next_due=start)
        return self._with(moved=moved, next_due=next(timetable.undecided(), None))

    def without_moves(self) -> Self:
        """Return the timetable as if the job had always had its current business days."""
        return self._with(moved=None)

    def _with(self, moved: MovedTimes | None, **fields: object) -> Self:
        return type(self)(replace(self.job.with_moved(moved), **fields), self._available)

    @cached_property
    def business(self) -> BusinessCalendar:
        specs = tuple(it.spec for it in self.business_calendars)
        return business_calendar(self.job.spec.business_days.week, specs)

    @cached_property
    def schedule(self) -> Schedule:
        """All expressions of the job, without `start_at` and `end_at`. A heartbeat job has none."""
        spec = self.job.spec
        return self._compile(("@manual",) if spec.heartbeat else spec.schedule)

    def with_external_runs(self) -> Self:
        """Return the timetable in which a heartbeat job has the times of its expected pings."""
        if not self.job.spec.heartbeat:
            return self
        return self._with(moved=None, spec=replace(self.job.spec, heartbeat=False))

    @property
    def key(self) -> Hashable:
        """A cache key that only timetables with the same scheduled and allowed times share."""
        spec = self.job.spec
        times = self.job.next_due if after_end_delay(spec) else self.schedule
        return times, spec.start_at, spec.end_at, *(it.spec for it in self.calendars)

    def after(self, instant: datetime) -> Iterator[datetime]:
        """Yield the scheduled times strictly after `instant`, in order, within the job's dates.

        A time exactly at `start_at` is yielded. One exactly at `end_at` is not, so it gets no
        record.
        """
        spec = self.job.spec
        if spec.start_at is not None:
            instant = max(instant, spec.start_at - _MILLISECOND)
        for tick in self.schedule.iterate(instant):
            if spec.end_at is not None and tick >= spec.end_at:
                return
            yield tick

    def first_after(self, instant: datetime) -> datetime | None:
        return next(self.after(instant), None)

    def has(self, tick: datetime) -> bool:
        """Whether an expression is due at that time, regardless of the job's dates."""
        return self.schedule.next(tick - _MILLISECOND) == tick

    def meant_by(self, stored: datetime) -> datetime:
        """Return the scheduled time that a stored one from unknown time zone rules stands for."""
        job = self.job
        if stored < job.anchor or after_end_delay(job.spec) or self.has(stored):
            return stored
        near = self.between(stored - _ZONE_SHIFT_MAX, stored + _ZONE_SHIFT_MAX + _MILLISECOND)
        return min(near, key=lambda it: (abs(it - stored), it < stored), default=stored)

    def between(self, start: datetime, end: datetime) -> Iterator[datetime]:
        """Yield the scheduled times from `start` to before `end`."""
        if after_end_delay(self.job.spec):  # only its next time is known
            due = self.job.next_due and self.first_allowed(self.job.next_due)
            return iter([due] if due and start <= due < end else [])
        return takewhile(lambda tick: tick < end, self.after(start - _MILLISECOND))

    def last_until(self, instant: datetime) -> datetime | None:
        """Return the last scheduled time at or before `instant`, looking back 400 days."""
        spec = self.job.spec
        end = instant if spec.end_at is None else min(instant, spec.end_at - _MILLISECOND)
        for seconds in _LOOK_BACK_SECONDS:
            start = end - timedelta(seconds=seconds)
            if ticks := self.schedule.between(start, end, _LOOK_BACK_TICKS):
                return None if spec.start_at and ticks[-1] < spec.start_at else ticks[-1]
        return None

    def undecided(self, start: datetime | None = None) -> Iterator[datetime]:
        """Yield the unprocessed scheduled times from `next_due` on, or from a later `start`."""
        job = self.job
        if job.next_due is None:
            return
        done = job.set_back.done if job.set_back else ()
        start = start or job.next_due
        yield from self._overdue(start)
        after = start - _MILLISECOND
        if job.moved and job.moved.overdue:
            after = max(after, job.moved.until)
        yield from (tick for tick in self.after(after) if tick not in done)

    def from_next_due(self) -> Iterator[datetime]:
        """Like `undecided`, but `next_due` counts even if other rules have produced it."""
        due = self.job.next_due
        return chain([due] if due else [], dropwhile(lambda tick: tick == due, self.undecided()))

    def _overdue(self, start: datetime | None) -> list[datetime]:
        moved = self.job.moved
        return [it for it in moved.overdue if it >= start] if moved and start else []

    def blocked_by(self, instant: datetime) -> str:
        """Return the name of the first calendar that blocks the instant; empty if none does."""
        return closed_by(self.calendars, instant)

    def allows(self, instant: datetime) -> bool:
        return not self.blocked_by(instant)

    def first_allowed(self, instant: datetime) -> datetime | None:
        """Return when an `@after-end` run that is due at `instant` may start, or is tried again."""
        return first_allowed(self.job.spec, self.calendars, instant)

    def previous_business_day(self, day: date) -> date | None:
        """Return the last business day before `day`, or None if there is none in two years."""
        return self.business.previous_business_day(day)

    def parameter_values(self, tick: datetime) -> dict[str, str]:
        """Return the `by_schedule` parameter values of the schedules that are due at `tick`.

        If several schedules are due at once, the later one in the job's list wins.
        """
        parameters = [it for it in self.job.spec.parameters if it.by_schedule]
        if not parameters:
            return {}
        values: dict[str, str] = {}
        is_alone = len(self.job.spec.schedule) == 1
        for text in self.job.spec.schedule:
            own = {it.name: it.by_schedule[text] for it in parameters if text in it.by_schedule}
            if own and (is_alone or self._compile([text]).next(tick - _MILLISECOND) == tick):
                values |= own
        return values

    def _compile(self, expressions: Sequence[str]) -> Schedule:
        job = self.job
        return compile_all(
            expressions,
            job.spec.timezone,
            job.spec.dst,
            anchor=job.anchor,
            created_at=job.created_at,
            hash_key=job.id,
            business=self.business,
            processed=frozenset(starmap(Origin, job.moved.processed if job.moved else ())),
        )


def _named(calendars: Mapping[str, Calendar], names: Sequence[str]) -> list[Calendar]:
    return [calendars[name] for name in names if name in calendars]
