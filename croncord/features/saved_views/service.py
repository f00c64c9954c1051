"""Saved views: per-user list filters, replicated to all members."""

from croncord.domain.fields import read_fields
from croncord.domain.model import SavedView
from croncord.errors import FieldError, Forbidden, Invalid, NotFound
from croncord.features.saved_views import operations as ops
from croncord.service import Services
from croncord.service.auth.rbac import Caller
from croncord.service.implements import implements
from croncord.state.saved_views import DeleteView, PutView


class SavedViewService:
    """Manages the caller's saved views."""

    def __init__(self, services: Services) -> None:
        self._state_client = services.state_client

    @implements(ops.LIST_VIEWS)
    async def list_own(self, caller: Caller, query: ops.ViewQuery) -> ops.SavedViewList:
        """Return the caller's views, sorted by list and name."""
        caller.require("viewer")
        state = await self._state_client.read(stale=bool(query.stale))
        own = [it for it in state.views.get(caller.name, ()) if query.listing in ("", it.listing)]
        return ops.SavedViewList(items=[ops.SavedViewAnswer.of(view) for view in own])

    @implements(ops.PUT_VIEW)
    async def put(self, caller: Caller, request: ops.ViewDefinition) -> ops.SavedViewAnswer:
        _require_change(caller)
        view = _validated(request, request.body.query)
        if view.name != view.name.strip():
            raise Invalid([FieldError("name", "must not start or end with a space")])
        await self._state_client.propose(lambda at: PutView(at=at, by=caller.name, view=view))
        return ops.SavedViewAnswer.of(view)

    @implements(ops.DELETE_VIEW)
    async def delete(self, caller: Caller, ref: ops.ViewRef) -> None:
        _require_change(caller)
        view = _validated(ref)
        await self._state_client.propose(
            lambda at: DeleteView(at=at, by=caller.name, listing=view.listing, name=view.name)
        )


def _require_change(caller: Caller) -> None:
    caller.require("viewer")
    if caller.scopes == ("plan",):  # unreviewed code in a pull request can use such a token
        raise Forbidden(
            f"{caller.name} has only the plan scope, so it cannot change saved views",
            hint="Use a token with the read scope.",
        )


def _validated(ref: ops.ViewRef, query: str = "") -> SavedView:
    if ref.listing not in ("jobs", "runs"):
        raise NotFound(
            f"unknown list {ref.listing[:64]!r}; saved views are available only for jobs and runs"
        )
    return read_fields(SavedView, {"listing": ref.listing, "name": ref.view, "query": query})
