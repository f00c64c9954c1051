"""Saved views: named filters shown above a list, and the page that manages them."""

from collections.abc import Mapping
from types import MappingProxyType
from typing import NamedTuple
from urllib.parse import parse_qsl, urlencode

from aiohttp import web

from croncord.errors import Conflict, CronCordError, Invalid, NotFound
from croncord.features.saved_views.service import SavedViewService
from croncord.service.auth.rbac import Caller
from croncord.web import auth
from croncord.web.forms import form_of
from croncord.web.pages.frame import Frame, see_other
from croncord.web.query import Pairs, address

_PARAMETERS: Mapping[str, tuple[str, ...]] = MappingProxyType(
    {
        "jobs": ("q", "tag", "state", "node", "paused", "sort"),
        "runs": ("job", "state", "reason", "node", "trigger", "since", "until", "skipped"),
    }
)


class Views(NamedTuple):
    """The saved views shown above a list."""

    saved: list[tuple[str, str, bool]]
    """Name, URL, and whether the view is the current one."""
    save: str
    """URL for saving the current filter. Empty if there is none or it is already saved."""
    manage: str


async def views_of(frame: Frame, caller: Caller, listing: str, query: Mapping[str, str]) -> Views:
    """Return the caller's saved views of a list, marking the one that matches `query`."""
    now = kept_query(listing, query.items())
    found = await frame.services.get(SavedViewService).list(caller, listing=listing, stale=True)
    items = [(v["name"], view_path(listing, v["query"]), v["query"] == now) for v in found]
    is_new = bool(now) and not any(is_current for _, _, is_current in items)
    manage = address("/views", {}, listing=listing)
    return Views(items, address("/views", {}, listing=listing, query=now) if is_new else "", manage)


def kept_query(listing: str, query: Pairs) -> str:
    """Reduce a query to its filters and sort order, without pagination."""
    names = _PARAMETERS[listing]
    kept = [(name, value) for name, value in query if name in names and value]
    return urlencode(sorted(kept, key=lambda pair: names.index(pair[0])))


def view_path(listing: str, query: str) -> str:
    return f"/{listing}?{query}" if query else f"/{listing}"


class SavedViewPages:
    """Handlers for `/views`."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame

    def routes(self) -> list[web.RouteDef]:
        return [
            web.get("/views", self.show),
            web.post("/views", self.save),
            web.post("/views/forget", self.forget),
        ]

    async def show(self, request: web.Request) -> web.Response:
        """Show the form for naming a view, and list the existing views."""
        auth.caller(request)
        return await self._page(request, request.query)

    async def save(self, request: web.Request) -> web.Response:
        fields = await _texts(request)
        listing = _listing(fields)
        query = kept_query(listing, parse_qsl(fields.get("query", "")))
        name = fields.get("name", "").strip()
        try:
            await self._frame.services.get(SavedViewService).put(
                auth.caller(request), listing, name, query
            )
        except (Invalid, Conflict) as error:
            return await self._page(request, fields, error)
        return see_other(view_path(listing, query), f"View {name} saved.")

    async def forget(self, request: web.Request) -> web.Response:
        fields = await _texts(request)
        listing, name = _listing(fields), fields.get("name", "")
        await self._frame.services.get(SavedViewService).delete(auth.caller(request), listing, name)
        return see_other(address("/views", {}, listing=listing), f"View {name} deleted.")

    async def _page(
        self, request: web.Request, fields: Mapping[str, str], error: CronCordError | None = None
    ) -> web.Response:
        listing = _listing(fields)
        query = kept_query(listing, parse_qsl(fields.get("query", "")))
        found = await self._frame.services.get(SavedViewService).list(
            auth.caller(request), listing=listing, stale=True
        )
        messages = [each.message for each in getattr(error, "errors", ())]
        context = {
            "listing": listing,
            "view_query": query,
            "terms": parse_qsl(query),
            "typed": fields.get("name", ""),
            "problem": "; ".join(messages) or (error.message if error else ""),
            "views": [
                (v["name"], view_path(listing, v["query"]), parse_qsl(v["query"])) for v in found
            ],
            "back": view_path(listing, query),
        }
        status = error.status if error else 200
        return await self._frame.page(request, "views.html", context, status=status)


def _listing(fields: Mapping[str, str]) -> str:
    listing = fields.get("listing", "jobs")
    if listing not in _PARAMETERS:
        raise NotFound(f"saved views exist only for jobs and runs, not for {listing[:64]!r}")
    return listing


async def _texts(request: web.Request) -> dict[str, str]:
    return {k: v for k, v in (await form_of(request)).items() if isinstance(v, str)}


PAGES = (SavedViewPages,)
