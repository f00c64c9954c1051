"""API operations for calendars."""

from typing import Annotated, Literal

import msgspec

from croncord.domain.calendar_model import CalendarSpec
from croncord.domain.model import Value
from croncord.features.calendars.ical_files import BYTES_MAX
from croncord.operations import NO_CONTENT, Input, Json, Operation, ReadInput, Time, View

CalendarName = Annotated[str, msgspec.Meta(title="NAME", description="calendar name")]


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


class CalendarQuery(ReadInput, frozen=True, kw_only=True):
    calendar: CalendarName


class CalendarRef(Input, frozen=True, kw_only=True):
    calendar: CalendarName


class CalendarDefinition(CalendarRef, frozen=True, kw_only=True):
    body: Json


class CalendarImport(CalendarRef, frozen=True, kw_only=True):
    body: ImportBody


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


class MovedRunView(View, frozen=True, kw_only=True):
    """A job's next scheduled time before and after a change of its business calendar."""

    job: str
    before: Time | None
    after: Time | None
    is_misfire: bool
    """The new time was in the past, so the job's misfire policy decides whether it runs."""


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
    moved: list[MovedRunView] = msgspec.field(default_factory=list)
    """The jobs whose next run was moved by the last change of the calendar; read-only."""
    needs_dates: bool = False
    """Jobs count business days with it, but it has no date in the next twelve months; read-only."""


class CalendarList(View, frozen=True, kw_only=True):
    """All calendars."""

    items: list[CalendarView]


LIST_CALENDARS = Operation("GET /api/v1/calendars", ReadInput, CalendarList, "List calendars")
GET_CALENDAR = Operation(
    "GET /api/v1/calendars/{calendar}",
    CalendarQuery,
    CalendarView,
    "Get a calendar and the jobs that use it",
)
PUT_CALENDAR = Operation(
    "PUT /api/v1/calendars/{calendar}",
    CalendarDefinition,
    CalendarView,
    "Create or replace a calendar. If its time zone changes, the periods that it keeps and that "
    "cover whole days move to the new zone",
    role="operator",
    body_schema=CalendarSpec,
)
IMPORT_CALENDAR = Operation(
    "POST /api/v1/calendars/{calendar}/import",
    CalendarImport,
    CalendarView,
    "Create or replace a calendar from an iCalendar file, or from a URL that is "
    "refreshed every hour",
    role="operator",
    body_bytes_max=2 * BYTES_MAX,  # JSON escapes a line break as two characters
    is_idempotent=True,
)
DELETE_CALENDAR = Operation(
    "DELETE /api/v1/calendars/{calendar}",
    CalendarRef,
    NO_CONTENT,
    "Delete a calendar. Fails if a job uses the calendar",
    role="operator",
    status=204,
)
