"""Calendar pages: list, month view and edit form."""

import re
from calendar import Calendar as Month
from collections.abc import Iterator, Mapping, Sequence
from datetime import date, datetime, time, timedelta
from itertools import islice
from typing import Any, Final, NamedTuple
from urllib.parse import quote

from aiohttp import web
from msgspec.structs import replace

from croncord.domain.calendar_model import CalendarSpec
from croncord.domain.calendars import WEEKDAYS, Hours, named_hours, read_calendar, with_days_moved
from croncord.domain.fields import write_fields
from croncord.errors import CronCordError, FieldError, Invalid
from croncord.features.calendars.operations import (
    CalendarDefinition,
    CalendarQuery,
    CalendarRef,
    CalendarView,
)
from croncord.features.calendars.service import CalendarService
from croncord.operations import ReadInput
from croncord.schedule import zone_info, zone_names
from croncord.service.auth.rbac import Caller
from croncord.text.timestamps import iso_utc
from croncord.web import auth
from croncord.web.errors import invalid_fields
from croncord.web.format import instant
from croncord.web.forms import FILES_BYTES_MAX, Upload, form_of
from croncord.web.pages.frame import Frame, see_other
from croncord.web.pages.settings.forms import digest_of, require_unchanged
from croncord.web.pages.settings_nav import SettingsLink

KINDS: Final = (
    ("blackout", "Block runs at these times"),
    ("allowed", "Allow runs only at these times"),
)
_MONTH = re.compile(r"(?:19[7-9]\d|20\d\d|21[0-8]\d)-(?:0[1-9]|1[0-2])")
_SEPARATOR = re.compile(r"[\s,]+")
_LISTS: Final = ("dates", "times")
_TEXTS: Final = ("name", "kind", "description", "timezone", *_LISTS)
_NAMES: Final = frozenset((*_TEXTS, "weekdays", "file", "value"))
_TOO_LARGE: Final = "%s is larger than 2 MiB; use `croncord calendar import` for files up to 16 MiB"
_SHOWN: Final = 3
_COMING: Final = 12
Typed = Mapping[str, Any]


class Day(NamedTuple):
    """A cell of the month view."""

    at: date
    hours: Sequence[Hours]

    @property
    def words(self) -> list[str]:
        """Labels for the first few time ranges that the calendar covers on this day."""
        if self.hours and self.hours[0].is_day:
            return ["all day"]
        shown = [f"{start:%H:%M} – {_end(end)}" for start, end in self.hours[:_SHOWN]]
        more = len(self.hours) - _SHOWN
        return [*shown, f"+ {more} more"] if more > 0 else shown


class CalendarPages:
    """Handlers for `/calendars` and `/calendar/{name}`."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame
        self._calendars = frame.services.get(CalendarService)

    def routes(self) -> list[web.RouteDef]:
        """Return the routes. `/calendar/` is separate because a calendar may have any name."""
        return [
            web.get("/calendars", self.show_all),
            web.get("/calendars/new", self.new),
            web.post("/calendars/new", self.create),
            web.get("/calendar/{name}", self.show),
            web.get("/calendar/{name}/edit", self.edit),
            web.post("/calendar/{name}/edit", self.save),
            web.post("/calendar/{name}/delete", self.delete),
        ]

    async def show_all(self, request: web.Request) -> web.Response:
        calendars = (await self._calendars.list_all(auth.caller(request), ReadInput())).items
        return await self._frame.page(request, "calendars.html", {"calendars": calendars})

    async def show(self, request: web.Request) -> web.Response:
        """Show one month of a calendar, and its definition."""
        return await self._show(request)

    async def _show(self, request: web.Request, error: CronCordError | None = None) -> web.Response:
        caller = auth.caller(request)
        name = request.match_info["name"]
        calendar = await self._get(request)
        today = self._frame.services.clock.now().astimezone(zone_info(calendar.timezone)).date()
        first = _first_day(request.query.get("month", ""), today)
        weeks = Month().monthdatescalendar(first.year, first.month)
        hours = await self._calendars.days(caller, name, weeks[0][0], 7 * len(weeks))
        context = {
            "calendar": calendar,
            "weeks": [[Day(at, hours[at]) for at in week] for week in weeks],
            "first": first,
            "today": today,
            "earlier": first - timedelta(days=1),
            "later": first + timedelta(days=31),
            "error": error,
        }
        return await self._frame.page(
            request, "calendar.html", context, status=error.status if error else 200
        )

    async def _get(self, request: web.Request) -> CalendarView:
        query = CalendarQuery(calendar=request.match_info["name"])
        return await self._calendars.get(auth.caller(request), query)

    async def new(self, request: web.Request) -> web.Response:
        auth.caller(request).require("operator")
        zone = self._frame.choices(request).zone
        typed = dict.fromkeys(_TEXTS, "") | {"timezone": zone, "weekdays": [], "periods": ""}
        return await self._form(request, typed)

    async def edit(self, request: web.Request) -> web.Response:
        caller = auth.caller(request)
        caller.require("operator")
        existing = await self._get(request)
        lists = {"dates": "\n".join(existing.dates), "times": "\n".join(existing.times)}
        typed = write_fields(existing) | lists | {"forget": False, "periods": ""}
        return await self._form(request, typed, existing=existing)

    async def create(self, request: web.Request) -> web.Response:
        """Create a calendar. An existing one with the same name is not replaced."""
        return await self._submit(request, None)

    async def save(self, request: web.Request) -> web.Response:
        return await self._submit(request, await self._get(request))

    async def _submit(self, request: web.Request, existing: CalendarView | None) -> web.Response:
        """Save the submitted form, or only preview the result."""
        caller = auth.caller(request)
        typed = await _typed(request)
        caller.require("operator")
        name = typed["name"] if existing is None else existing.name
        try:
            require_unchanged(await form_of(request), _digest(existing), "this calendar")
            if existing is None and await self._calendars.exists(caller, name):
                raise Invalid([FieldError("name", "a calendar with this name already exists")])
            if typed["file"] and typed["file"].size > FILES_BYTES_MAX:
                raise Invalid([FieldError("file", _TOO_LARGE % typed["file"].filename)])
            if (await form_of(request)).get("then") == "look":
                spec = await self._preview(caller, name, typed, existing)
                return await self._form(request, typed, existing=existing, spec=spec)
            return self._done(await self._put(caller, name, typed, existing))
        except CronCordError as error:
            return await self._form(request, typed, existing=existing, error=error)

    async def delete(self, request: web.Request) -> web.Response:
        name = request.match_info["name"]
        try:
            await self._calendars.delete(auth.caller(request), CalendarRef(calendar=name))
        except CronCordError as error:
            if error.status != 409:
                raise
            return await self._show(request, error)
        return see_other("/calendars", f"Calendar {name} deleted.")

    async def _put(
        self, caller: Caller, name: str, typed: Typed, existing: CalendarView | None
    ) -> CalendarView:
        """Save the calendar. Its periods are kept unless a file or URL replaces them."""
        fields = _fields(typed)
        if typed["file"]:
            return await self._calendars.import_file(caller, name, typed["file"].data, fields)
        if typed["url"]:
            return await self._calendars.import_url(caller, name, typed["url"], fields)
        if typed["periods"]:
            return await self._calendars.save(caller, _without_file(name, typed, existing))
        definition = CalendarDefinition(calendar=name, body=fields | _kept(typed, existing))
        return await self._calendars.put(caller, definition)

    async def _preview(
        self, caller: Caller, name: str, typed: dict[str, Any], existing: CalendarView | None
    ) -> CalendarSpec:
        """Return the calendar that would be saved.

        An uploaded file's periods are kept in the form, so that it need not be uploaded again.
        """
        if not typed["file"]:
            return _without_file(name, typed, existing)
        spec = await self._calendars.read_file(caller, name, typed["file"].data, _fields(typed))
        typed["periods_zone"] = spec.timezone
        typed["periods"] = " ".join(f"{iso_utc(p.start)}/{iso_utc(p.end)}" for p in spec.periods)
        return spec

    def _done(self, saved: CalendarView) -> web.Response:
        """Redirect to the calendar, at the month in which its next imported period ends."""
        now = self._frame.services.clock.now()
        ends = (instant(period.end) for period in saved.periods)
        coming = next((end for end in ends if end is not None and end > now), None)
        month = f"?month={coming:%Y-%m}" if coming is not None else ""
        note = f"Calendar {saved.name} saved."
        return see_other(f"/calendar/{quote(saved.name, safe='')}{month}", note)

    def _coming(self, spec: CalendarSpec) -> Iterator[Day]:
        """Yield the days in the next year that the calendar covers, fully or in part."""
        today = self._frame.services.clock.now().astimezone(zone_info(spec.timezone)).date()
        days = (Day(at, hours) for at, hours in named_hours(spec, today, 366))
        return (day for day in days if day.hours)

    async def _form(
        self,
        request: web.Request,
        typed: Typed,
        *,
        existing: CalendarView | None = None,
        error: CronCordError | None = None,
        spec: CalendarSpec | None = None,
    ) -> web.Response:
        errors: dict[str, list[str]] = {}
        for field_error in invalid_fields(error):
            name = {"text": "file", "url": "value"}.get(field_error.field, field_error.field)
            errors.setdefault(name if name in _NAMES else "", []).append(field_error.message)
        context = {
            "typed": typed,
            "held": existing,
            "seen": _digest(existing),
            "error": error,
            "errors": errors,
            "kinds": KINDS,
            "weekdays": WEEKDAYS,
            "zones": zone_names(),
            "spec": spec,
            "coming": [] if spec is None else list(islice(self._coming(spec), _COMING)),
        }
        return await self._frame.page(
            request, "calendar_form.html", context, status=error.status if error else 200
        )


def _first_day(month: str, today: date) -> date:
    """Return the first day of a `YYYY-MM` month, or of the current month if it is invalid."""
    return date.fromisoformat(f"{month}-01") if _MONTH.fullmatch(month) else today.replace(day=1)


def _digest(it: CalendarView | None) -> str:
    """Leave out the imported periods, which the form keeps and a subscription refreshes."""
    return digest_of(it and (it.kind, it.description, it.timezone, it.dates, it.weekdays, it.times))


def _fields(typed: Typed) -> dict[str, Any]:
    """Convert the form input to API fields."""
    fields = {key: typed[key] for key in ("kind", "description", "timezone", "weekdays")}
    return fields | {key: _SEPARATOR.split(typed[key]) if typed[key] else [] for key in _LISTS}


def _without_file(name: str, typed: Typed, existing: CalendarView | None) -> CalendarSpec:
    """Return the calendar with the periods that the form keeps, in the form's time zone."""
    kept = _kept(typed, existing)
    is_followed = bool(kept.pop("source", None) or typed["url"])
    fields = _fields(typed) | kept | {"name": name}
    spec = read_calendar(fields, may_be_empty=is_followed)
    if typed["periods"]:
        return with_days_moved(spec, read_calendar(fields | {"timezone": typed["periods_zone"]}))
    if existing is not None:
        return with_days_moved(spec, replace(spec, timezone=existing.timezone))
    return spec


def _kept(typed: Typed, existing: CalendarView | None) -> dict[str, Any]:
    """Return the periods of the previewed file, or else the calendar's existing ones."""
    if typed["periods"]:
        pairs = (period.partition("/") for period in typed["periods"].split())
        return {"periods": [{"start": start, "end": end} for start, _, end in pairs]}
    if existing is None or typed["forget"]:
        return {}
    return {"periods": write_fields(existing.periods), "source": existing.source}


def _end(end: datetime) -> str:
    return f"{end:%H:%M}" if end.time() != time() else "24:00"


async def _typed(request: web.Request) -> dict[str, Any]:
    """Return the form input. The URL may be a secret, so its field is named `value`."""
    post = await form_of(request)
    typed: dict[str, Any] = {name: str(post.get(name, "")).strip() for name in _TEXTS}
    file = post.get("file")
    return typed | {
        "weekdays": [str(day) for day in post.getall("weekdays", [])],
        "url": str(post.get("value", "")).strip(),
        "forget": bool(post.get("forget")),
        "periods": str(post.get("periods", "")),
        "periods_zone": str(post.get("periods_zone", typed["timezone"])),
        "file": file if isinstance(file, Upload) else None,
    }


PAGES = (CalendarPages,)
SETTINGS = (SettingsLink(50, "Calendars", "/calendars", "Holidays and change freezes"),)
