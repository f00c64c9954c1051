"""Calendars: named sets of times that allow or block scheduled runs."""

from collections.abc import Iterable, Mapping, Sequence
from datetime import date, datetime

import msgspec

from croncord.clock.pacing import paced
from croncord.domain.calendars import Hours, closed_by, named_hours, read_calendar
from croncord.domain.fields import write_fields
from croncord.domain.jobs.schedule_preview import iso_utc
from croncord.domain.model import Calendar, CalendarSource, CalendarSpec
from croncord.errors import FieldError, Invalid, NotFound
from croncord.features.calendars.feeds import CalendarFeeds
from croncord.features.calendars.ical_reader import CalendarReader
from croncord.service.auth.rbac import Caller
from croncord.service.jobs.references import job_names_by
from croncord.service.schemas import Json, Rows, Time, View
from croncord.service.state_client import StateClient
from croncord.state.commands import DeleteCalendar, PutCalendar
from croncord.state.state import ClusterState


class PeriodView(View, frozen=True, kw_only=True):
    """A time range from `start` to `end`."""

    start: Time
    end: Time


class CalendarSourceView(View, frozen=True, kw_only=True):
    """The URL from which a calendar's periods are refreshed every hour.

    `address` omits the URL path, which may be secret.
    """

    address: str
    read_at: Time
    """Time of the last successful refresh."""
    next_at: Time
    error: str
    """Why refreshing has failed since; empty if it has not."""


class CalendarView(View, frozen=True, kw_only=True):
    """A calendar and the jobs that use it."""

    name: str
    kind: str
    description: str
    timezone: str
    dates: list[str]
    weekdays: list[str]
    times: list[str]
    periods: list[PeriodView]
    source: CalendarSourceView | None
    """Include it in a PUT request to keep refreshing the calendar from this source."""
    jobs: list[str]
    """Names of the jobs that use the calendar; read-only."""
    updated_at: Time
    updated_by: str


_READ_ONLY = frozenset({"jobs", "updated_at", "updated_by"})


class CalendarService:
    """Manages calendars."""

    def __init__(
        self, state_client: StateClient, reader: CalendarReader, feeds: CalendarFeeds
    ) -> None:
        self._state_client = state_client
        self._reader = reader
        self._feeds = feeds

    async def list(self, caller: Caller, *, stale: bool = False) -> Rows:
        caller.require("viewer")
        state = await self._state_client.read(stale=stale)
        return await self._views(caller, [it for _, it in sorted(state.calendars.items())])

    async def get(self, caller: Caller, name: str, *, stale: bool = False) -> Json:
        caller.require("viewer")
        calendar = _find(await self._state_client.read(stale=stale), name)
        return (await self._views(caller, [calendar]))[0]

    async def days(
        self, caller: Caller, name: str, first: date, count: int
    ) -> Mapping[date, Sequence[Hours]]:
        """Return the hours that the calendar covers on each of `count` days. Raises NotFound."""
        caller.require("viewer")
        spec = _find(await self._state_client.read(), name).spec
        return dict(named_hours(spec, first, count))

    def closing(
        self, caller: Caller, names: Iterable[str], times: Iterable[datetime]
    ) -> dict[datetime, str]:
        """Map each time that the named calendars block to the name of a blocking calendar."""
        caller.require("viewer")
        held = self._state_client.state.calendars
        calendars = [held[name] for name in names if name in held]
        return {at: name for at in times if (name := closed_by(calendars, at))}

    async def put(self, caller: Caller, name: str, fields: Json) -> Json:
        """Create or replace a calendar. Ticks that are already decided do not change."""
        caller.require("operator")
        tidy = {key: value for key, value in fields.items() if key not in _READ_ONLY}
        source = None
        if tidy.pop("source", None):
            held = (await self._state_client.read()).calendars.get(name)
            source = None if held is None else held.source
        spec = read_calendar({"name": name} | tidy, may_be_empty=source is not None)
        if spec.name != name:
            message = f"is {spec.name!r} in the request body but {name!r} in the URL"
            raise Invalid([FieldError("name", message)])
        if source is not None:
            # Refresh now, because the time zone may have changed.
            source = msgspec.structs.replace(source, next_at=self._state_client.now())
        return await self._put(caller, spec, source)

    async def import_file(self, caller: Caller, name: str, data: bytes, fields: Json) -> Json:
        """Create or replace a calendar from an iCalendar file and these fields.

        Recurring events are expanded from one year ago to five years ahead; import again to extend.
        """
        return await self._put(caller, await self.read_file(caller, name, data, fields))

    async def read_file(self, caller: Caller, name: str, data: bytes, fields: Json) -> CalendarSpec:
        """Return what `import_file` would save."""
        caller.require("operator")
        # Validate the other fields first, so that an invalid time zone is not blamed on the file.
        spec = read_calendar(fields | {"name": name}, may_be_empty=True)
        periods = await self._reader.periods(
            data, spec.timezone, self._state_client.now(), caller=caller.name
        )
        if not periods:
            raise Invalid(
                [
                    FieldError(
                        "text", "contains no events between one year ago and five years from now"
                    )
                ]
            )
        return msgspec.structs.replace(spec, periods=periods)

    async def import_address(self, caller: Caller, name: str, url: str, fields: Json) -> Json:
        """Create or replace a calendar that is refreshed hourly from a URL.

        Admins only, because it makes nodes connect to that URL.
        """
        caller.require("admin")
        # Validate the other fields first, so that an invalid time zone is not blamed on the file.
        spec = read_calendar(fields | {"name": name}, may_be_empty=True)
        periods, source = await self._feeds.begin(name, url, spec.timezone)
        return await self._put(caller, msgspec.structs.replace(spec, periods=periods), source)

    async def _put(
        self, caller: Caller, spec: CalendarSpec, source: CalendarSource | None = None
    ) -> Json:
        calendar: Calendar = await self._state_client.propose(
            lambda at: PutCalendar(at=at, by=caller.name, calendar=spec, source=source)
        )
        return (await self._views(caller, [calendar]))[0]

    async def delete(self, caller: Caller, name: str) -> None:
        """Delete a calendar. Raises Conflict if a job uses it."""
        caller.require("operator")
        await self._state_client.propose(
            lambda at: DeleteCalendar(at=at, by=caller.name, name=name)
        )

    async def _views(self, caller: Caller, calendars: Sequence[Calendar]) -> Rows:
        if not calendars:
            return []
        jobs = await job_names_by(self._state_client.state, caller, lambda spec: spec.calendars)
        return [self._json(it, jobs.get(it.spec.name, ())) async for it in paced(calendars)]

    def _json(self, calendar: Calendar, jobs: Iterable[str]) -> Json:
        spec = calendar.spec
        view = CalendarView(
            name=spec.name,
            kind=spec.kind,
            description=spec.description,
            timezone=spec.timezone,
            dates=list(spec.dates),
            weekdays=list(spec.weekdays),
            times=list(spec.times),
            periods=[PeriodView(start=iso_utc(p.start), end=iso_utc(p.end)) for p in spec.periods],
            source=None
            if calendar.source is None
            else CalendarSourceView(
                address=calendar.source.shown,
                read_at=iso_utc(calendar.source.read_at),
                next_at=iso_utc(calendar.source.next_at),
                error=calendar.source.error,
            ),
            jobs=[*jobs],
            updated_at=iso_utc(calendar.updated_at),
            updated_by=calendar.updated_by,
        )
        fields: Json = write_fields(view)
        return fields


def _find(state: ClusterState, name: str) -> Calendar:
    calendar = state.calendars.get(name)
    if calendar is None:
        raise NotFound(
            f"calendar {name[:128]!r} not found",
            hint="List calendars with `croncord calendar list`.",
        )
    return calendar
