"""The time zones that this process uses, as intervals of constant UTC offset.

Instants are Unix seconds; "wall" values are instant + offset.
"""

import re
from bisect import bisect_right
from collections.abc import Iterator, Mapping
from datetime import datetime
from functools import cached_property, lru_cache
from types import MappingProxyType
from typing import Final, NamedTuple
from zoneinfo import ZoneInfo

from croncord.errors import ScheduleError
from croncord.schedule.zone_files import (
    Release,
    ZoneFile,
    bundled_release,
    newer_host_release,
    parse_zone,
)
from croncord.text.parsing import close_matches, similarity

DAY = 86400
UTC_NAMES: Final = frozenset({"UTC", "Etc/UTC"})
_REACH = 400 * DAY
_HOST_DEPENDENT = {"localtime", "posixrules", "factory"}


class Edition(NamedTuple):
    """A zone's file that the cluster used until an update."""

    data: bytes
    until: int


class Rules:
    """The cluster's rules for the zones that it uses, and this machine's newest for the others."""

    def __init__(self) -> None:
        self._shared: Mapping[str, tuple[bytes, tuple[Edition, ...]]] = {}
        self._loaded: dict[str, Zone] = {}
        self._names: tuple[str, ...] = ()

    @cached_property
    def host(self) -> Release | None:
        return newer_host_release()

    def use_host(self, host: Release | None) -> None:
        if host != self.host:
            self.host = host
            self._loaded = {}
            self._names = ()

    def use_shared(self, zones: Mapping[str, tuple[bytes, tuple[Edition, ...]]]) -> None:
        """Set each zone's current file and its earlier editions, oldest first."""
        self._shared = zones
        self._loaded = {}
        self._names = ()

    def names(self) -> tuple[str, ...]:
        if names := self._names:
            return names
        found = {
            *bundled_release().targets,
            *self._shared,
            *(self.host.targets if self.host else ()),
        }
        names = self._names = tuple(sorted(it for it in found if it.lower() not in _HOST_DEPENDENT))
        return names

    def local_file(self, name: str) -> ZoneFile | None:
        return (self.host and self.host.read(name)) or bundled_release().read(name)

    def zone(self, name: str) -> "Zone":
        loaded = self._loaded  # a thread must not add old rules to the cache of the new ones
        if name not in loaded:
            if name in self._shared:
                loaded[name] = _zone(name, *self._shared[name])
            elif name in self.names() and (file := self.local_file(name)):
                loaded[name] = _zone(name, file.data, ())
            else:
                raise _unknown(name)
        return loaded[name]


RULES: Final = Rules()


def tzdata_version() -> str:
    """Return this machine's newest IANA release, such as `2026f`."""
    return (RULES.host or bundled_release()).version


def zone_names() -> tuple[str, ...]:
    """Return the zone names that a job can use, sorted."""
    return RULES.names()


def zone(name: str) -> "Zone":
    """Return a shared `Zone`. Raises ScheduleError on field `timezone` if the name is unknown."""
    if not isinstance(name, str):
        raise _unknown(name)
    return RULES.zone(name)


def zone_info(name: str, as_of: datetime | None = None) -> ZoneInfo:
    """Like `zone`. With `as_of`, return the rules that the cluster used at that time."""
    place = zone(name)
    return place.as_of(int(as_of.timestamp())).info if as_of and place.earlier else place.info


def zone_in_expression(kind: str, name: str) -> str:
    """Return the zone that an expression names in any case. Raises ScheduleError on `schedule`."""
    found = next((it for it in zone_names() if it.lower() == name.lower()), None)
    if found is None:
        raise ScheduleError(f"{kind}: {_unknown(name).errors[0].message}", hint=_HINT)
    return found


def _unknown(name: object) -> ScheduleError:
    if not isinstance(name, str) or not name:
        return ScheduleError("a time zone is missing", field="timezone", hint=_HINT)
    if name.lower() in _HOST_DEPENDENT:
        message = f"{name!r} depends on the host; specify a time zone by name"
        return ScheduleError(message, field="timezone", hint=_HINT)
    if offset := _OFFSET.fullmatch(name.strip()):
        question = _fixed(offset[1], int(offset[2]))
    else:
        close = _closest(name)
        question = f"; did you mean {' or '.join(close)}?" if close else ""
    shown = name if len(name) <= 64 else name[:61] + "…"
    return ScheduleError(
        f"{shown!r} is not a known time zone{question}", field="timezone", hint=_HINT
    )


_HINT = "Use an IANA name such as Europe/Berlin, America/New_York or UTC."


_OFFSET = re.compile(r"(?:UTC|GMT)? ?([+-])0?(\d{1,2})(?::?00)?", re.IGNORECASE)
_ABBREVIATIONS = MappingProxyType(
    {
        **dict.fromkeys(("cest", "mez", "mesz"), "Europe/Berlin"),
        "bst": "Europe/London",
        "eest": "Europe/Helsinki",
        "west": "Europe/Lisbon",
        "msk": "Europe/Moscow",
        "ist": "Asia/Kolkata",
        "jst": "Asia/Tokyo",
        **dict.fromkeys(("aest", "aedt"), "Australia/Sydney"),
        **dict.fromkeys(("edt", "et"), "America/New_York"),
        **dict.fromkeys(("cst", "cdt", "ct"), "America/Chicago"),
        **dict.fromkeys(("mdt", "mt"), "America/Denver"),
        **dict.fromkeys(("pst", "pdt", "pt"), "America/Los_Angeles"),
    }
)
"""Abbreviations that are not zone names, and the zone that each usually means."""


def _fixed(sign: str, hours: int) -> str:
    """Suggest the zone for a fixed UTC offset. `Etc/GMT` names have the opposite sign."""
    name = f"Etc/GMT{'-' if sign == '+' else '+'}{hours}"
    if name not in zone_names():
        return "; use a name such as Europe/Berlin"
    return f"; for a fixed UTC{sign}{hours} offset, use {name}; to follow daylight saving time, use a name such as Europe/Berlin"


def _closest(name: str) -> list[str]:
    """Return up to three zones with a full name or city similar to `name`."""
    wanted = name.strip().lower().replace(" ", "_")[:64]
    by_name = {n.lower(): n for n in zone_names()}
    if wanted in by_name or wanted in _ABBREVIATIONS:
        return [by_name.get(wanted) or _ABBREVIATIONS[wanted]]
    by_city: dict[str, list[str]] = {}
    for n in zone_names():
        by_city.setdefault(n.rsplit("/", 1)[-1].lower(), []).append(n)
    found = [n for city in _like(wanted.rsplit("/", 1)[-1], by_city) for n in by_city[city]]
    found += [by_name[n] for n in _like(wanted, by_name)]
    found.sort(key=lambda n: -similarity(n.lower(), wanted))
    return list(dict.fromkeys(found))[:3]


def _like(word: str, among: dict[str, str] | dict[str, list[str]]) -> list[str]:
    return close_matches(word, among, n=3, cutoff=0.8)


class OffsetInterval(NamedTuple):
    """An interval [`start`, `end`) of constant UTC offset."""

    start: int
    end: int
    offset: int
    before: int
    """The previous interval's offset; equal to `offset` at the start of the table or if the offset
    did not change."""


class _Table:
    """The offset changes of a zone that have been computed so far, from `low` to `high`."""

    __slots__ = ("changes", "high", "low", "starts", "stretches")

    def __init__(self, low: int, high: int, changes: tuple[tuple[int, int], ...]) -> None:
        # Each change is (instant, offset from then on); the first is `low` itself.
        self.low = low
        self.high = high
        self.changes = changes
        self.starts = tuple(start for start, _ in changes)
        ends = (*self.starts[1:], high)
        offsets = tuple(offset for _, offset in changes)
        befores = (offsets[0], *offsets[:-1])
        self.stretches = tuple(map(OffsetInterval, self.starts, ends, offsets, befores))


class Zone:
    """A time zone as a lazily extended table of intervals of constant offset.

    The table is replaced, never mutated, so threads can share a Zone without a lock. At worst, two
    threads compute the same changes.
    """

    __slots__ = ("_table", "earlier", "fixed", "info")

    def __init__(self, info: ZoneInfo, earlier: tuple[tuple["Zone", int], ...] = ()) -> None:
        self.info = info
        self.earlier = earlier
        """The rules before each update and the time of that update, oldest first."""
        self.fixed = info.key in UTC_NAMES
        self._table = _Table(0, 0, ((0, self._offset(0)),))

    def __str__(self) -> str:
        return self.info.key

    def as_of(self, instant: int) -> "Zone":
        """Return the zone with the rules that were in use at that time."""
        return next((rules for rules, until in self.earlier if instant <= until), self)

    def updates_before(self, instant: int) -> int:
        return sum(until < instant for _, until in self.earlier)

    def stretch(self, instant: int) -> OffsetInterval:
        """Return the interval that contains `instant`. It may be truncated, never too long."""
        table = self._table
        if not table.low <= instant < table.high:
            table = self._table = self._extended(table, instant)
        return table.stretches[bisect_right(table.starts, instant) - 1]

    def _offset(self, instant: int) -> int:
        offset = datetime.fromtimestamp(instant, self.info).utcoffset()
        return 0 if offset is None else int(offset.total_seconds())

    def _extended(self, table: _Table, instant: int) -> _Table:
        """Return the table extended to cover `instant`."""
        if table.low == table.high:
            low = (instant - _REACH) // DAY * DAY
            table = _Table(low, low, ((low, self._offset(low)),))
        if instant < table.low:
            low = (instant - _REACH) // DAY * DAY
            earlier = ((low, self._offset(low)), *self._scan(low, table.low))
            joined = earlier[-1][1] == table.changes[0][1]
            table = _Table(low, table.high, earlier + table.changes[1 if joined else 0 :])
        if instant >= table.high:
            high = instant // DAY * DAY + _REACH
            table = _Table(table.low, high, (*table.changes, *self._scan(table.high, high)))
        return table

    def _scan(self, low: int, high: int) -> Iterator[tuple[int, int]]:
        """Yield the offset changes in (`low`, `high`]: sample daily, then bisect.

        No zone has changed its offset twice in one day since 1970; a test checks all zones.
        """
        offset = self._offset(low)
        for day in range(low, high, DAY):
            ahead = self._offset(day + DAY)
            if ahead == offset:
                continue
            same = day
            changed = day + DAY
            while changed - same > 1:
                middle = (same + changed) // 2
                if self._offset(middle) == offset:
                    same = middle
                else:
                    changed = middle
            offset = ahead
            yield changed, offset


@lru_cache(maxsize=2048)
def _zone(name: str, data: bytes, earlier: tuple[Edition, ...]) -> Zone:
    return Zone(
        parse_zone(name, data), tuple((_zone(name, it.data, ()), it.until) for it in earlier)
    )


def zone_near(place: Zone, instant: int) -> Zone:
    """Return `place` with a separate table for a distant time, to skip the years in between."""
    return _distant_zone(place.info, instant // _REACH)


@lru_cache(maxsize=1024)
def _distant_zone(info: ZoneInfo, _period: int) -> Zone:
    return Zone(info)


def offsets_differ(name: str, old: bytes, new: bytes, now: int) -> bool:
    """Whether two files of a zone differ between about a year ago and ten years from now."""
    before = Zone(parse_zone(name, old))
    after = Zone(parse_zone(name, new))
    at = now - _REACH
    while old != new and at < now + 10 * _REACH:
        one = before.stretch(at)
        other = after.stretch(at)
        if one.offset != other.offset:
            return True
        at = min(one.end, other.end)
    return False
