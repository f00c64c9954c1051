"""The audit log page."""

import msgspec
from aiohttp import web

from croncord.domain.audit.entry import AuditFilter
from croncord.errors import Invalid
from croncord.features.audit import operations as ops
from croncord.features.audit.service import AuditService
from croncord.text.timestamps import iso_utc
from croncord.web import auth
from croncord.web.pages.frame import Frame
from croncord.web.pages.paging import SIZE, shown
from croncord.web.pages.settings_nav import SettingsLink
from croncord.web.pages.time_range import TimeRange, time_range
from croncord.web.query import address

_TEXTS = ("by", "subject", "action")
_TIMES = ("since", "until")
NOUNS = (
    "job",
    "run",
    "calendar",
    "source",
    "secret",
    "user",
    "token",
    "session",
    "link",
    "node",
    "cluster",
    "view",
    "audit",
)


class AuditPage:
    """Handler for `GET /audit`."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame

    def routes(self) -> list[web.RouteDef]:
        return [web.get("/audit", self.show)]

    async def show(self, request: web.Request) -> web.Response:
        caller = auth.caller(request)
        filters = {name: request.query.get(name, "").strip() for name in (*_TEXTS, *_TIMES)}
        answer = ops.AuditPage(items=[], next_cursor=None)
        problem = ""
        zone = self._frame.choices(request).zone
        wanted = dict(filters)
        period = TimeRange()
        try:
            period = time_range(request.query, zone, self._frame.services.clock.now())
            since = period.since
            until = period.until
            where = AuditFilter(
                **{name: filters[name] for name in _TEXTS}, since=since, until=until
            )
            wanted["since"], wanted["until"] = (iso_utc(at) if at else "" for at in (since, until))
            cursor = request.query.get("cursor", "")
            answer = await self._frame.services.get(AuditService).page(
                caller, where, limit=SIZE, cursor=cursor
            )
        except Invalid as error:
            problem = error.message
        context = {
            "entries": answer.items,
            "filters": filters,
            "filtered": any(filters.values()) or any(period),
            "period": period,
            "problem": problem,
            "nouns": NOUNS,
            "pages": shown("/audit", period.pinned(request.query), msgspec.structs.asdict(answer)),
            "export": {
                kind: address(ops.LIST_AUDIT.path, wanted, format=kind)
                for kind in ("csv", "ndjson")
            },
        }
        return await self._frame.page(request, "audit.html", context)


PAGES = (AuditPage,)
SETTINGS = (
    SettingsLink(
        60, "Audit log", "/audit", "Every change, with its author and time", topic="Access"
    ),
)
