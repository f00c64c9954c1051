"""Heat map of the next 24 hours, which shows runs scheduled for the same minute."""

from datetime import datetime, timedelta
from functools import lru_cache
from typing import NamedTuple

from aiohttp import web
from markupsafe import Markup

from croncord.clock.pacing import paced
from croncord.operations.timeline import AheadAnswer, TimelineQuery
from croncord.schedule import zone_info
from croncord.service.jobs.timeline import TimelineService
from croncord.web import auth
from croncord.web.charts import minute_strip
from croncord.web.format import instant
from croncord.web.pages.frame import Frame
from croncord.web.query import spread

_HOURS = 24


class Hour(NamedTuple):
    """A row of the heat map."""

    at: datetime
    label: str
    launches: int
    busiest: str
    """Label of the busiest minute, or empty if the hour has no runs."""
    strip: Markup


class DayPage:
    """Handler for `GET /day`."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame

    def routes(self) -> list[web.RouteDef]:
        return [web.get("/day", self.show)]

    async def show(self, request: web.Request) -> web.Response:
        ahead = await self._frame.services.get(TimelineService).ahead(
            auth.caller(request), TimelineQuery()
        )
        hours = hours_of(ahead, self._frame.choices(request).zone)
        collisions = [
            (it, [job for job in it.jobs if _can_spread(*job.schedule)])
            async for it in paced(ahead.collisions)
        ]
        context = {
            "hours": hours,
            "collisions": collisions,
            "often": ahead.often,
            "total": sum(hour.launches for hour in hours),
        }
        return await self._frame.page(request, "day.html", context)


def hours_of(ahead: AheadAnswer, zone: str) -> list[Hour]:
    """Group the minutes into hours, shaded relative to the busiest minute of the day."""
    since = instant(ahead.since)
    assert since is not None
    minutes = ahead.minutes[: _HOURS * 60]
    top = max(minutes, default=0)
    found = []
    for index in range(_HOURS):
        part = minutes[index * 60 : index * 60 + 60]
        at = since + timedelta(hours=index)
        local = at.astimezone(zone_info(zone))
        most = max(part)
        busiest = ""
        if most:
            minute = local + timedelta(minutes=part.index(most))
            busiest = f"{most:,} at {minute:%H:%M}"
        label = f"{sum(part):,} runs, peak: {busiest}" if most else "no runs"
        found.append(
            Hour(at, f"{local:%a %H:%M}", sum(part), busiest, minute_strip(part, top, label=label))
        )
    return found


@lru_cache(maxsize=4096)
def _can_spread(*schedule: str) -> bool:
    return any(spread(expr) != expr for expr in schedule)
