# Replicated state: CONTRIBUTING.md says how to change it.
"""Saved views of lists."""

from croncord.domain.model import Listing, Name, SavedView
from croncord.state.audit import shorten
from croncord.state.command import AuditText, Command
from croncord.state.state import ClusterState, Outcome, refuse

VIEWS_OF_ONE_MAX = 50
OWNERS_MAX = 10_000
LEVEL_HOLD_OWNER = "cluster"
"""Its view is the hold of the feature level; see `croncord.state.cluster.feature_level`."""


class PutView(Command[None], frozen=True, kw_only=True, tag="PutView"):
    """Save a view for the caller."""

    view: SavedView

    def apply(self, state: ClusterState) -> Outcome[None]:
        """Save a view for the caller, replacing one with the same name."""
        new = self.view
        own_views = state.views.get(self.by, ())
        kept = tuple(v for v in own_views if (v.listing, v.name) != (new.listing, new.name))
        if len(kept) >= VIEWS_OF_ONE_MAX:
            return refuse(
                "conflict", f"you have {VIEWS_OF_ONE_MAX} views already; delete one first"
            )
        if not own_views and len(state.views) >= OWNERS_MAX:
            return refuse(
                "conflict", f"the limit of {OWNERS_MAX} users with saved views is reached"
            )
        state.views[self.by] = tuple(sorted((*kept, new), key=lambda v: (v.listing, v.name)))
        return Outcome()

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        if self.by == LEVEL_HOLD_OWNER:
            action, _, by = self.view.query.partition(" ")
            return AuditText(f"cluster.{action}", "cluster", by=by)
        view = self.view
        return AuditText("view.put", f"view:{view.listing}/{view.name}", shorten(view.query))


class DeleteView(Command[None], frozen=True, kw_only=True, tag="DeleteView"):
    """Delete one of the caller's saved views."""

    listing: Listing
    name: Name

    def apply(self, state: ClusterState) -> Outcome[None]:
        own_views = state.views.get(self.by, ())
        kept = tuple(v for v in own_views if (v.listing, v.name) != (self.listing, self.name))
        if len(kept) == len(own_views):
            return refuse("not_found", f"you have no view of {self.listing} named {self.name!r}")
        if kept:
            state.views[self.by] = kept
        else:
            del state.views[self.by]
        return Outcome()

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        return AuditText("view.delete", f"view:{self.listing}/{self.name}")
