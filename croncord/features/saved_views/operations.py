"""API operations for saved views (named filters and sort orders)."""

from typing import Annotated, Literal

import msgspec

from croncord.domain.model import QUERY_CHARACTERS_MAX, Value
from croncord.operations import NO_CONTENT, Input, Operation, ReadInput, View


class ViewBody(Value, frozen=True, kw_only=True):
    """The filters and sort order of a saved view, as a query string such as `state=failed&q=backup`."""

    query: Annotated[str, msgspec.Meta(max_length=QUERY_CHARACTERS_MAX)]


class ViewQuery(ReadInput, frozen=True, kw_only=True):
    listing: Literal["", "jobs", "runs"] = ""


class ViewRef(Input, frozen=True, kw_only=True):
    listing: str
    view: str


class ViewDefinition(ViewRef, frozen=True, kw_only=True):
    body: ViewBody


class SavedViewAnswer(View, frozen=True, kw_only=True):
    """A saved view: a named filter for the job list or run list."""

    listing: str
    name: str
    query: str


class SavedViewList(View, frozen=True, kw_only=True):
    """Your saved views."""

    items: list[SavedViewAnswer]


LIST_VIEWS = Operation(
    "GET /api/v1/views", ViewQuery, SavedViewList, "List your saved views of jobs and runs"
)
PUT_VIEW = Operation(
    "PUT /api/v1/views/{listing}/{view}",
    ViewDefinition,
    SavedViewAnswer,
    "Create or replace a saved view",
)
DELETE_VIEW = Operation(
    "DELETE /api/v1/views/{listing}/{view}", ViewRef, NO_CONTENT, "Delete a saved view", status=204
)
