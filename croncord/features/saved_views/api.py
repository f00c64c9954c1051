"""`/api/v1/views`: the caller's saved views (named filters and sort orders)."""

from typing import Annotated, Literal

import msgspec
from aiohttp import web

from croncord.domain.model import QUERY_CHARACTERS_MAX, Value
from croncord.errors import NotFound
from croncord.features.saved_views.service import SavedViewService
from croncord.operations import View
from croncord.web.api.endpoint import Call, Endpoint, NoQuery, ReadQuery, json_response, no_content

VIEWS = "/api/v1/views"
VIEW = VIEWS + "/{listing}/{view}"
_LISTINGS = ("jobs", "runs")


class ListQuery(ReadQuery, frozen=True, kw_only=True):
    """Selects the list whose views are returned."""

    listing: Literal["", "jobs", "runs"] = ""


class ViewBody(Value, frozen=True, kw_only=True):
    """The filters and sort order of a saved view, as a query string such as `state=failed&q=backup`."""

    query: Annotated[str, msgspec.Meta(max_length=QUERY_CHARACTERS_MAX)]


class SavedViewAnswer(View, frozen=True, kw_only=True):
    """A saved view: a named filter for the job list or run list."""

    listing: str
    name: str
    query: str


class SavedViewList(View, frozen=True, kw_only=True):
    """Your saved views."""

    items: list[SavedViewAnswer]


async def list_views(call: Call[ListQuery]) -> web.Response:
    stale = bool(call.query.stale)
    found = await call.services.get(SavedViewService).list(
        call.caller, listing=call.query.listing, stale=stale
    )
    return json_response({"items": found})


async def put(call: Call[NoQuery]) -> web.Response:
    body = await call.body(ViewBody)
    listing = _listing(call)
    return json_response(
        await call.services.get(SavedViewService).put(
            call.caller, listing, call.part("view"), body.query
        )
    )


async def delete(call: Call[NoQuery]) -> web.Response:
    await call.services.get(SavedViewService).delete(call.caller, _listing(call), call.part("view"))
    return no_content()


def _listing(call: Call[NoQuery]) -> str:
    listing = call.part("listing")
    if listing not in _LISTINGS:
        raise NotFound(
            f"unknown list {listing[:64]!r}; saved views are available only for jobs and runs"
        )
    return listing


ENDPOINTS = (
    Endpoint(
        method="GET",
        path=VIEWS,
        handler=list_views,
        summary="List your saved views of jobs and runs",
        query=ListQuery,
        answer=SavedViewList,
    ),
    Endpoint(
        method="PUT",
        path=VIEW,
        handler=put,
        summary="Create or replace a saved view",
        body=ViewBody,
        answer=SavedViewAnswer,
    ),
    Endpoint(
        method="DELETE",
        path=VIEW,
        handler=delete,
        summary="Delete a saved view",
        status=204,
    ),
)
