"""Parsing of iCalendar files (RFC 5545) into periods, with recurrences expanded.

Only an event's times, version and cancellation matter. `icalendar` parses lines, values and time
zones (IANA names, Windows names and definitions in the file). `dateutil` expands recurrences from
shortly before the window, in wall time, so they keep their hour across DST changes.

A malicious rule may never finish, so `croncord.features.calendars.ical_reader` runs this in a
subprocess with a timeout.
"""

import warnings
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Iterator
from contextlib import contextmanager
from datetime import UTC, date, datetime, time, timedelta, tzinfo
from functools import partial
from itertools import takewhile
from operator import attrgetter
from typing import Final, NamedTuple, TypeVar

from dateutil.rrule import rrulestr  # type: ignore[import-untyped]  # it ships no types
from icalendar import Timezone, vDDDTypes
from icalendar.parser import Contentline
from icalendar.timezone import TZP
from icalendar.timezone.zoneinfo import ZONEINFO

from croncord.domain.calendar_model import PERIODS_MAX, Period
from croncord.errors import FieldError, Invalid, ScheduleError
from croncord.schedule import zone_info
from croncord.text.files import normalize_newlines

BACK: Final = timedelta(days=366)
AHEAD: Final = timedelta(days=5 * 366)

_DAY = timedelta(days=1)
_LONGEST = timedelta(days=100 * 366)
_RELEVANT_PROPERTIES = frozenset(
    {
        "TZID",
        "UID",
        "SEQUENCE",
        "STATUS",
        "DTSTART",
        "DTEND",
        "DURATION",
        "RRULE",
        "RDATE",
        "EXRULE",
        "EXDATE",
        "RECURRENCE-ID",
    }
)
_TOO_MANY = f"with this event, the calendar exceeds the limit of {PERIODS_MAX:,} periods (event occurrences) in five years"
_ENDLESS = "the recurrence rule of this event takes too long to evaluate: the event either repeats far too often or never occurs"
_UNREADABLE = (ValueError, TypeError, KeyError, AttributeError, IndexError, OverflowError)
"""Exceptions that the libraries raise for input that they cannot parse or evaluate."""
_Value = date | timedelta | tuple[datetime, datetime | timedelta]
_T = TypeVar("_T")


class _Property(NamedTuple):
    line: int
    value: str
    zone: str = ""
    """The `TZID` parameter."""
    range: str = ""
    """`THISANDFUTURE` if it also applies to all later occurrences."""


class _Component(NamedTuple):
    """The contents between BEGIN and END."""

    kind: str
    line: int
    properties: dict[str, list[_Property]]

    def first(self, name: str) -> _Property | None:
        return next(iter(self.properties.get(name, ())), None)

    def text(self, name: str) -> str:
        found = self.first(name)
        return "" if found is None else found.value

    @property
    def is_cancelled(self) -> bool:
        return self.text("STATUS").upper() == "CANCELLED"

    @property
    def version(self) -> int:
        """The `SEQUENCE`; 0 if it is missing or not a number."""
        text = self.text("SEQUENCE")
        return int(text) if text.isdecimal() else 0


class _Change(NamedTuple):
    """An override of all later occurrences of a recurring event."""

    since: datetime
    shift: timedelta
    length: timedelta
    """Zero for canceled occurrences."""


class _Begin(NamedTuple):
    """An event's start in the wall time of its zone. All-day events start at midnight."""

    start: datetime
    zone: tzinfo
    is_day: bool

    def wall(self, value: date) -> datetime:
        """Convert to this zone's wall time. A naive value is already in it."""
        if not isinstance(value, datetime):
            return datetime.combine(value, time())
        return value.astimezone(self.zone).replace(tzinfo=None) if value.tzinfo else value

    def listed(self, value: date) -> date:
        """Return the date or wall time that an EXDATE, RECURRENCE-ID or UNTIL value refers to."""
        if isinstance(value, datetime):
            return value.date() if self.is_day else self.wall(value)
        return value

    def instant(self, value: datetime) -> datetime:
        """Convert to UTC, interpreting a naive value in this zone."""
        return (value if value.tzinfo else value.replace(tzinfo=self.zone)).astimezone(UTC)


def read_periods(text: str, timezone: str, now: datetime) -> tuple[Period, ...]:
    """Return the sorted periods from one year ago to five years ahead.

    `timezone` applies to times without a zone and to all-day events. Beyond `PERIODS_MAX`, the
    oldest past periods are dropped. Raises Invalid with the line number.
    """
    text = normalize_newlines(text.removeprefix("\ufeff"))
    if not text.strip():
        raise Invalid([FieldError("text", "is empty")])
    components = list(_components(text))
    zones = {zone.text("TZID"): zone.line for zone in components if zone.kind == "VTIMEZONE"}
    calendar = _Calendar(text, zones, zone_info(timezone), now)
    events = _newest_versions([it for it in components if it.kind == "VEVENT"], calendar)
    replaced: dict[str, set[date]] = defaultdict(set)
    excluded: dict[str, set[date]] = defaultdict(set)
    changes: dict[str, list[_Component]] = defaultdict(list)
    for event in events:
        if any(line.range for line in event.properties.get("RECURRENCE-ID", ())):
            changes[event.text("UID")].append(event)
        with _reporting_line(event):
            replaced[event.text("UID")].update(calendar.named(event, "RECURRENCE-ID"))
            excluded[event.text("UID")].update(calendar.named(event, "EXDATE"))
    past: set[Period] = set()
    upcoming: set[Period] = set()
    for event in events:
        with _reporting_line(event):
            instead_of = calendar.named(event, "RECURRENCE-ID")
            is_gone = not excluded[event.text("UID")].isdisjoint(instead_of)
            if is_gone or event.is_cancelled:
                continue
            series = () if instead_of else replaced[event.text("UID")]
            later = () if instead_of else changes[event.text("UID")]
            for period in calendar.periods(event, series, later):
                (upcoming if period.end > now else past).add(period)
                if len(upcoming) > PERIODS_MAX:
                    raise _line_error(event.line, _TOO_MANY)
    room = PERIODS_MAX - len(upcoming)
    kept = sorted(past, key=attrgetter("end"))[max(0, len(past) - room) :]
    return tuple(sorted((*kept, *upcoming), key=attrgetter("start", "end")))


def _newest_versions(events: Iterable[_Component], calendar: "_Calendar") -> list[_Component]:
    """Drop each event that the file also has with a higher `SEQUENCE`.

    Events with the same `SEQUENCE` all count, because some providers use one `UID` for all holidays.
    """
    newest: dict[Hashable, int] = defaultdict(int)
    identified = []
    for event in events:
        with _reporting_line(event):
            identity = event.text("UID") or event.line, *calendar.named(event, "RECURRENCE-ID")
            newest[identity] = max(newest[identity], event.version)
        identified.append((identity, event))
    return [event for identity, event in identified if event.version == newest[identity]]


@contextmanager
def _reporting_line(event: _Component) -> Iterator[None]:
    """Convert errors to Invalid, with the line on which the event begins."""
    try:
        yield
    except TimeoutError:
        raise _line_error(event.line, _ENDLESS) from None
    except _UNREADABLE as error:
        raise _line_error(
            event.line, f"cannot determine the time of this event: {str(error)[:100]}"
        ) from None


def _components(text: str) -> Iterator[_Component]:
    """Yield each component at its END line, with the relevant properties that have a value."""
    inside: list[_Component] = []
    number = 1
    for number, line in _unfolded_lines(text):
        name = line.partition(":")[0].partition(";")[0].strip().upper()
        kind = line.partition(":")[2].strip().upper() if name in {"BEGIN", "END"} else ""
        if not inside and (name, kind) != ("BEGIN", "VCALENDAR"):
            raise _line_error(
                number, "a calendar must begin with BEGIN:VCALENDAR; is this an iCalendar file?"
            )
        if name == "BEGIN":
            inside.append(_Component(kind, number, defaultdict(list)))
        elif name == "END":
            if inside[-1].kind != kind:
                raise _line_error(
                    number, f"expected END:{inside[-1].kind[:32]}, found END:{kind[:32]}"
                )
            yield inside.pop()
        elif name in _RELEVANT_PROPERTIES and (found := _property(number, line)).value:
            inside[-1].properties[name].append(found)
    if inside:
        raise _line_error(number, "the file is truncated: END:VCALENDAR is missing")


def _unfolded_lines(text: str) -> Iterator[tuple[int, str]]:
    """Yield each non-empty unfolded line with its number."""
    whole = ""
    first = 1
    for number, line in enumerate(text.split("\n"), 1):
        if line[:1] in {" ", "\t"}:
            whole += line[1:]
            continue
        if whole.strip():
            yield first, whole
        whole = line
        first = number
    if whole.strip():
        yield first, whole


def _property(number: int, line: str) -> _Property:
    _, parameters, value = _parse(number, line, Contentline(line).raw_parts)  # type: ignore[no-untyped-call]
    zone = str(parameters.get("TZID", ""))
    return _Property(number, value.strip(), zone, str(parameters.get("RANGE", "")).upper())


class _Calendar:
    """Expands the events of a file within the time window, and resolves their time zones."""

    def __init__(self, text: str, zones: dict[str, int], here: tzinfo, now: datetime) -> None:
        self._text = text
        self._own_zones = zones
        """The line on which each VTIMEZONE definition starts."""
        self._zones: dict[str, tzinfo] = {}
        self._here = here
        self._after = now - BACK
        self._until = now + AHEAD

    def periods(
        self, event: _Component, replaced: Iterable[date], later: Iterable[_Component]
    ) -> Iterator[Period]:
        """Yield an event's periods in the window, except those that start at a time in `replaced`.

        `later` are the THISANDFUTURE overrides of a recurring event.
        """
        if (line := event.first("DTSTART")) is None:
            return
        begin = self._begin(line)
        length = self._length(event, begin)
        changes = sorted(self._changes(later, begin))
        moved = max((abs(change.shift) for change in changes), default=timedelta(0))
        longest = max(length, *(change.length for change in changes), timedelta(0))
        low = self._after.replace(tzinfo=None) - longest - moved - _DAY
        high = self._until.replace(tzinfo=None) + moved + _DAY
        starts = {begin.start}
        for line in event.properties.get("RRULE", ()):
            starts.update(self._series(line, begin, low, high))
        for line in event.properties.get("RDATE", ()):
            for value in self._values(line):
                if isinstance(value, tuple):
                    first, end = value
                    last = first + end if isinstance(end, timedelta) else end
                    yield from self._between(begin.instant(first), begin.instant(last))
                elif isinstance(value, date):
                    listed = begin.listed(value)
                    hour = listed if isinstance(listed, datetime) else begin.start
                    starts.add(datetime.combine(listed, hour.time()))
        left_out = {begin.listed(it) for it in (*replaced, *self.named(event, "EXDATE"))}
        for line in event.properties.get("EXRULE", ()):
            left_out.update(self._series(line, begin, low, high))
        for start in starts:
            if low <= start <= high and left_out.isdisjoint((start, start.date())):
                change = _Change(start, timedelta(0), length)
                change = next((it for it in reversed(changes) if it.since < start), change)
                first = start + change.shift
                yield from self._between(begin.instant(first), begin.instant(first + change.length))

    def _changes(self, later: Iterable[_Component], begin: _Begin) -> Iterator[_Change]:
        """Yield the THISANDFUTURE overrides, which shift later occurrences by their own offset."""
        for event in later:
            known = begin.listed(self.named(event, "RECURRENCE-ID")[0])
            hour = known if isinstance(known, datetime) else begin.start
            since = datetime.combine(known, hour.time())
            if event.is_cancelled:
                yield _Change(since, timedelta(0), timedelta(0))
            elif (line := event.first("DTSTART")) is not None:
                shift = begin.wall(self.moments(line)[0]) - since
                yield _Change(since, shift, self._length(event, self._begin(line)))

    def named(self, event: _Component, name: str) -> list[date]:
        """Return the dates and times of all properties with that name. Raises Invalid."""
        return [it for line in event.properties.get(name, ()) for it in self.moments(line)]

    def moments(self, line: _Property) -> list[date]:
        """Return the dates and times of a property. Raises Invalid."""
        if line.range not in {"", "THISANDFUTURE"}:
            message = f"an override with a range other than THISANDFUTURE (RANGE={line.range[:32]})"
            raise _line_error(line.line, f"{message} is not supported")
        found = [value for value in self._values(line) if isinstance(value, date)]
        if not found:
            raise _line_error(line.line, f"{line.value[:64]!r} is not a valid date or time")
        return found

    def _begin(self, line: _Property) -> _Begin:
        value = self.moments(line)[0]
        if not isinstance(value, datetime):
            return _Begin(datetime.combine(value, time()), self._here, is_day=True)
        return _Begin(value.replace(tzinfo=None), value.tzinfo or self._here, is_day=False)

    def _between(self, begins: datetime, ends: datetime) -> Iterator[Period]:
        if begins < ends and begins < self._until and ends > self._after:
            yield Period(start=begins, end=ends)

    def _length(self, event: _Component, begin: _Begin) -> timedelta:
        length = timedelta(0)
        if (end := event.first("DTEND")) is not None:
            length = begin.wall(self.moments(end)[0]) - begin.start
        elif (lasts := event.first("DURATION")) is not None:
            value = self._values(lasts)[0]
            if not isinstance(value, timedelta):
                raise _line_error(
                    lasts.line, f"{lasts.value[:64]!r} is not a duration such as PT2H"
                )
            length = value
        # Some programs give an all-day event no length, and some events no real end.
        return min(max(length, _DAY if begin.is_day else timedelta(0)), _LONGEST)

    def _series(
        self, line: _Property, begin: _Begin, low: datetime, high: datetime
    ) -> Iterator[datetime]:
        """Yield the start times of a recurrence rule from `low` to `high`."""
        fields = _rule_parts(line.value)
        if until := fields.pop("UNTIL", ""):
            last = begin.listed(self.moments(line._replace(value=until))[0])
            end = last if isinstance(last, datetime) else datetime.combine(last, time.max)
            high = min(high, end)
        if high < low or high < begin.start:
            return
        rule = _parse(line.line, line.value, lambda: _rule(fields, begin.start, low))
        for start in rule:
            if start > high:
                return
            if start >= low:
                yield start

    def _values(self, line: _Property) -> list[_Value]:
        found = []
        for part in line.value.upper().removesuffix(",").split(","):
            text = part.strip()
            # Dates have no zone, and a time that ends in Z is in UTC.
            is_local = text[:1].isdigit() and "T" in text and not text.endswith("Z")
            zone = self._zone(line) if line.zone and is_local else None
            found.append(_parse(line.line, text, partial(vDDDTypes.from_ical, text, timezone=zone)))
        return found

    def _zone(self, line: _Property) -> tzinfo:
        """Resolve a property's TZID. Raises Invalid."""
        name = line.zone
        if name not in self._zones:
            with warnings.catch_warnings():
                warnings.simplefilter("ignore")  # it warns when it matches a suffix of the name
                found = _KNOWN_ZONES.timezone(name)
            if found is None and name in self._own_zones:
                found = _parse(self._own_zones[name], name, lambda: self._own_zone(name))
            if found is None:
                message = f"the time zone {name[:64]!r} is unknown and is not defined in the file"
                raise _line_error(line.line, message)
            self._zones[name] = found
        return self._zones[name]

    def _own_zone(self, name: str) -> tzinfo:
        lines = self._text.split("\n")[self._own_zones[name] - 1 :]
        definition = takewhile(lambda line: line.strip().upper() != "END:VTIMEZONE", lines)
        component = Timezone.from_ical("\n".join([*definition, "END:VTIMEZONE"]))
        assert isinstance(component, Timezone)
        zone: tzinfo = component.to_tz()
        return zone


class _TzdataZones(ZONEINFO):
    """Provides the same zone data that jobs use, which is identical on every host."""

    def timezone(self, name: str) -> tzinfo | None:
        try:
            return zone_info(name)
        except ScheduleError:
            return None


_KNOWN_ZONES = TZP(_TzdataZones())


def _rule_parts(rule: str) -> dict[str, str]:
    """Return the parts of a recurrence rule that restrict it."""
    parts = {}
    for part in rule.upper().replace(" ", "").split(";"):
        name, equals, value = part.partition("=")
        is_empty = not name or (equals and not value)
        # Some programs write COUNT=-1 or COUNT=0 for a series without a limit.
        is_unlimited = name == "COUNT" and value in {"-1", "0"}
        if not is_empty and not is_unlimited and not name.startswith("X-"):
            parts[name] = value
    return parts


def _rule(fields: dict[str, str], start: datetime, low: datetime) -> Iterable[datetime]:
    """Return a rule's occurrences. Without COUNT, skip ahead to shortly before `low`."""
    interval = int(fields.get("INTERVAL", "1"))
    if interval < 1:
        raise ValueError("INTERVAL must be at least 1")
    if int(fields.get("COUNT", "1")) < 1:
        raise ValueError("COUNT must be at least 1")
    if "COUNT" not in fields and start < low:
        if fields["FREQ"] not in {"MONTHLY", "YEARLY"}:
            step = timedelta(days=interval * (7 if fields["FREQ"] == "WEEKLY" else 1))
            start += (low - start) // step * step
        elif (start.month, start.day) != (2, 29):
            years = (low.year - 1 - start.year) // interval * interval
            start = start.replace(year=start.year + max(0, years))
    text = ";".join("=".join(field) for field in fields.items())
    rule: Iterable[datetime] = rrulestr(text, dtstart=start)
    return rule


def _parse(line: int, text: str, read: Callable[[], _T]) -> _T:
    """Call `read`, and convert a parser error to Invalid with the line number."""
    try:
        return read()
    except _UNREADABLE as error:
        raise _line_error(line, f"{text[:64]!r} cannot be parsed: {str(error)[:100]}") from None


def _line_error(line: int, message: str) -> Invalid:
    return Invalid([FieldError("text", f"line {line}: {message}")])
