# Replicated state: CONTRIBUTING.md says how to change it.
"""The channels that have fallen behind."""

from datetime import datetime, timedelta
from itertools import islice
from typing import Final

from croncord.domain.model import Instant, Value
from croncord.domain.notifications.model import PEOPLES_KINDS
from croncord.state.state import ClusterState, FeatureTable

LONGEST_WAIT: Final = timedelta(minutes=10)
LONGEST_WAIT_TO_COMBINE: Final = timedelta(hours=1)
"""For routine notifications to people, which a daily quota may allow only a few times an hour."""
_CAUGHT_UP: Final = 0.2
"""The part of the longest wait below which a backlog ends, so that one near the limit does not flap."""


class Backlog(Value, frozen=True, kw_only=True):
    since: Instant
    dropped: int = 0
    """How many deliveries the full queue has dropped since then."""
    dropped_at: Instant | None = None


BACKLOGS = FeatureTable("backlogs", Backlog)
"""By channel name."""


def count_dropped(state: ClusterState, channel: str, at: datetime) -> None:
    known = BACKLOGS.of(state).get(channel) or Backlog(since=at)
    BACKLOGS.of(state)[channel] = Backlog(
        since=known.since, dropped=known.dropped + 1, dropped_at=at
    )


def update_backlog(state: ClusterState, channel: str, at: datetime) -> None:
    """Begin or end a channel's backlog, after its queue has changed."""
    table = BACKLOGS.of(state)
    known = table.get(channel)
    oldest = _oldest(state, channel)
    if known is None:
        if any(at - created > limit for created, limit in oldest):
            table[channel] = Backlog(since=at)
    elif all(_has_caught_up(known, created, limit, at) for created, limit in oldest):
        del table[channel]


def _oldest(state: ClusterState, name: str) -> list[tuple[datetime, timedelta]]:
    """Return when the oldest alert and routine delivery were queued, and how long each may wait."""
    channel = state.channels.get(name)
    queue = state.deliveries
    if channel is None:
        return []
    routine_limit = LONGEST_WAIT_TO_COMBINE if channel.kind in PEOPLES_KINDS else LONGEST_WAIT
    lanes = ((queue.alerts(name), LONGEST_WAIT), (queue.routine(name), routine_limit))
    return [(it.created_at, limit) for lane, limit in lanes for it in islice(lane, 1)]


def _has_caught_up(backlog: Backlog, created: datetime, limit: timedelta, at: datetime) -> bool:
    is_from_overflow = backlog.dropped_at is not None and created <= backlog.dropped_at
    return not is_from_overflow and at - created < limit * _CAUGHT_UP
