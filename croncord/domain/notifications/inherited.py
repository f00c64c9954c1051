"""Changes to `notify.on` and `notify.channels`, where an empty list inherits the cluster's. Pure."""

from collections.abc import Collection, Sequence
from types import MappingProxyType
from typing import Final

from croncord.errors import FieldError, Invalid

EVENTS: Final = "notify.on"
CHANNELS: Final = "notify.channels"
INHERITED: Final = MappingProxyType(
    {EVENTS: "the cluster's default events", CHANNELS: "the routed or default channels"}
)
"""What an empty list stands for, by field."""
ENTRY: Final = MappingProxyType({EVENTS: "event", CHANNELS: "channel"})


def changed_list(
    field: str,
    own: Sequence[str],
    inherited: Sequence[str],
    change: tuple[Collection[str], Collection[str]],
    *,
    is_rerouted: bool = False,
) -> list[str]:
    """Return a job's list after adding and removing entries, starting from those in effect.

    `is_rerouted` says that the job also gets another name or other tags. If no entry remains, the
    job inherits again. Raises Invalid if it would thus get back one that is to be removed.
    """
    added, removed = change
    old = list(own or inherited)
    new = [
        it
        for it in [*old, *dict.fromkeys(it for it in added if it not in old)]
        if it not in removed
    ]
    if not new and any(it in inherited for it in removed):
        message = (
            f"cannot remove the last {ENTRY[field]}, because the job would get it back with "
            f"{INHERITED[field]}; add another one, or mute the job to send nothing"
        )
        raise Invalid([FieldError(field, message)])
    # With a new tag, a routing rule could drop a channel that is added although it is in effect.
    is_kept = new == old and not (is_rerouted and field == CHANNELS)
    return list(own) if is_kept else new
