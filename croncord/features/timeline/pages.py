"""The schedule page: a timeline with one row per job."""

from collections.abc import Mapping, Sequence
from datetime import UTC, datetime, timedelta
from functools import partial
from types import MappingProxyType
from typing import Any, Final, NamedTuple

from aiohttp import web
from markupsafe import Markup
from msgspec.structs import asdict
from multidict import MultiDict

from croncord.clock.pacing import paced
from croncord.errors import FieldError, Invalid
from croncord.features.timeline import chart
from croncord.features.timeline.operations import Sort, TimelineQuery, TimelineRow
from croncord.features.timeline.service import JobTimelineService
from croncord.features.timeline.window import Window
from croncord.schedule import zone_info
from croncord.schedule.relative import past_instant
from croncord.service.filters import values_of
from croncord.web import auth
from croncord.web.pages.frame import Frame
from croncord.web.pages.kept import Inputs
from croncord.web.pages.paging import POSITION, shown
from croncord.web.pages.tag_bar import tag_bar
from croncord.web.query import address


class Span(NamedTuple):
    label: str
    hours: int
    hours_before_now: int
    hours_per_label: int


_SPANS: Final = MappingProxyType(
    {
        "12h": Span("12 hours", 12, 3, 2),
        "day": Span("Day", 24, 8, 3),
        "week": Span("Week", 168, 48, 24),
    }
)
_ORDERS: Final[Mapping[Sort, str]] = MappingProxyType(
    {"next_run": "By next run", "last_run": "By last run", "name": "By name"}
)


class SchedulePage:
    """Handler for `GET /schedule`."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame

    def routes(self) -> list[web.RouteDef]:
        return [web.get("/schedule", self.show)]

    async def show(self, request: web.Request) -> web.Response:
        filters = MultiDict(it for it in request.query.items() if it[0] not in POSITION)
        context = {
            "filters": filters,
            "spans": _SPANS,
            "orders": _ORDERS,
            "sort": _sort_of(request),
            "tag_bar": await tag_bar(self._frame, request),
            "problem": "",
            "live_jobs": (),  # too costly to redraw for each run; the periodic refresh is enough
        }
        status = 200
        try:
            context |= await self._timeline(request, filters)
        except Invalid as error:
            context["problem"] = error.message
            status = error.status
        return await self._frame.page(request, "schedule.html", context, status=status)

    async def _timeline(self, request: web.Request, filters: MultiDict[str]) -> dict[str, Any]:
        query = request.query
        services = self._frame.services
        zone = self._frame.choices(request).zone
        now = services.clock.now()
        span = _SPANS.get(query.get("span") or "day")
        if span is None:
            raise Invalid([FieldError("span", f"must be one of {', '.join(_SPANS)}")])
        since, due = (
            past_instant(query[name], zone, now, field=name) if query.get(name) else None
            for name in ("since", "due")
        )
        hour = (due or now).astimezone(zone_info(zone)).replace(minute=0, second=0, microsecond=0)
        start = since or hour.astimezone(UTC) - timedelta(hours=span.hours_before_now)
        length = timedelta(hours=span.hours)
        window = Window(start, start + length)
        wanted = TimelineQuery(
            q=query.get("q", ""),
            tag=values_of(query.getall("tag", ())),
            since=start,
            hours=span.hours,
            due=due,
            sort=_sort_of(request),
            cursor=query.get("cursor", ""),
        )
        page = await services.get(JobTimelineService).rows(auth.caller(request), wanted)
        pinned = MultiDict(query)
        axis = chart.axis(window, zone, span.hours_per_label)
        pinned["since"] = _url_time(start)
        scale = {
            "since": _url_time(start),
            "until": _url_time(window.end),
            "grid": "".join(f"M{x} -16v32" for x, _ in axis),
            "now_x": chart.position(window, now) if start <= now < window.end else None,
        }
        return scale | {
            "span": span,
            "due": due and _url_time(due),
            "earlier": address("/schedule", filters, since=_url_time(start - length)),
            "rows": await self._rows(request, page.items, window, scale),
            "axis": axis,
            "cluster_paused": page.cluster_paused,
            "pages": shown("/schedule", pinned, asdict(page), wanted.limit),
        }

    async def _rows(
        self,
        request: web.Request,
        rows: Sequence[TimelineRow],
        window: Window,
        scale: dict[str, Any],
    ) -> list[Markup]:
        """Render the table rows, each only if its drawing has changed."""
        kept = self._frame.kept(request)
        linked = chart.linked_runs(rows)

        async def inputs(row: TimelineRow) -> Inputs:
            return {**scale, "it": chart.track(window, row, linked)}

        return [
            await kept.by_stamp(
                "schedule_row.html",
                window.cache_key("row", row.id),
                (scale, chart.track_stamp(window, row, linked)),
                partial(inputs, row),
            )
            async for row in paced(rows)
        ]


def _sort_of(request: web.Request) -> Sort:
    return next((it for it in _ORDERS if it == request.query.get("sort")), "next_run")


def _url_time(at: datetime) -> str:
    return f"{at:%Y-%m-%dT%H:%M:%SZ}"


PAGES = (SchedulePage,)
LINKS = (("Schedule", "/schedule", "viewer", "timeline tonight upcoming"),)
