"""Saved views: named filters in a menu above a list, and the page that manages them."""

from collections.abc import Mapping
from types import MappingProxyType
from urllib.parse import parse_qsl, urlencode

from aiohttp import web

from croncord.domain.model import Listing
from croncord.errors import Conflict, CronCordError, Invalid, NotFound
from croncord.features.saved_views import operations as ops
from croncord.features.saved_views.service import SavedViewService
from croncord.web import auth
from croncord.web.forms import form_of
from croncord.web.pages.frame import LIST_FILTERS, Frame, Part, see_other
from croncord.web.query import JOB_FILTERS, RUN_FILTERS, Pairs, address

_PARAMETERS: Mapping[Listing, tuple[str, ...]] = MappingProxyType(
    {
        "jobs": ("q", *JOB_FILTERS, "sort"),
        "runs": ("job", *RUN_FILTERS, "range", "since", "until", "skipped"),
    }
)


async def saved_view_links(frame: Frame, request: web.Request, listing: Listing) -> Part | None:
    """Link to the caller's views of a list, and offer to save the current filter if it is new."""
    current = _view_query(listing, request.query.items())
    views = await _views(frame, request, listing)
    if not views and not current:
        return None
    is_new = bool(current) and all(view.query != current for view in views)
    return "saved_view_links.html", {
        "saved": [(it.name, view_path(listing, it.query)) for it in views],
        "current": next((it.name for it in views if it.query == current), ""),
        "save": address("/views", {}, listing=listing, query=current) if is_new else "",
        "manage": address("/views", {}, listing=listing),
    }


async def _views(frame: Frame, request: web.Request, listing: Listing) -> list[ops.SavedViewAnswer]:
    query = ops.ViewQuery(listing=listing, stale="allow")
    return (await frame.services.get(SavedViewService).list_own(auth.caller(request), query)).items


def _view_query(listing: Listing, query: Pairs) -> str:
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
        self._service = frame.services.get(SavedViewService)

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
        query = _view_query(listing, parse_qsl(fields.get("query", "")))
        name = fields.get("name", "").strip()
        view = ops.ViewDefinition(listing=listing, view=name, body=ops.ViewBody(query=query))
        try:
            await self._service.put(auth.caller(request), view)
        except (Invalid, Conflict) as error:
            return await self._page(request, fields, error)
        return see_other(view_path(listing, query), f"View {name} saved.")

    async def forget(self, request: web.Request) -> web.Response:
        fields = await _texts(request)
        listing = _listing(fields)
        name = fields.get("name", "")
        await self._service.delete(auth.caller(request), ops.ViewRef(listing=listing, view=name))
        return see_other(address("/views", {}, listing=listing), f"View {name} deleted.")

    async def _page(
        self, request: web.Request, fields: Mapping[str, str], error: CronCordError | None = None
    ) -> web.Response:
        listing = _listing(fields)
        query = _view_query(listing, parse_qsl(fields.get("query", "")))
        found = await _views(self._frame, request, listing)
        messages = [each.message for each in getattr(error, "errors", ())]
        context = {
            "listing": listing,
            "view_query": query,
            "terms": parse_qsl(query),
            "typed": fields.get("name", ""),
            "problem": "; ".join(messages) or (error.message if error else ""),
            "views": [(v.name, view_path(listing, v.query), parse_qsl(v.query)) for v in found],
            "back": view_path(listing, query),
        }
        status = error.status if error else 200
        return await self._frame.page(request, "views.html", context, status=status)


def _listing(fields: Mapping[str, str]) -> Listing:
    given = fields.get("listing", "jobs")
    for listing in _PARAMETERS:
        if listing == given:
            return listing
    raise NotFound(f"saved views exist only for jobs and runs, not for {given[:64]!r}")


async def _texts(request: web.Request) -> dict[str, str]:
    return {k: v for k, v in (await form_of(request)).items() if isinstance(v, str)}


PAGES = (SavedViewPages,)
SLOTS = {LIST_FILTERS: saved_view_links}
