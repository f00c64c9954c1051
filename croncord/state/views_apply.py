# Replicated state: CONTRIBUTING.md says how to change it.
"""Command handlers for saved views."""

from croncord.state.commands import DeleteView, PutView
from croncord.state.state import ClusterState, Outcome, refuse

VIEWS_OF_ONE_MAX = 50
OWNERS_MAX = 10_000


def put_view(state: ClusterState, command: PutView) -> Outcome:
    """Save a view for the caller, replacing one with the same name."""
    new = command.view
    own_views = state.views.get(command.by, ())
    kept = tuple(v for v in own_views if (v.listing, v.name) != (new.listing, new.name))
    if len(kept) >= VIEWS_OF_ONE_MAX:
        return refuse("conflict", f"you have {VIEWS_OF_ONE_MAX} views already; delete one first")
    if not own_views and len(state.views) >= OWNERS_MAX:
        return refuse(
            "conflict",
            f"the limit of {OWNERS_MAX} users with saved views is reached",
            before=f"{OWNERS_MAX} people have views already",
        )
    state.views[command.by] = tuple(sorted((*kept, new), key=lambda v: (v.listing, v.name)))
    return Outcome()


def delete_view(state: ClusterState, command: DeleteView) -> Outcome:
    own_views = state.views.get(command.by, ())
    kept = tuple(v for v in own_views if (v.listing, v.name) != (command.listing, command.name))
    if len(kept) == len(own_views):
        return refuse("not_found", f"you have no view of {command.listing} named {command.name!r}")
    if kept:
        state.views[command.by] = kept
    else:
        del state.views[command.by]
    return Outcome()
