"""The run history page."""

from collections.abc import Mapping
from typing import Any

from aiohttp import web
from msgspec.structs import asdict

from croncord.domain.runs.lifecycle import Reason, RunState, Trigger
from croncord.domain.runs.status_style import look
from croncord.errors import Invalid
from croncord.operations.runs import RunPage, RunsQuery, Skipped
from croncord.service.filters import values_of
from croncord.web import auth
from croncord.web.format import TRIGGERS, capitalized, reason_words
from croncord.web.pages.frame import LIST_FILTERS, Frame
from croncord.web.pages.paging import SIZE, shown
from croncord.web.pages.tag_bar import tag_bar
from croncord.web.pages.time_range import TimeRange, time_range
from croncord.web.query import RUN_FILTERS

_NAMES_OFFERED = 50
_OPTIONS: dict[str, dict[str, str]] = {
    "state": {state: look(state).word for state in RunState},
    "reason": {reason: capitalized(reason_words(reason)) for reason in Reason},
    "trigger": {trigger: capitalized(TRIGGERS[trigger]) for trigger in Trigger},
    "skipped": {"series": "Show all", "none": "Hide all"},
}


class RunList:
    """Handler for `GET /runs`."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame

    def routes(self) -> list[web.RouteDef]:
        return [web.get("/runs", self.show)]

    async def show(self, request: web.Request) -> web.Response:
        caller = auth.caller(request)
        filters: dict[str, Any] = {name: request.query.get(name, "") for name in ("job", "skipped")}
        filters |= {name: values_of(request.query.getall(name, ())) for name in RUN_FILTERS}
        page = RunPage(items=[], next_cursor=None, skipped=[])
        problem = ""
        zone = self._frame.choices(request).zone
        services = self._frame.services
        period = TimeRange()
        try:
            period = time_range(request.query, zone, services.clock.now())
            query = RunsQuery(
                job=filters["job"],
                job_match="partial",
                tag=filters["tag"],
                state=filters["state"],
                reason=filters["reason"],
                node=filters["node"],
                trigger=filters["trigger"],
                since=period.since,
                until=period.until,
                skipped=_skipped(filters),
                limit=SIZE,
                cursor=request.query.get("cursor", ""),
            )
            page = await services.runs.list(caller, query)
        except Invalid as error:
            problem = error.message
        nodes = await services.cluster.nodes(stale=True)
        context = {
            "runs": page.items,
            "skipped": page.skipped,
            "retention": page.retention,
            "filters": filters,
            "filtered": any(filters.values()) or any(period) or bool(problem),
            "period": period,
            "tag_bar": await tag_bar(self._frame, request),
            "job_names": await services.runs.job_names(
                caller, filters["job"], filters["tag"], _NAMES_OFFERED
            ),
            "problem": problem,
            "options": _OPTIONS | {"node": {node.name: node.name for node in nodes}},
            "filter_links": await self._frame.slot(request, LIST_FILTERS, "runs"),
            "pages": shown("/runs", period.pinned(request.query), asdict(page)),
        }
        return await self._frame.page(request, "runs.html", context)


def _skipped(filters: Mapping[str, Any]) -> Skipped:
    """Choose which skipped runs to show. Those of paused jobs appear only if filtered for."""
    if filters["skipped"] == "none":
        return "none"
    is_asked_for = any(filters[name] for name in ("skipped", "job", "state", "reason"))
    return "series" if is_asked_for else "unpaused"
