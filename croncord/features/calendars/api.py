"""Calendar endpoints: `/api/v1/calendars`."""

from typing import Annotated, Literal

import msgspec
from aiohttp import web

from croncord.domain.model import CalendarSpec, Value
from croncord.errors import FieldError, Invalid
from croncord.features.calendars.ical_files import BYTES_MAX
from croncord.features.calendars.service import CalendarView
from croncord.web.api.answers import CalendarList
from croncord.web.api.endpoint import Call, Endpoint, NoQuery, ReadQuery, json_response, no_content

CALENDARS = "/api/v1/calendars"
CALENDAR = CALENDARS + "/{calendar}"


class ImportBody(Value, frozen=True, kw_only=True):
    """Request to import an iCalendar file.

    Send either its content (`text`) or an HTTPS URL (`url`). A URL is refreshed every hour and
    requires the admin role. `kind` sets whether the events block or allow scheduled runs.
    """

    text: Annotated[str, msgspec.Meta(max_length=BYTES_MAX)] = ""
    url: Annotated[str, msgspec.Meta(max_length=4096)] = ""
    kind: Literal["blackout", "allowed"] = "blackout"
    timezone: str = "UTC"
    """Time zone for all-day events and for times without a zone."""


async def list_calendars(call: Call[ReadQuery]) -> web.Response:
    stale = bool(call.query.stale)
    return json_response({"items": await call.services.calendars.list(call.caller, stale=stale)})


async def get(call: Call[ReadQuery]) -> web.Response:
    name, stale = call.part("calendar"), bool(call.query.stale)
    return json_response(await call.services.calendars.get(call.caller, name, stale=stale))


async def put(call: Call[NoQuery]) -> web.Response:
    name, fields = call.part("calendar"), await call.fields()
    return json_response(await call.services.calendars.put(call.caller, name, fields))


async def import_file(call: Call[NoQuery]) -> web.Response:
    body = await call.body(ImportBody, at_most=2 * BYTES_MAX)  # JSON escapes double line breaks
    calendars, name = call.services.calendars, call.part("calendar")
    if body.url and body.text:
        raise Invalid([FieldError("url", "cannot be combined with `text`")])
    fields = {"kind": body.kind, "timezone": body.timezone}
    if body.url:
        calendar = await calendars.import_address(call.caller, name, body.url, fields)
    else:
        data = body.text.encode(errors="replace")
        calendar = await calendars.import_file(call.caller, name, data, fields)
    return json_response(calendar)


async def delete(call: Call[NoQuery]) -> web.Response:
    await call.services.calendars.delete(call.caller, call.part("calendar"))
    return no_content()


ENDPOINTS = (
    Endpoint(
        method="GET",
        path=CALENDARS,
        handler=list_calendars,
        summary="List calendars",
        query=ReadQuery,
        answer=CalendarList,
    ),
    Endpoint(
        method="GET",
        path=CALENDAR,
        handler=get,
        summary="Get a calendar and the jobs that use it",
        query=ReadQuery,
        answer=CalendarView,
    ),
    Endpoint(
        method="PUT",
        path=CALENDAR,
        handler=put,
        summary="Create or replace a calendar",
        role="operator",
        body=CalendarSpec,
        answer=CalendarView,
    ),
    Endpoint(
        method="POST",
        path=CALENDAR + "/import",
        handler=import_file,
        summary="Create or replace a calendar from an iCalendar file, or from a URL that is "
        "refreshed every hour",
        role="operator",
        body=ImportBody,
        answer=CalendarView,
    ),
    Endpoint(
        method="DELETE",
        path=CALENDAR,
        handler=delete,
        summary="Delete a calendar. Fails if a job uses the calendar",
        role="operator",
        status=204,
    ),
)
