"""Calendars: named sets of times that allow or block scheduled runs."""

from collections.abc import Mapping, Sequence
from datetime import date

import msgspec

from croncord.clock.pacing import paced
from croncord.domain.calendar_model import Calendar, CalendarSource, CalendarSpec
from croncord.domain.calendars import (
    Hours,
    named_hours,
    needs_dates,
    read_calendar,
    with_days_moved,
)
from croncord.errors import FieldError, Invalid, NotFound
from croncord.features.calendars import operations as ops
from croncord.features.calendars.feeds import CalendarFeeds
from croncord.features.calendars.moves import CalendarChange
from croncord.features.calendars.operations import CalendarView
from croncord.operations import Json, ReadInput
from croncord.service import Services
from croncord.service.auth.rbac import Caller
from croncord.service.auth.visibility import sees
from croncord.service.implements import implements
from croncord.service.job_references import job_names_by
from croncord.state.calendars import DeleteCalendar, PutCalendar
from croncord.state.state import ClusterState
from croncord.text.timestamps import iso_utc

_READ_ONLY = frozenset({"jobs", "moved", "needs_dates", "updated_at", "updated_by"})


class CalendarService:
    """Manages calendars."""

    def __init__(self, services: Services) -> None:
        self._state_client = services.state_client
        self._feeds = services.get(CalendarFeeds)

    @implements(ops.LIST_CALENDARS)
    async def list_all(self, caller: Caller, query: ReadInput) -> ops.CalendarList:
        caller.require("viewer")
        state = await self._state_client.read(stale=bool(query.stale))
        calendars = [it for _, it in sorted(state.calendars.items())]
        return ops.CalendarList(items=await self._views(caller, calendars))

    @implements(ops.GET_CALENDAR)
    async def get(self, caller: Caller, query: ops.CalendarQuery) -> CalendarView:
        caller.require("viewer")
        calendar = _find(await self._state_client.read(stale=bool(query.stale)), query.calendar)
        return (await self._views(caller, [calendar]))[0]

    async def exists(self, caller: Caller, name: str) -> bool:
        caller.require("viewer")
        return name in (await self._state_client.read()).calendars

    async def days(
        self, caller: Caller, name: str, first: date, count: int
    ) -> Mapping[date, Sequence[Hours]]:
        """Return the hours that the calendar covers on each of `count` days. Raises NotFound."""
        caller.require("viewer")
        spec = _find(await self._state_client.read(), name).spec
        return dict(named_hours(spec, first, count))

    @implements(ops.PUT_CALENDAR)
    async def put(self, caller: Caller, request: ops.CalendarDefinition) -> CalendarView:
        """Create or replace a calendar. Ticks that are already decided do not change."""
        caller.require("operator")
        name = request.calendar
        tidy = {key: value for key, value in request.body.items() if key not in _READ_ONLY}
        held = (await self._state_client.read()).calendars.get(name)
        keeps_source = tidy.pop("source", None)
        source = held.source if held and keeps_source else None
        spec = read_calendar({"name": name} | tidy, may_be_empty=source is not None)
        if spec.name != name:
            message = f"is {spec.name!r} in the request body but {name!r} in the URL"
            raise Invalid([FieldError("name", message)])
        if held is not None:
            spec = with_days_moved(spec, held.spec)
        if source is not None:
            # Refresh now, because the time zone may have changed.
            source = msgspec.structs.replace(source, next_at=self._state_client.now())
        return await self.save(caller, spec, source)

    @implements(ops.IMPORT_CALENDAR)
    async def import_ical(self, caller: Caller, request: ops.CalendarImport) -> CalendarView:
        body = request.body
        if body.url and body.text:
            raise Invalid([FieldError("url", "cannot be combined with `text`")])
        fields = {"kind": body.kind, "timezone": body.timezone}
        if body.url:
            return await self.import_url(caller, request.calendar, body.url, fields)
        data = body.text.encode(errors="replace")
        return await self.import_file(caller, request.calendar, data, fields)

    async def import_file(
        self, caller: Caller, name: str, data: bytes, fields: Json
    ) -> CalendarView:
        """Create or replace a calendar from an iCalendar file and these fields.

        Recurring events are expanded from one year ago to five years ahead; import again to extend.
        """
        return await self.save(caller, await self.read_file(caller, name, data, fields))

    async def read_file(self, caller: Caller, name: str, data: bytes, fields: Json) -> CalendarSpec:
        """Return what `import_file` would save."""
        caller.require("operator")
        # Validate the other fields first, so that an invalid time zone is not blamed on the file.
        spec = read_calendar(fields | {"name": name}, may_be_empty=True)
        periods = await self._feeds.reader.periods(
            data, spec.timezone, self._state_client.now(), caller=caller.quota_name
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

    async def import_url(self, caller: Caller, name: str, url: str, fields: Json) -> CalendarView:
        """Create or replace a calendar that is refreshed hourly from a URL.

        Admins only, because it makes nodes connect to that URL.
        """
        caller.require("admin")
        # Validate the other fields first, so that an invalid time zone is not blamed on the file.
        spec = read_calendar(fields | {"name": name}, may_be_empty=True)
        periods, source = await self._feeds.begin(name, url, spec.timezone)
        return await self.save(caller, msgspec.structs.replace(spec, periods=periods), source)

    async def save(
        self, caller: Caller, spec: CalendarSpec, source: CalendarSource | None = None
    ) -> CalendarView:
        """Create or replace a calendar that `read_calendar` has checked."""
        caller.require("operator")
        change = CalendarChange(spec, self._state_client.now())
        await change.prepare(self._state_client.state)
        calendar: Calendar = await self._state_client.propose(
            lambda at: PutCalendar(
                at=at,
                by=caller.name,
                calendar=spec,
                source=source,
                moves=change.moves(self._state_client.state),
            )
        )
        return (await self._views(caller, [calendar]))[0]

    @implements(ops.DELETE_CALENDAR)
    async def delete(self, caller: Caller, request: ops.CalendarRef) -> None:
        """Delete a calendar. Raises Conflict if a job uses it."""
        caller.require("operator")
        await self._state_client.propose(
            lambda at: DeleteCalendar(at=at, by=caller.name, name=request.calendar)
        )

    async def _views(self, caller: Caller, calendars: Sequence[Calendar]) -> list[CalendarView]:
        if not calendars:
            return []
        state = self._state_client.state
        today = self._state_client.now().date()
        jobs = await job_names_by(state, caller, lambda spec: spec.calendar_names)
        counting = await job_names_by(state, caller, lambda spec: spec.business_days.calendars)
        return [
            _view(
                it,
                jobs=jobs.get(it.spec.name, []),
                moved=_moved(state, caller, it),
                needs_dates=it.spec.name in counting and needs_dates(it.spec, today),
            )
            async for it in paced(calendars)
        ]


def _moved(state: ClusterState, caller: Caller, calendar: Calendar) -> list[ops.MovedRunView]:
    found = (
        ops.MovedRunView.of(it, job=job.name)
        for it in calendar.moved
        if (job := state.jobs.get(it.job_id)) and sees(caller, job)
    )
    return sorted(found, key=lambda it: (not it.is_misfire, it.job))


def _view(calendar: Calendar, **usage: object) -> CalendarView:
    source = calendar.source
    return CalendarView.of(
        calendar.spec,
        periods=[ops.PeriodView.of(period) for period in calendar.spec.periods],
        source=None if source is None else ops.CalendarSourceView.of(source, address=source.shown),
        updated_at=iso_utc(calendar.updated_at),
        updated_by=calendar.updated_by,
        **usage,
    )


def _find(state: ClusterState, name: str) -> Calendar:
    calendar = state.calendars.get(name)
    if calendar is None:
        raise NotFound(
            f"calendar {name[:128]!r} not found",
            hint="List calendars with `croncord calendar list`.",
        )
    return calendar
