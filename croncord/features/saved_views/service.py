"""Saved views: per-user list filters, replicated to all members."""

from croncord.domain.fields import read_fields, write_fields
from croncord.domain.model import SavedView
from croncord.errors import FieldError, Invalid
from croncord.operations import Json
from croncord.service import Services
from croncord.service.auth.rbac import Caller
from croncord.service.schemas import Rows
from croncord.state.commands import DeleteView, PutView


class SavedViewService:
    """Manages the caller's saved views."""

    def __init__(self, services: Services) -> None:
        self._state_client = services.state_client

    async def list(self, caller: Caller, *, listing: str = "", stale: bool = False) -> Rows:
        """Return the caller's views, sorted by list and name."""
        caller.require("viewer")
        state = await self._state_client.read(stale=stale)
        mine = state.views.get(caller.name, ())
        return [write_fields(v) for v in mine if listing in ("", v.listing)]

    async def put(self, caller: Caller, listing: str, name: str, query: str) -> Json:
        """Save a view, or replace the one of that name. Raises Invalid, Conflict."""
        caller.require("viewer")
        view = read_fields(SavedView, {"listing": listing, "name": name, "query": query})
        if name != name.strip():
            raise Invalid([FieldError("name", "must not start or end with a space")])
        await self._state_client.propose(lambda at: PutView(at=at, by=caller.name, view=view))
        fields: Json = write_fields(view)
        return fields

    async def delete(self, caller: Caller, listing: str, name: str) -> None:
        caller.require("viewer")
        view = read_fields(SavedView, {"listing": listing, "name": name})
        await self._state_client.propose(
            lambda at: DeleteView(at=at, by=caller.name, listing=view.listing, name=view.name)
        )
