"""Evaluation of calendars, which allow or block scheduled runs.

A calendar covers days (dates, yearly dates, ranges, weekdays), times of day, or both, in which case
the times apply only on those days. It also covers its periods, which come from imported files. A
`blackout` calendar blocks runs during the covered times, and an `allowed` calendar blocks them at
all other times. A run must pass all calendars of its job.
"""

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import MAXYEAR, MINYEAR, UTC, date, datetime, time, timedelta
from functools import cached_property, lru_cache
from operator import itemgetter
from typing import Any, Final, NamedTuple
from zoneinfo import ZoneInfo

from msgspec.structs import replace

from croncord.domain.calendar_model import Calendar, CalendarSpec, Period
from croncord.domain.fields import read_fields, utc_milliseconds
from croncord.domain.model import JobSpec
from croncord.errors import FieldError, Invalid, ScheduleError
from croncord.schedule import BusinessCalendar, parse_week, zone_info, zone_names


class Hours(NamedTuple):
    """A time range within one day, in the calendar's time zone."""

    start: datetime
    end: datetime

    @property
    def is_day(self) -> bool:
        """Whether the range covers the whole day."""
        return self.end - self.start == _DAY


WEEKDAYS = ("mon", "tue", "wed", "thu", "fri", "sat", "sun")
_DAY = timedelta(days=1)
DAYS_AHEAD: Final = 366
_SEARCHED_MAX: Final = 200
_CLOSED_MAX = 2000


def closed_by(calendars: Iterable[Calendar], instant: datetime) -> str:
    """Return the name of the first calendar that blocks the instant; empty if none does."""
    for calendar in calendars:
        if names(calendar.spec, instant) is (calendar.spec.kind == "blackout"):
            return calendar.spec.name
    return ""


def names(spec: CalendarSpec, instant: datetime) -> bool:
    """Whether the calendar covers the instant."""
    if any(period.start <= instant < period.end for period in spec.periods):
        return True
    local = instant.astimezone(zone_info(spec.timezone, as_of=instant))
    if not spec.times:
        return _covers_day(spec, local.date())
    any_day = not spec.dates and not spec.weekdays
    days = (_day_of(text, local) for text in spec.times)
    return any(day is not None and (any_day or _covers_day(spec, day)) for day in days)


@lru_cache(maxsize=1024)
def business_calendar(week: str, calendars: tuple[CalendarSpec, ...]) -> BusinessCalendar:
    """Return the days of `week` whose 12:00 no calendar blocks. Raises ScheduleError."""
    return BusinessCalendar(parse_week(week), _HolidayTest(calendars) if calendars else None)


@lru_cache(maxsize=1024)
def needs_dates(spec: CalendarSpec, today: date) -> bool:
    """Whether a business calendar covers the 12:00 of no date in the next twelve months."""
    if spec.kind == "blackout" and (spec.dates or spec.periods):
        # Weekends must not hide that the holidays have run out.
        spec = replace(spec, weekdays=(), times=spec.times if spec.dates else ())
    covered = _Holidays(replace(spec, kind="blackout"))
    return not any(today + number * _DAY in covered for number in range(DAYS_AHEAD))


@dataclass(frozen=True)
class _HolidayTest:
    """Equal for equal calendars, so that compiled schedules are shared."""

    calendars: tuple[CalendarSpec, ...]

    @cached_property
    def _holidays(self) -> list["_Holidays"]:
        return [*map(_Holidays, self.calendars)]

    def __call__(self, day: date) -> bool:
        return any(day in it for it in self._holidays)


class _Holidays:
    """The dates whose 12:00 a calendar blocks. Indexed, because a search can cover 40 years."""

    def __init__(self, spec: CalendarSpec) -> None:
        self._spec = spec
        self._noon = time(12, tzinfo=zone_info(spec.timezone))
        self._periods = _merge_ranges((it.start, it.end) for it in spec.periods)
        self._yearly = {text for text in spec.dates if len(text) == len("12-25")}
        dates = (text.split("/") for text in spec.dates if text not in self._yearly)
        self._dates = _merge_ranges(
            (datetime.fromisoformat(it[0]), datetime.fromisoformat(f"{it[-1]}T23:59"))
            for it in dates
        )
        noon = datetime.combine(date.max, self._noon)
        starts = (_day_of(text, noon) for text in spec.times or ("00:00-24:00",))
        self._offsets = {noon.date() - day for day in starts if day}
        """How many days earlier the time ranges that contain 12:00 start."""

    def __contains__(self, day: date) -> bool:
        is_covered = _is_within(self._periods, datetime.combine(day, self._noon)) or any(
            self._has_times_on(day - offset) for offset in self._offsets
        )
        return is_covered is (self._spec.kind == "blackout")

    def _has_times_on(self, day: date) -> bool:
        spec = self._spec
        if not spec.dates and not spec.weekdays:
            return bool(spec.times)
        return (
            WEEKDAYS[day.weekday()] in spec.weekdays
            or day.isoformat()[5:] in self._yearly
            or _is_within(self._dates, datetime.combine(day, time()))
        )


def _is_within(ranges: list[tuple[datetime, datetime]], at: datetime) -> bool:
    index = bisect_right(ranges, at, key=itemgetter(0))
    return index > 0 and at < ranges[index - 1][1]


def closed_until(spec: CalendarSpec, instant: datetime) -> datetime:
    """Return a time until which a calendar that blocks this instant keeps blocking.

    The result is a lower bound, at most a year ahead. At a DST change, the earlier interpretation
    of a local time is used.
    """
    zone = zone_info(spec.timezone)
    local = instant.astimezone(zone)
    if local.utcoffset() != local.replace(fold=1 - local.fold).utcoffset():
        return instant  # in the repeated hour of a DST change
    wall = local.replace(tzinfo=None)
    first = wall.date()
    is_allowed = spec.kind == "allowed"
    for day, hours in named_hours(spec, first, DAYS_AHEAD):
        for part in hours:
            if part.start > wall:
                return _earliest(part.start if is_allowed else wall, zone)
            wall = wall if is_allowed else max(wall, part.end)
        if not is_allowed and wall.date() == day:
            break
    else:
        wall = datetime.combine(first + DAYS_AHEAD * _DAY, time())
    return _earliest(wall, zone)


def first_allowed(spec: JobSpec, calendars: Sequence[Calendar], at: datetime) -> datetime | None:
    """Return the first time from `at` on that the job's dates and these calendars allow.

    After a year or `_SEARCHED_MAX` blocked periods, return the time from which to search again.
    """
    at = first = max(at, spec.start_at or at)
    for _ in range(_SEARCHED_MAX):
        closed = next((it for it in calendars if closed_by([it], at)), None)
        if closed is None or (at - first).days >= DAYS_AHEAD:
            break
        until = closed_until(closed.spec, at)
        at = until if until > at else at.replace(second=0, microsecond=0) + timedelta(minutes=1)
    return at if spec.end_at is None or at < spec.end_at else None


def _earliest(wall: datetime, zone: ZoneInfo) -> datetime:
    """Return the earlier of the two UTC interpretations of a local time."""
    return min(wall.replace(tzinfo=zone, fold=fold).astimezone(UTC) for fold in (0, 1))


def named_hours(spec: CalendarSpec, first: date, days: int) -> Iterator[tuple[date, list[Hours]]]:
    """Yield `days` days from `first` on, each with its covered time ranges in order."""
    zone = zone_info(spec.timezone)
    begin = datetime.combine(first, time())
    walls = (
        [at.astimezone(zone).replace(tzinfo=None) for at in (period.start, period.end)]
        for period in spec.periods
    )
    near = _merge_ranges(
        (start, end) for start, end in walls if start < begin + days * _DAY and end > begin
    )
    for number in range(days):
        midnight = begin + number * _DAY
        found = [
            (max(start, midnight), min(end, midnight + _DAY))
            for start, end in (*near, *_weekly_hours(spec, midnight))
            if start < midnight + _DAY and end > midnight
        ]
        yield midnight.date(), [Hours(start, end) for start, end in _merge_ranges(found)]


def _weekly_hours(spec: CalendarSpec, midnight: datetime) -> Iterator[tuple[datetime, datetime]]:
    """Yield the ranges that the day and time rules cover on this day and the day before."""
    any_day = bool(spec.times) and not spec.dates and not spec.weekdays
    for begin in (midnight - _DAY, midnight):
        if any_day or _covers_day(spec, begin.date()):
            for text in spec.times or ("00:00-24:00",):
                start, end = (datetime.combine(begin, _time(it)) for it in text.split("-"))
                yield start, end if start < end else end + _DAY


def _merge_ranges(spans: Iterable[tuple[datetime, datetime]]) -> list[tuple[datetime, datetime]]:
    joined: list[tuple[datetime, datetime]] = []
    for start, end in sorted(spans):
        if joined and start <= joined[-1][1]:
            joined[-1] = (joined[-1][0], max(end, joined[-1][1]))
        else:
            joined.append((start, end))
    return joined


def _day_of(times: str, local: datetime) -> date | None:
    """Return the start day of the time range that contains `local`; None if it is outside."""
    start, end = (_time(text) for text in times.split("-"))
    now = local.time().replace(tzinfo=None)
    if start < end:
        return local.date() if start <= now < end else None
    if now >= start:
        return local.date()
    # A range such as 22:00-02:00 belongs to the day on which it starts; 09:00-24:00 ends that day.
    return local.date() - _DAY if now < end else None


def _time(text: str) -> time:
    return time(0) if text == "24:00" else time.fromisoformat(text)


def _covers_day(spec: CalendarSpec, day: date) -> bool:
    if WEEKDAYS[day.weekday()] in spec.weekdays:
        return True
    full = day.isoformat()
    yearly = f"{day:%m-%d}"
    for text in spec.dates:
        first, _, last = text.partition("/")
        if first == yearly or first <= full <= (last or first):
            return True
    return False


def read_calendar(fields: Mapping[str, Any], *, may_be_empty: bool = False) -> CalendarSpec:
    """Build a calendar from its JSON object. Raises Invalid with every invalid field.

    `may_be_empty` is for calendars fetched from a URL, which can be temporarily empty.
    """
    spec = read_fields(CalendarSpec, fields)
    errors = []
    if spec.timezone not in zone_names():
        errors.append(FieldError("timezone", f"{spec.timezone!r} is not a valid time zone"))
    errors += [FieldError("dates", f"{d!r}: {why}") for d in spec.dates if (why := _date_error(d))]
    for text in spec.times:
        start, end = text.split("-")
        if start == end:
            errors.append(
                FieldError(
                    "times",
                    f"{text!r} is not a valid time range: it starts and ends at the same time",
                )
            )
    if any(period.start >= period.end for period in spec.periods):
        errors.append(FieldError("periods", "each period must end after it starts"))
    if not may_be_empty and not (spec.dates or spec.weekdays or spec.times or spec.periods):
        errors.append(
            FieldError("", "a calendar needs at least one of dates, weekdays, times or periods")
        )
    if errors:
        raise Invalid(errors)
    periods = tuple(
        Period(start=utc_milliseconds(p.start), end=utc_milliseconds(p.end)) for p in spec.periods
    )
    return CalendarSpec(
        name=spec.name,
        kind=spec.kind,
        description=spec.description,
        timezone=spec.timezone,
        dates=spec.dates,
        weekdays=tuple(day for day in WEEKDAYS if day in spec.weekdays),
        times=spec.times,
        periods=periods,
    )


def with_days_moved(spec: CalendarSpec, former: CalendarSpec) -> CalendarSpec:
    """Move the whole days that `spec` keeps from `former` into its own time zone.

    A period from midnight to midnight stands for dates, such as a holiday. Other periods keep
    their instants, and so do new ones.
    """
    if spec.timezone == former.timezone:
        return spec
    kept = set(former.periods)
    old_zone = zone_info(former.timezone)
    new_zone = zone_info(spec.timezone)

    def moved(period: Period) -> Period:
        is_endless = period.start.year == MINYEAR or period.end.year == MAXYEAR  # would overflow
        if is_endless or period not in kept:
            return period
        first = period.start.astimezone(old_zone).date()
        end = period.end.astimezone(old_zone).date()
        is_whole = period == _whole_days(first, end, old_zone)
        return _whole_days(first, end, new_zone) if is_whole else period

    return replace(spec, periods=tuple(map(moved, spec.periods)))


def _whole_days(first: date, end: date, zone: ZoneInfo) -> Period:
    return Period(
        start=datetime.combine(first, time(), zone).astimezone(UTC),
        end=datetime.combine(end, time(), zone).astimezone(UTC),
    )


def preview_days(
    week: str, calendars: Iterable[CalendarSpec], closed: Iterable[str]
) -> BusinessCalendar:
    """Return the business days for a preview. Each of `closed` has comma-separated dates.

    Raises Invalid, which names the preview's parameter.
    """
    dates = [text.strip() for entry in closed for text in entry.split(",") if text.strip()]
    if len(dates) > _CLOSED_MAX:
        raise Invalid([FieldError("closed", f"has more than {_CLOSED_MAX} dates; use a calendar")])
    if dates:
        calendars = [*calendars, CalendarSpec(name="closed", dates=tuple(map(_closed_date, dates)))]
    try:
        return business_calendar(week, tuple(calendars))
    except ScheduleError as error:
        raise Invalid([FieldError("business_week", it.message) for it in error.errors]) from None


def _closed_date(text: str) -> str:
    try:
        return date.fromisoformat(text).isoformat()
    except ValueError:
        message = f"{text[:64]!r} is not a date such as 2027-12-24"
        raise Invalid([FieldError("closed", message)]) from None


def _date_error(text: str) -> str:
    first, slash, last = text.partition("/")
    try:
        # 2028 is a leap year, so 02-29 is a valid yearly date.
        start = date.fromisoformat(first if len(first) > len("12-25") else f"2028-{first}")
        end = date.fromisoformat(last) if slash else start
    except ValueError:
        return "this date does not exist"
    return "" if start <= end else "the range ends before it starts"
