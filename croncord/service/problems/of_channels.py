"""The problem of a channel that fails, rejects single notifications, or has fallen behind."""

from collections.abc import Iterator
from datetime import datetime, timedelta
from functools import partial
from itertools import chain
from typing import Final

from croncord.domain.notifications.model import Delivery
from croncord.service.problems.problem import Problem
from croncord.state.notifications.backlogs import BACKLOGS, Backlog
from croncord.state.notifications.deliveries import CHANNEL_ERRORS, ChannelErrors
from croncord.state.state import ClusterState
from croncord.text.format import plural

FAILS_AFTER: Final = 3
"""Failed attempts, which take about a minute."""
BACKLOG_LASTS: Final = timedelta(minutes=1)
"""After an outage of the cluster, all that is queued is old, but is sent at once."""


def channels(state: ClusterState, now: datetime) -> Iterator[Problem]:
    names = dict.fromkeys((*CHANNEL_ERRORS.of(state), *state.deliveries.channels()))
    return filter(None, (channel_problem(state, it, now) for it in names))


def channel_problem(state: ClusterState, name: str, now: datetime) -> Problem | None:
    """Return the channel's problem, if it has one.

    After a rejected notification is dropped, the channel counts as failing until it accepts another.
    """
    problem = partial(
        Problem, key=f"channel/{name}", name=f"the channel {name}", path="/settings/notifications"
    )
    errors = CHANNEL_ERRORS.of(state).get(name)
    backlog = BACKLOGS.of(state).get(name)
    queued = chain(state.deliveries.alerts(name), state.deliveries.routine(name))
    tried = [it for it in queued if it.attempts]
    if errors and errors.count >= FAILS_AFTER and not _has_taken_others(errors, tried):
        return problem(
            summary="does not accept notifications",
            detail=errors.last + _dropped(backlog),
            advice=f"croncord notification test {name}",
            since=errors.since,
        )
    if rejected := [it for it in tried if it.tries >= FAILS_AFTER]:
        return problem(
            summary="keeps rejecting some notifications",
            detail=_rejection_detail(rejected, backlog),
            advice="croncord notification list --state pending",
            since=min(it.created_at for it in rejected),
        )
    if backlog and (backlog.dropped or now - backlog.since >= BACKLOG_LASTS):
        return problem(
            summary="cannot keep up with its notifications",
            detail=_backlog_detail(state, name, backlog),
            advice="croncord notification list --state pending",
            since=backlog.since,
        )
    return None


def _has_taken_others(errors: ChannelErrors, tried: list[Delivery]) -> bool:
    """Whether all that fails had already failed before the channel last accepted something."""
    return bool(tried) and all(
        it.tries > errors.count or it.attempts[0].at < errors.since for it in tried
    )


def _rejection_detail(rejected: list[Delivery], backlog: Backlog | None) -> str:
    first = rejected[0]
    event = " of ".join(filter(None, (f"the {first.notice.kind} event", first.notice.job)))
    others = f" and {len(rejected) - 1} more" if len(rejected) > 1 else ""
    return (
        f"It has rejected {event}{others} ({first.attempts[-1].error}){_dropped(backlog)}. "
        "Fix the cause, and then test the channel to retry at once."
    )


def _backlog_detail(state: ClusterState, name: str, backlog: Backlog) -> str:
    alerts = len(state.deliveries.alerts(name))
    routine = len(state.deliveries.routine(name))
    if alerts > routine:
        advice = "Route fewer jobs to it, or use a channel with the style `changes`."
    else:
        advice = (
            "Turn off `output` or `success` for frequent jobs, or route them to another channel."
        )
    waiting = f"{plural(alerts, 'alert')} and {plural(routine, 'routine notification')} are waiting"
    return f"{waiting}{_dropped(backlog)}. {advice}"


def _dropped(backlog: Backlog | None) -> str:
    if backlog is None or not backlog.dropped:
        return ""
    return f"; the full queue has dropped {plural(backlog.dropped, 'notification')}"
